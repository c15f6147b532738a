package ctl

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/leveretmq/leveret/mgmt/api"
)

func dependentCommands() []command {
	return []command{
		{
			use:   "list_user_dependents USER",
			short: "List the links and schedules that run with a user's permissions",
			long: "The role is owner if the user has set it, and login if a local URI of the link has the user's name. " +
				"The user may have been deleted.",
			example: "list_user_dependents alice",
			do:      listUserDependents,
		},
		{
			use:   "take_over_from USER [COMPONENT NAME]",
			short: "Take over the links and schedules that a user owns",
			long: "They then run with all permissions, as if an administrator had set them, so check what they do first. " +
				"Without COMPONENT and NAME, the command takes over everything in all virtual hosts. COMPONENT is shovel, " +
				"federation-upstream, federation-upstream-set, policy or schedule. The user may have been deleted.",
			example: "take_over_from --vhost shop alice shovel orders",
			do:      takeOverFrom,
		},
	}
}

func listUserDependents(r *run) error {
	r.banner("Listing the links and schedules that depend on user %q ...", r.args[0])
	rows, err := r.list(api.Path("leveret", "users", r.args[0], "dependents"))
	if err == nil {
		r.printRows(plainColumns("vhost component name role"), rows)
	}
	return err
}

func takeOverFrom(r *run) error {
	where := api.Path("leveret", "users", r.args[0], "take-over")
	switch len(r.args) {
	case 2:
		return r.command.argumentError(r.tool, r.args, "not enough arguments.")
	case 3:
		where += "/" + api.Path(r.args[1], r.vhost, r.args[2])
	}
	r.banner("Taking over from user %q ...", r.args[0])
	var rows []Table
	_, err := r.fetch(http.MethodPost, where, nil, &rows)
	if api.HasStatus(err, http.StatusNotFound) && len(r.args) == 3 {
		return failed(exitUnavailable, fmt.Sprintf("User %q does not own %s %q in virtual host %q. "+
			"`leveret ctl list_user_dependents` lists what a user owns.", r.args[0], r.args[1], r.args[2], r.vhost))
	}

	if err == nil {
		r.printRows(plainColumns("vhost component name"), rows)
	}
	return err
}

// warnAboutDependents names the links and schedules that a change of the user r.args[0] can stop. RabbitMQ has no such
// list, and the change itself reports any other error.
func (r *run) warnAboutDependents(change url.Values) {
	for _, d := range r.dependents(change) {
		cause := "it runs with the permissions of user %q. To keep it running, use `leveret ctl take_over_from`"
		if d.Role == "login" {
			cause = "it logs in as user %q. To keep it running, change its URI"
		}
		fmt.Fprintf(r.errOut, "Warning: %s can stop %s %q in vhost %q, because "+cause+".\n",
			r.command.name(), d.Component, d.Name, d.VHost, r.args[0])
	}
}

// dependents returns what a change of the user r.args[0] can stop, or without a change all that depends on the user.
func (r *run) dependents(change url.Values) (all []api.Dependent) {
	_ = r.get(withQuery(api.Path("leveret", "users", r.args[0], "dependents"), change), &all) // only for warnings
	return all
}

// warnAboutExclusiveQueues names the queues whose messages are deleted with the connections of the user r.args[0].
func (r *run) warnAboutExclusiveQueues() {
	connections, _ := r.names(api.Path("connections", "username", r.args[0]))
	if len(connections) == 0 {
		return
	}
	var queues []api.QueueStatus
	_ = r.get("queues?columns=vhost,name,messages,owner_pid_details.name", &queues)
	for _, q := range queues {
		if q.Owner != nil && orZero(q.Messages) > 0 && slices.Contains(connections, q.Owner.Name) {
			fmt.Fprintf(r.errOut, "Warning: %s closes the user's connections, which deletes exclusive queue %q in vhost "+
				"%q (messages: %d).\n", r.command.name(), q.Name, q.VHost, *q.Messages)
		}
	}
}
