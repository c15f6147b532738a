package ctl

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// queueCommands returns the commands of rabbitmq-queues.
func queueCommands() []command {
	return append(slices.Concat(criticalityCommands(), messageCommands(), incidentCommands()),
		quorumStatusCommand, streamStatusCommand, initialSyncCommand, moveCommand, cancelMoveCommand,
		listScheduledCommand, listGroupsCommand, zoneCheckCommand, spreadCommand,
		command{
			use:   "peek QUEUE POSITION",
			short: "Show a ready message without consuming it",
			long: "POSITION is 1 for the head of the queue, and at most 500. The body is truncated to 64 " +
				"bytes. Streams are not supported.",
			example: "peek orders 1",
			do:      peek,
		},
		command{
			use:     "add_member QUEUE NODE",
			short:   "Add a replica of a quorum queue on a cluster node",
			example: "add_member orders rabbit@host3",
			flags:   func(f *pflag.FlagSet) action { return withMembershipFlag(f, addMember) },
		},
		command{
			use:     "delete_member QUEUE NODE",
			short:   "Remove the replica of a quorum queue from a node; the last replica cannot be removed",
			example: "delete_member orders rabbit@host3",
			do:      deleteMember,
		},
		command{
			use:     "grow NODE all|even",
			short:   "Add a replica on NODE to all quorum queues, or only to those with an even number of replicas",
			example: "grow rabbit@host3 all",
			flags:   func(f *pflag.FlagSet) action { return withMembershipFlag(f, quorumReplicas.grow(f)) },
		},
		command{
			use:     "shrink NODE",
			short:   "Remove all quorum queue replicas from NODE, which may be down",
			example: "shrink rabbit@host3",
			flags:   quorumReplicas.shrink,
		},
		command{
			use:   "reclaim_quorum_memory QUEUE",
			short: "No effect: quorum queues release their Raft log memory automatically",
			do:    reclaimMemory,
		},
		command{
			use:     "rebalance all|classic|quorum|stream",
			short:   "Spread queue leaders evenly across nodes",
			long:    "The type classic means mirrored queues, and is refused at compatibility level 4.3.",
			example: "rebalance quorum",
			flags:   rebalance,
		},
		helpCommand, versionCommand)
}

// withMembershipFlag returns do behind a flag that refuses a membership that Leveret cannot honour. Adding a voter
// instead of a non-voter would change the queue's majority.
func withMembershipFlag(f *pflag.FlagSet, do action) action {
	membership := f.String("membership", "promotable",
		"promotable or voter; with either, the new replica becomes a voter when it has caught up")
	return func(r *run) error {
		switch *membership {
		case "promotable", "voter":
			return do(r)
		case "non_voter":
			return r.badArgument("replicas that never vote are not supported; omit --membership to add a voter")
		}
		return r.badArgument("voter status '" + *membership + "' is not recognised; use promotable or voter")
	}
}

// queuePatterns selects queues by regular expressions.
type queuePatterns struct{ vhosts, names string }

func (p *queuePatterns) flags(f *pflag.FlagSet) {
	f.StringVar(&p.vhosts, "vhost-pattern", ".*", "regular expression that selects virtual hosts")
	f.StringVar(&p.names, "queue-pattern", ".*", "regular expression that selects queue names")
}

func (p *queuePatterns) compile(r *run) (matches func(vhost, name string) bool, _ error) {
	vhosts, vhostErr := regexp.Compile(p.vhosts)
	names, nameErr := regexp.Compile(p.names)
	if err := cmp.Or(vhostErr, nameErr); err != nil {
		return nil, r.badArgument(err.Error())
	}
	return func(vhost, name string) bool { return vhosts.MatchString(vhost) && names.MatchString(name) }, nil
}

var quorumStatusCommand = command{
	use:     "quorum_status QUEUE",
	short:   "Show the Raft state of each replica of a queue",
	example: "quorum_status orders --vhost shop",
	do:      quorumStatus,
}

