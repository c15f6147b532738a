package ctl

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
)

func userCommands() []command {
	return []command{
		{
			use:   "add_user USER [PASSWORD]",
			short: "Add a user",
			long: "Without PASSWORD, the password is read from standard input. A new user has no " +
				"permissions; grant them with set_permissions.",
			example: "add_user alice",
			flags:   addUser,
		},
		{use: "delete_user USER", short: "Delete a user", do: deleteUser},
		{
			use:     "change_password USER [PASSWORD]",
			short:   "Change a user's password",
			long:    "Without PASSWORD, the password is read from standard input.",
			example: "change_password alice",
			do:      changePassword,
		},
		{
			use:   "clear_password USER",
			short: "Remove a user's password, which disables password login",
			do:    clearPassword,
		},
		{
			use:   "authenticate_user USER [PASSWORD]",
			short: "Check a user's password",
			long:  "Without PASSWORD, the password is read from standard input.",
			do:    authenticateUser,
		},
		{
			use:   "clear_auth_backend_cache",
			short: "Clear the cache of authentication and authorization results",
			do:    clearAuthCache,
		},
		{
			use:   "hash_password [PASSWORD]",
			short: "Print the hash of a password, for definitions and add_user --pre-hashed-password",
			do:    hashPassword,
		},
		{
			use:   "set_user_tags USER [TAG ...]",
			short: "Replace a user's tags",
			long: "The tags that grant management access are management, policymaker, monitoring and " +
				"administrator. Without TAG, all tags are removed.",
			example: "set_user_tags alice administrator",
			do:      setUserTags,
		},
		{
			use:   "set_permissions USER CONFIGURE WRITE READ",
			short: "Set a user's permissions in a virtual host",
			long: "CONFIGURE, WRITE and READ are regular expressions for the names of the queues and " +
				"exchanges that the user may configure, write to and read from.",
			example: "set_permissions --vhost shop alice '.*' '.*' '.*'",
			do:      setPermissions,
		},
		{
			use:   "set_permissions_globally USER CONFIGURE WRITE READ",
			short: "Set a user's permissions in all existing virtual hosts",
			do:    setPermissionsGlobally,
		},
		{
			use:   "clear_permissions USER",
			short: "Remove a user's permissions in a virtual host",
			do:    clearPermissions,
		},
		{
			use:     "set_topic_permissions USER EXCHANGE WRITE READ",
			short:   "Set a user's topic permissions for an exchange",
			long:    "WRITE and READ are regular expressions for routing keys.",
			example: "set_topic_permissions alice amq.topic '^alice' '.*'",
			do:      setTopicPermissions,
		},
		{
			use:   "clear_topic_permissions USER [EXCHANGE]",
			short: "Remove a user's topic permissions for one or all exchanges",
			do:    clearTopicPermissions,
		},
		{
			use:   "list_user_permissions USER",
			short: "List a user's permissions in all virtual hosts",
			do:    listUserPermissions,
		},
		{
			use:   "list_user_topic_permissions USER",
			short: "List a user's topic permissions in all virtual hosts",
			do:    listUserTopicPermissions,
		},
	}
}

func noUser(name string) error {
	return failed(exitNoUser, fmt.Sprintf("User %q does not exist", name))
}

// noSuchUser is like noUser for the commands where RabbitMQ prints an Erlang term.
func noSuchUser(name string) error {
	return failed(exitUnavailable, fmt.Sprintf("{:no_such_user, %q}", name))
}

// addUser first checks that the user does not exist, because RabbitMQ ignores if_absent.
func addUser(f *pflag.FlagSet) action {
	hashed := f.Bool("pre-hashed-password", false, "treat PASSWORD as a hash from hash_password")
	return func(r *run) error {
		name, field := r.args[0], "password"
		if *hashed {
			field = "password_hash"
			if len(r.args) > 1 && !isBase64(r.args[1]) {
				return r.badArgument("Could not Base64 decode provided password hash value")
			}
		}
		r.banner("Adding user %q ...", name)
		password, err := r.password(r.args[1:])
		if err != nil {
			return err
		}
		found, err := r.exists(api.Path("users", name))
		if err != nil {
			return err
		}
		if !found {
			err = r.put(api.Path("users", name)+"?if_absent=true", Table{{field, password}, {"tags", ""}})
		}
		if found || api.HasStatus(err, http.StatusConflict) {
			return failed(exitSoftware, fmt.Sprintf("User %q already exists", name))
		}
		if err != nil {
			return validationError(err)
		}
		done := "Done. Don't forget to grant the user permissions to some virtual hosts! See 'rabbitmqctl help " +
			"set_permissions' to learn more."
		if r.formatter == "json" {
			r.printValue(Table{{"message", done}, {"node", r.nodeName()}, {"status", "ok"}}, "")
		}
		r.banner("%s", done)
		return nil
	}
}

