package ctl

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/mgmt/api"
)

func clusterCommands() []command {
	return []command{
		{
			use:     "cluster_status",
			short:   "Show the cluster's nodes, versions, alarms and listeners",
			example: "cluster_status --formatter json",
			do:      clusterStatus,
		},
		{
			use:   "await_online_nodes COUNT",
			short: "Wait until at least COUNT cluster nodes are running",
			long: "From a COUNT of 3, it also waits for new replicas, except with --uri.\n\n" +
				launchHelp + " Its default timeout is 300 seconds.",
			example: "await_online_nodes 3",
			do:      awaitNodes,
		},
		{
			use:   "join_cluster NODE",
			short: "Join this node to the cluster of NODE",
			long: "This node must be empty, and its broker must be stopped with stop_app. Run start_app " +
				"afterwards. Both nodes need the same Erlang cookie or cluster.secret. A standalone NODE " +
				"restarts its broker once to become the first node of the cluster. If NODE uses neither " +
				"port 25672 nor this node's inter-node port, write NODE:PORT.",
			example: "join_cluster rabbit@host1",
			flags: func(f *pflag.FlagSet) action {
				f.Bool("ram", false, "no effect: every node stores the definitions on disk")
				f.Bool("disc", false, "no effect: every node stores the definitions on disk")
				return joinCluster
			},
		},
		{
			use:   "update_cluster_nodes NODE",
			short: "No effect: nodes discover address changes automatically",
			do:    updateNodes,
		},
		{
			use:   "forget_cluster_node NODE",
			short: "Remove a stopped or lost node from the cluster, and delete the queues that exist only on that node",
			long: "Run this command on a running node. It lists the affected queues on standard error " +
				"first, and asks for confirmation on a terminal.",
			example: "forget_cluster_node rabbit@host3",
			flags:   forgetNode,
			yes:     queuePromptHelp,
		},
		{
			use:   "change_cluster_node_type disc|ram",
			short: "No effect: every node is a disc node, and ram is refused",
			do:    changeNodeType,
		},
		{
			use:   "rename_cluster_node OLD NEW [OLD NEW ...]",
			short: "No effect: set node_name instead; only a node without other cluster members can be renamed",
			do:    renameNode,
		},
		{
			use: "force_boot",
			short: "Make a stopped node start with the data on its disk, after all nodes were restored from " +
				"backups or snapshots",
			long: "Stop the node's process or its broker first. The command takes effect at the next start. " +
				"With --alone, it lists the queues that will be deleted, and asks for confirmation on a terminal. " +
				"Schedules and links to other brokers then wait for resume_links. " +
				"A stream replica that was catching up can then show records of aborted Kafka transactions.",
			example: "force_boot --data-dir /var/lib/leveret",
			flags:   forceBoot,
			yes:     queuePromptHelp,
		},
		{
			use:   "sync_queue QUEUE",
			short: "Wait until all mirrors of a classic queue are in sync; they synchronize automatically",
			do:    syncQueue,
		},
		{
			use:   "cancel_sync_queue QUEUE",
			short: "No effect: mirror synchronization cannot be cancelled",
			do:    cancelSyncQueue,
		},
	}
}

// singleNodeMessage is RabbitMQ's JSON message for a cluster check on a standalone node.
const singleNodeMessage = "Target node seems to be the only one in a single node cluster, the check does not apply"

// criticalityCommands returns the checks for whether a cluster node can be stopped safely.
func criticalityCommands() []command {
	return []command{
		{
			use:   "check_if_node_is_quorum_critical",
			short: "Fail if stopping this node would leave a queue or the metadata store without a quorum",
			long: "Run this check before you stop a node in a rolling upgrade. It exits with code 69 and " +
				"lists the affected queues if the node is critical.",
			example: "check_if_node_is_quorum_critical",
			do:      checkQuorumCritical,
		},
		{
			use:   "check_if_node_is_mirror_sync_critical",
			short: "Fail if stopping this node would leave a mirrored classic queue without a quorum",
			do:    checkMirrorCritical,
		},
	}
}

func checkQuorumCritical(r *run) error {
	r.banner("Checking if node %s is critical for quorum of any quorum queues ...", r.nodeName())
	if alone, err := r.reportIfStandalone(); alone || err != nil {
		return err
	}
	return r.checkQueues("health/checks/node-is-quorum-critical", "%s would lose quorum if node %s is stopped",
		"no quorum queues with minimum quorum")
}