func quorumStatus(r *run) error {
	r.banner("Status of quorum queue %s on node %s ...", r.args[0], r.nodeName())
	rows, err := r.list(api.Path("queues", "quorum", r.vhost, r.args[0], "status"))
	if api.HasStatus(err, http.StatusNotFound) && r.isRabbitMQ4() {
		return errObjectNotFound
	} else if err != nil || len(rows) == 0 {
		return replicaError(err, "get quorum status of")
	}
	var columns []column
	for _, p := range rows[0] {
		columns = append(columns, column{name: p.Name, field: p.Name})
	}
	slices.SortFunc(rows, func(a, b Table) int { return strings.Compare(a.text("Node Name"), b.text("Node Name")) })
	r.printBoxed(columns, rows)
	return nil
}

// replicaError returns RabbitMQ's text and exit code for a replica operation on a missing or
// classic queue.
func replicaError(err error, what string) error {
	switch {
	case api.HasStatus(err, http.StatusNotFound):
		return failed(exitUnavailable, "not_found")
	case api.HasStatus(err, http.StatusServiceUnavailable) && err.Error() == "classic_queue_not_supported":
		return failed(exitUnavailable, "Cannot "+what+" a classic queue")
	}
	return err
}

func addMember(r *run) error {
	r.banner("Adding a replica for queue %s on node %s...", r.args[0], r.args[1])
	_, err := r.call(http.MethodPost, quorumReplicas.path(r.vhost, r.args[0], "add"), Table{{"node", r.args[1]}})
	if err = replicaError(err, "add members to"); err != nil && err.Error() == "node_not_running" && r.isRabbitMQ4() {
		reason := r.nonMemberHint(r.args[1])
		if reason == "" {
			reason = "node " + r.args[1] + " is not running"
		}
		return r.command.usageError(r.tool, r.args, "Error: "+reason)
	}
	return r.withNonMemberHint(err, "node_not_running", r.args[1])
}

// deleteMember reuses the error text of add_member, as RabbitMQ does.
func deleteMember(r *run) error {
	r.banner("Removing a replica of queue %s on node %s...", r.args[0], r.args[1])
	_, err := r.call(http.MethodDelete, quorumReplicas.path(r.vhost, r.args[0], "delete"), Table{{"node", r.args[1]}})
	if err == nil {
		r.warnIfNonMember(r.args[1])
	}
	return replicaError(err, "add members to")
}

// replicaKind is a queue type whose replicas an operator can place.
type replicaKind struct {
	queueType, plural string
	query             string // selects the type at the endpoints for replicas
	last              string // RabbitMQ's result of shrink for the last replica
}

var (
	quorumReplicas = replicaKind{"quorum", "quorum queues", "", "the last node cannot be removed"}
	streamReplicas = replicaKind{"stream", "streams", "?type=stream", "the last replica cannot be removed"}
)

// path returns the endpoint that adds or deletes a replica.
func (k replicaKind) path(vhost, name, action string) string {
	return api.Path("queues", "quorum", vhost, name, "replicas", action) + k.query
}

// replicaChange describes adding or removing the replica on the node in the first argument, for many queues.
type replicaChange struct {
	kind           replicaKind
	patterns       queuePatterns
	errorsOnly     bool
	method, action string
}

func (k replicaKind) newChange(f *pflag.FlagSet, method, action string) *replicaChange {
	p := &replicaChange{kind: k, method: method, action: action}
	f.BoolVar(&p.errorsOnly, "errors-only", false, "list only the queues that failed")
	return p
}

// queuesWithMembers lists all queues, including the hidden state queues.
func (r *run) queuesWithMembers() ([]api.QueueStatus, error) {
	var queues, hidden []api.QueueStatus
	if err := r.get("queues?columns=vhost,name,type,members", &queues); err != nil {
		return nil, err
	}
	err := r.get("leveret/state-queues", &hidden)
	if api.HasStatus(err, http.StatusNotFound) { // RabbitMQ has none
		err = nil
	}
	return append(queues, hidden...), err
}