func isBase64(s string) bool {
	_, err := base64.StdEncoding.DecodeString(s)
	return err == nil
}

func deleteUser(r *run) error {
	r.banner("Deleting user %q ...", r.args[0])
	r.warnAboutDependents(nil)
	r.warnAboutExclusiveQueues()
	err := r.remove(api.Path("users", r.args[0]))
	if !api.HasStatus(err, http.StatusNotFound) {
		return err
	}
	o, err := r.overview("rabbitmq_version")
	if err != nil || strings.HasPrefix(o.Version, "4.") { // RabbitMQ 4 ignores a missing user
		return err
	}
	return noUser(r.args[0])
}

// changeUser changes one field of a user. It also sends the others, for RabbitMQ, which ignores the query. missing
// builds the error for a user that does not exist.
func (r *run) changeUser(name string, missing func(name string) error, changed Pair) error {
	var u Table
	err := r.get(api.Path("users", name), &u)
	if err == nil {
		body, others := Table{changed}, []string{"tags"}
		if changed.Name == "tags" {
			others = []string{"password_hash", "hashing_algorithm"}
		}
		for _, field := range others {
			if v := u.get(field); v != nil {
				body = append(body, Pair{field, v})
			}
		}
		err = r.put(api.Path("users", name)+"?only="+changed.Name, body)
	}
	if api.HasStatus(err, http.StatusNotFound) {
		return missing(name)
	}
	return err
}

func changePassword(r *run) error {
	r.banner("Changing password for user %q ...", r.args[0])
	password, err := r.password(r.args[1:])
	if err != nil {
		return err
	}
	return r.changeUser(r.args[0], noUser, Pair{"password", password})
}

func clearPassword(r *run) error {
	r.banner("Clearing password for user %q ...", r.args[0])
	return r.changeUser(r.args[0], noSuchUser, Pair{"password_hash", ""})
}

// hashPassword needs no node.
func hashPassword(r *run) error {
	r.banner("Will hash the password")
	password, err := r.password(r.args)
	if err != nil {
		return err
	}
	var salt [4]byte
	if _, err := rand.Read(salt[:]); err != nil {
		return err
	}
	r.printResult(meta.HashPassword(meta.SHA256, salt, password))
	return nil
}

func setUserTags(r *run) error {
	wanted := r.args[1:]
	r.banner("Setting tags for user %q to [%s] ...", r.args[0], strings.Join(wanted, ", "))
	r.warnAboutDependents(url.Values{"tags": {strings.Join(wanted, ",")}})
	return r.changeUser(r.args[0], noUser, Pair{"tags", strings.Join(wanted, ",")})
}

func authenticateUser(r *run) error {
	name := r.args[0]
	r.banner("Authenticating user %q ...", name)
	password, err := r.password(r.args[1:])
	if err != nil {
		return err
	}
	valid, err := r.checkPassword(name, password)
	if err != nil {
		return err
	}
	if !valid {
		return failed(exitData,
			fmt.Sprintf("Error: failed to authenticate user %q\nuser '%s' - invalid credentials", name, name))
	}
	r.printMessage("Success")
	return nil
}

func clearAuthCache(r *run) error {
	r.banner("Clearing the auth backend cache ...")
	return r.remove("leveret/logins")
}

// checkPassword sends a request with the given credentials. A refusal for lack of a management tag
// still proves that the password is valid.
func (r *run) checkPassword(name, password string) (bool, error) {
	client := &api.Client{Base: r.api.Base, User: url.UserPassword(name, password), HTTP: r.api.HTTP}
	_, err := r.classify(client.Call(context.Background(), http.MethodGet, "whoami", nil))
	e, ok := err.(*api.StatusError)
	if !ok || e.Status != http.StatusUnauthorized {
		return err == nil, err
	}
	return e.Reason == "Not management user", nil
}