func checkMirrorCritical(r *run) error {
	r.banner("Checking if node %s is critical for data safety of any classic mirrored queues ...", r.nodeName())
	if alone, err := r.reportIfStandalone(); alone || err != nil {
		return err
	}
	// mirrors are Raft replicas
	return r.checkQueues("health/checks/node-is-mirror-sync-critical", "%s would lose quorum if node %s is stopped",
		"no classic mirrored queues without online synchronised mirrors")
}

// checkQueues runs the health check at path. On success it prints that the node reported nothing.
// On failure it formats line with each affected queue and the node's name.
func (r *run) checkQueues(path, line, nothing string) error {
	_, err := r.call(http.MethodGet, path, nil)
	if err == nil {
		r.printPassed("Node " + r.name + " reported " + nothing)
		return nil
	}
	var check api.FailedCheck
	details := failedCheck(err, &check)
	var lines []string
	for _, q := range check.Queues {
		lines = append(lines, fmt.Sprintf(line, q.ReadableName, r.name))
	}
	if lines == nil { // the node could not run the check
		return err
	}
	return r.checkFailed(failed(exitUnavailable, strings.Join(lines, "\n")), Pair{"message", err.Error()},
		Pair{"queues", details.get("queues")})
}

// reportIfStandalone reports whether the node has no peers, and if so prints RabbitMQ's message.
func (r *run) reportIfStandalone() (bool, error) {
	if _, err := r.fetchName(); err != nil {
		return false, err
	}
	nodes, err := r.names("nodes")
	if err != nil || len(nodes) > 1 {
		return false, err
	}
	r.printValue(Table{{"message", singleNodeMessage}, {"result", "ok"}},
		"Node "+r.name+" seems to be the only one in a single node cluster, the check does not apply")
	return true, nil
}

// requireBrokerStopped returns an error unless stop_app has stopped the broker.
func (r *run) requireBrokerStopped() error {
	_, err := r.fetchName()
	switch {
	case isBrokerStopped(err):
		return nil
	case err != nil:
		return err
	}
	return &api.StatusError{Reason: api.ReasonRunning}
}

// requireProcessDown returns an error if the node's process responds.
func (r *run) requireProcessDown() error {
	_, err := r.fetchName()
	var unreachable *unreachableError
	if errors.As(err, &unreachable) && !unreachable.isStarting() {
		return nil
	}
	return r.command.usageError(r.tool, r.args, "Error: this command requires the target node to be stopped.")
}

// joinCluster joins the cluster of the named node. The name may include a port, as in
// rabbit@host1:25672.
func joinCluster(r *run) error {
	if err := r.requireBrokerStopped(); err != nil {
		return err
	}
	r.banner("Clustering node %s with %s", r.name, r.args[0])
	if r.args[0] == r.name {
		return failed(exitSoftware, "Error: cannot cluster node with itself: "+r.name)
	}
	_, err := r.control(http.MethodPost, "join", Table{{"node", r.args[0]}})
	return err
}

// updateNodes changes nothing, because a node announces a new address to its peers itself.
func updateNodes(r *run) error { return r.requireBrokerStopped() }

func forgetNode(f *pflag.FlagSet) action {
	offline := f.Bool("offline", false, "not supported: only a running node can remove another node")
	return func(r *run) error {
		if *offline {
			if err := r.requireProcessDown(); err != nil {
				return err
			}
			return failed(exitUnavailable,
				"a stopped node cannot remove another node; run this command on a running node, without --offline")
		}
		if _, err := r.fetchName(); err != nil && !isBrokerStopped(err) {
			return err
		}
		r.banner("Removing node %s from the cluster", r.args[0])
		if nodes, err := r.nodes(); err == nil && len(nodes) == 1 && r.args[0] == r.name {
			return failed(exitUnavailable, "Error: "+r.name+" is the only node and cannot be removed.")
		}
		if err := r.confirmForget(r.args[0]); err != nil {
			return err
		}
		_, err := r.control(http.MethodPost, "forget", Table{{"node", r.args[0]}})
		return r.withNonMemberHint(err, api.ReasonNotMember, r.args[0])
	}
}

// nonMemberHint returns a message that lists the cluster's members if node is not one of them. It
// returns "" if node is a member or the members are unknown.
func (r *run) nonMemberHint(node string) string {
	names, err := r.names("nodes")
	if err != nil || slices.Contains(names, node) {
		return ""
	}
	return fmt.Sprintf("node %s is not a member of the cluster; the members are %s", node, strings.Join(names, ", "))
}