// changeReplicas applies p and prints the result for each queue, as RabbitMQ does. Unlike RabbitMQ's
// commands, it fails if a queue does.
func (r *run) changeReplicas(p *replicaChange, wanted func(members []string) bool) error {
	name, err := r.fetchName()
	if err != nil {
		return err
	}
	matches, err := p.patterns.compile(r)
	if err != nil {
		return err
	}
	queues, err := r.queuesWithMembers()
	if err != nil {
		return err
	}
	var rows []Table
	failures := 0
	for _, q := range queues {
		members := q.Members
		if members == nil {
			members = []string{name}
		}
		if q.Type != p.kind.queueType || !matches(q.VHost, q.Name) || !wanted(members) {
			continue
		}
		result, size := "ok", len(members)
		_, err := r.call(p.method, p.kind.path(q.VHost, q.Name, p.action), Table{{"node", r.args[0]}})
		switch {
		case err != nil && err.Error() == "last_node":
			result = "error: " + p.kind.last
		case err != nil:
			result = "error: " + err.Error()
		case p.action == "add":
			size++
		default:
			size--
		}
		if err != nil {
			failures++
		}
		if err != nil || !p.errorsOnly {
			rows = append(rows,
				Table{{"vhost", q.VHost}, {"name", q.Name}, {"size", size}, {"result", result}})
		}
	}
	r.printRows(plainColumns("vhost name size result"), rows)
	if failures > 0 {
		return failed(exitUnavailable, fmt.Sprintf("Could not %s a replica on %s for %d of the %s; "+
			"fix the errors in the column result, and repeat the command", p.action, r.args[0], failures, p.kind.plural))
	}
	return nil
}

func (k replicaKind) grow(f *pflag.FlagSet) action {
	p := k.newChange(f, http.MethodPost, "add")
	p.patterns.flags(f)
	return func(r *run) error {
		node, strategy := r.args[0], r.args[1]
		switch {
		case strategy == "all" || strategy == "even":
		case k == streamReplicas: // RabbitMQ's tools differ in the exit code
			return r.command.argumentError(r.tool, r.args, "valid strategies are all or even")
		default:
			return r.badArgument("valid strategies are all or even")
		}
		if reason := r.nonMemberHint(node); reason != "" { // as in RabbitMQ 4
			return r.command.usageError(r.tool, r.args, "Error: "+reason)
		}
		r.banner("Growing %s %s on %s...", strategy, k.plural, node)
		return r.changeReplicas(p, func(members []string) bool {
			return !slices.Contains(members, node) && (strategy == "all" || len(members)%2 == 0)
		})
	}
}

func (k replicaKind) shrink(f *pflag.FlagSet) action {
	p := k.newChange(f, http.MethodDelete, "delete")
	return func(r *run) error {
		r.banner("Shrinking %s on %s...", k.plural, r.args[0])
		r.warnIfNonMember(r.args[0])
		return r.changeReplicas(p, func(members []string) bool { return slices.Contains(members, r.args[0]) })
	}
}

// reclaimMemory has nothing to flush, but gives RabbitMQ's responses.
func reclaimMemory(r *run) error {
	r.banner("Will flush Raft WAL of quorum queue %s ...", r.args[0])
	q, err := r.queue(r.args[0], "type")
	switch {
	case api.HasStatus(err, http.StatusNotFound):
		return failed(exitUnavailable, "Target queue was not found in virtual host '"+r.vhost+"'")
	case err == nil && q.Type != "quorum":
		return failed(exitUnavailable, "This operation is not applicable to "+q.Type+" queues")
	}
	return err
}

// Limits of peek: the API's maximum page size, and the number of body bytes shown.
const (
	maxPeekPosition = 500
	peekBodyBytes   = 64
)

// peek supports every queue type except streams. RabbitMQ's supports only quorum queues.
func peek(r *run) error {
	position, err := strconv.Atoi(r.args[1])
	if err != nil || position < 1 || position > maxPeekPosition {
		return r.badArgument(fmt.Sprintf("position must be a number from 1 to %d", maxPeekPosition))
	}
	r.banner("Peeking at quorum queue %s at position %d on node %s ...", r.args[0], position, r.nodeName())
	var page struct{ Items []Table } // all members are printed
	err = r.get("leveret/"+api.Path("queues", r.vhost, r.args[0], "messages")+
		fmt.Sprintf("?state=ready&limit=%d&truncate=%d", position, peekBodyBytes), &page)
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUnavailable, "Target queue was not found in virtual host '"+r.vhost+"'")
	}
	if err != nil {
		return err
	}
	if len(page.Items) < position {
		return failed(exitUnavailable, "Target queue does not have a message at that position")
	}
	message := page.Items[position-1]
	var lines []string
	for _, p := range message {
		lines = append(lines, fmt.Sprintf("%s: %s", p.Name, appendJSON(nil, p.Value)))
	}
	r.printValue(Table{{"message", message}, {"result", "ok"}}, strings.Join(lines, "\n"))
	return nil
}