// permissionError determines whether a failed permission request was caused by a missing user or a
// missing virtual host.
func (r *run) permissionError(err error, user string) error {
	e, ok := err.(*api.StatusError)
	if !ok || e.Status != http.StatusBadRequest && e.Status != http.StatusNotFound {
		return err
	}
	if found, err := r.exists(api.Path("users", user)); err != nil || !found {
		return cmp.Or(err, failed(exitNoUser, fmt.Sprintf("User %s does not exist", user)))
	}
	if found, err := r.exists(api.Path("vhosts", r.vhost)); err != nil || !found {
		return cmp.Or(err, failed(exitUnavailable, fmt.Sprintf("Virtual host %s does not exist", r.vhost)))
	}
	return err
}

func setPermissions(r *run) error {
	r.banner("Setting permissions for user %q in vhost %q ...", r.args[0], r.vhost)
	return r.putPermissions(true)
}

func setPermissionsGlobally(r *run) error {
	r.banner("Setting permissions for user %q in all virtual hosts ...", r.args[0])
	all, err := r.names("vhosts")
	// The node examines all schedules and links for each such question, and most users have none.
	hasDependents := len(r.dependents(nil)) > 0
	for i := 0; err == nil && i < len(all); i++ {
		r.vhost = all[i]
		err = r.putPermissions(hasDependents)
	}
	return err
}

// putPermissions sets the permissions from the arguments in the selected virtual host.
func (r *run) putPermissions(mayHaveDependents bool) error {
	a := r.args
	if mayHaveDependents {
		r.warnAboutDependents(url.Values{"vhost": {r.vhost}, "configure": {a[1]}, "write": {a[2]}, "read": {a[3]}})
	}
	return r.permissionError(r.put(api.Path("permissions", r.vhost, a[0]),
		Table{{"configure", a[1]}, {"write", a[2]}, {"read", a[3]}}), a[0])
}

func clearPermissions(r *run) error {
	r.banner("Clearing permissions for user %q in vhost %q ...", r.args[0], r.vhost)
	r.warnAboutDependents(url.Values{"vhost": {r.vhost}})
	return r.ignoreMissingPermission(r.remove(api.Path("permissions", r.vhost, r.args[0])))
}

// ignoreMissingPermission treats clearing a nonexistent permission as success, provided that the
// user and virtual host exist.
func (r *run) ignoreMissingPermission(err error) error {
	if !api.HasStatus(err, http.StatusNotFound) {
		return err
	}
	if err = r.permissionError(err, r.args[0]); api.HasStatus(err, http.StatusNotFound) {
		return nil
	}
	return err
}

func setTopicPermissions(r *run) error {
	a := r.args
	r.banner("Setting topic permissions on %q for user %q in vhost %q ...", a[1], a[0], r.vhost)
	r.warnAboutDependents(url.Values{"vhost": {r.vhost}, "exchange": {a[1]}, "write": {a[2]}, "read": {a[3]}})
	return r.permissionError(r.put(api.Path("topic-permissions", r.vhost, a[0]),
		Table{{"exchange", a[1]}, {"write", a[2]}, {"read", a[3]}}), a[0])
}

func clearTopicPermissions(r *run) error {
	where := api.Path("topic-permissions", r.vhost, r.args[0])
	if len(r.args) > 1 {
		r.banner("Clearing topic permissions on %q for user %q in vhost %q ...", r.args[1], r.args[0], r.vhost)
		where += "/" + url.PathEscape(r.args[1])
	} else {
		r.banner("Clearing topic permissions for user %q in vhost %q ...", r.args[0], r.vhost)
	}
	return r.ignoreMissingPermission(r.remove(where))
}

func listUserPermissions(r *run) error {
	r.banner("Listing permissions for user %q ...", r.args[0])
	return r.listForUser("permissions", plainColumns("vhost configure write read"))
}

func listUserTopicPermissions(r *run) error {
	r.banner("Listing topic permissions for user %q ...", r.args[0])
	return r.listForUser("topic-permissions", plainColumns("vhost exchange write read"))
}

func (r *run) listForUser(what string, columns []column) error {
	rows, err := r.list(api.Path("users", r.args[0], what))
	if api.HasStatus(err, http.StatusNotFound) {
		return noSuchUser(r.args[0])
	}
	if err != nil {
		return err
	}
	r.printRows(columns, rows)
	return nil
}