// warnIfNonMember prints nonMemberHint as a warning. As in RabbitMQ, some commands succeed for an
// unknown node, which would hide a mistyped name.
func (r *run) warnIfNonMember(node string) {
	if reason := r.nonMemberHint(node); reason != "" && !r.quiet && !r.silent {
		fmt.Fprintln(r.errOut, "Warning: "+reason)
	}
}

// withNonMemberHint appends nonMemberHint to err if the text of err equals unknownNode.
func (r *run) withNonMemberHint(err error, unknownNode, node string) error {
	if err == nil || err.Error() != unknownNode {
		return err
	}
	if reason := r.nonMemberHint(node); reason != "" {
		return failed(exitUnavailable, unknownNode+"\n"+capitalize(reason))
	}
	return err
}

func changeNodeType(r *run) error {
	kind := r.args[0]
	if kind == "disk" {
		kind = "disc"
	}
	if kind != "disc" && kind != "ram" {
		return r.badArgument("The node type must be either disc or ram.")
	}
	if err := r.requireBrokerStopped(); err != nil {
		return err
	}
	r.banner("Turning %s into a %s node", r.name, kind)
	if kind == "ram" {
		return failed(exitUnavailable,
			"{:not_clustered, 'Non-clustered nodes can only be disc nodes.'}\nLeveret has no RAM nodes: "+
				"every cluster node stores all definitions on disk.")
	}
	r.printResult("Node type is already disc")
	return nil
}

// renameNode changes nothing. A node without other cluster members adopts its configured name at
// startup.
func renameNode(r *run) error {
	if len(r.args)%2 != 0 {
		return r.badArgument("Argument list should contain even number of nodes")
	}
	if err := r.requireProcessDown(); err != nil {
		return err
	}
	r.banner("Renaming cluster nodes: no effect; set node_name or RABBITMQ_NODENAME instead")
	return nil
}

// forceBoot makes a node start after all nodes were restored to older data. A standalone node never
// waits, so it does not need this.
func forceBoot(f *pflag.FlagSet) action {
	alone := f.Bool("alone", false,
		"continue as a single-node cluster, because all other nodes are permanently lost; "+
			"deletes the queues that have no copy on this node")
	return func(r *run) error {
		if r.remote != nil {
			return r.needsLocalNode()
		}
		_, err := r.fetchName()
		var unreachable *unreachableError
		if !isBrokerStopped(err) && !errors.As(err, &unreachable) {
			return cmp.Or[error](err, &api.StatusError{Reason: api.ReasonRunning})
		}
		if err := rootfile.Renounce(); err != nil {
			return err
		}
		dir := filepath.Dir(r.location.Socket)
		if _, err := os.Stat(filepath.Join(dir, "meta.db")); errors.Is(err, fs.ErrNotExist) {
			fmt.Fprintf(r.errOut, "Warning: force_boot has no effect, because %s holds no node data; check --data-dir\n",
				dir)
			return nil
		}
		if !*alone {
			return datadir.ForceStart(dir)
		}
		losses, err := datadir.ForceStartAloneLosses(dir)
		if err := r.confirmLosses("the next start deletes these queues, which have no copy on this node", losses,
			err); err != nil {
			return err
		}
		return datadir.ForceStartAlone(dir)
	}
}

// mirrorStatus returns a queue's type, its mirrors and which of them are in sync.
func (r *run) mirrorStatus(name string) (api.QueueStatus, error) {
	q, err := r.queue(name, "type,slave_nodes,synchronised_slave_nodes")
	if api.HasStatus(err, http.StatusNotFound) {
		return q, failed(exitUnavailable, "not_found")
	}
	return q, err
}

func syncQueue(r *run) error {
	r.banner("Synchronising queue '%s' in vhost '%s' ...", r.args[0], r.vhost)
	q, err := r.mirrorStatus(r.args[0])
	switch {
	case err != nil:
		return err
	case q.Type != "classic":
		return failed(exitUnavailable, q.Type+"_queue_not_supported")
	case q.Mirrors == nil:
		return failed(exitUnavailable, "not_mirrored")
	}
	timeoutErr := r.await(func() bool {
		if len(q.SyncedMirrors) >= len(q.Mirrors) {
			return true
		}
		q, err = r.mirrorStatus(r.args[0])
		return err != nil
	})
	return cmp.Or(err, timeoutErr)
}

func cancelSyncQueue(r *run) error {
	r.banner("Stopping synchronising queue '%s' in vhost '%s' ...", r.args[0], r.vhost)
	if _, err := r.mirrorStatus(r.args[0]); err != nil {
		return err
	}
	r.printResult("not_syncing")
	return nil
}
