package ctl

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// This file has commands that RabbitMQ added in or shortly before version 4.

// Commands that several tools share.
var (
	targetSizeCommand = command{
		use:   "has_reached_target_cluster_size",
		short: "Fail if fewer nodes are running than cluster_formation.target_cluster_size_hint",
		do:    checkTargetSize,
	}
	initialSyncCommand = command{
		use: "check_if_new_quorum_queue_replicas_have_finished_initial_sync",
		short: "Fail if a new quorum queue replica on this node has not finished its " +
			"initial sync", do: checkInitialSync,
	}
	unresponsiveCommand = command{
		use:   "list_unresponsive_queues",
		short: "List unresponsive queues; always empty, because queues respond whenever their node does",
		do:    listUnresponsive,
	}
)

// recentDiagnosticsCommands returns the commands that only rabbitmq-diagnostics has.
func recentDiagnosticsCommands() []command {
	return []command{
		{use: "metadata_store_status", short: "Show each node's Raft state in the metadata store", do: metadataStatus},
		{use: "message_size_stats", short: "Show the size distribution of published messages", do: messageSizes},
		{
			use:   "reset_node_auth_attempt_metrics",
			short: "Delete the node's counts of authentication attempts",
			do:    resetAuthAttempts,
		},
	}
}

func checkTargetSize(r *run) error {
	r.banner("Checking if target cluster size has been reached on node %s ...", r.nodeName())
	missed, err := r.missedTargetSize()
	if missed != nil {
		text := fmt.Sprintf("Target cluster size on node %s has not been reached: %v of %v nodes are online",
			r.nodeName(), missed.Online, *missed.Target)
		return r.checkFailed(failed(exitUnavailable, text), Pair{"message", text},
			Pair{"online", missed.Online}, Pair{"target", *missed.Target})
	}
	if err == nil {
		r.printPassed("Target cluster size has been reached on node " + r.nodeName())
	}
	return err
}

// missedTargetSize returns the response of the failed size check, or nil if the check passed or
// did not run.
func (r *run) missedTargetSize() (*api.FailedCheck, error) {
	_, err := r.call(http.MethodGet, "health/checks/reached-target-cluster-size", nil)
	var check api.FailedCheck
	if failedCheck(err, &check); check.Target != nil {
		return &check, nil
	}
	return nil, err
}

func checkInitialSync(r *run) error {
	r.banner("Checking if node %s runs promotable replicas of any queues ...", r.nodeName())
	if _, err := r.fetchName(); err != nil {
		return err
	}
	return r.checkQueues("leveret/checks/initial-sync", "%s hasn't finished synchronization with %s.",
		"no queues with promotable replicas")
}

func listUnresponsive(r *run) error {
	r.banner("Listing unresponsive queues for vhost %s ...", r.vhost)
	_, err := r.fetchName()
	if err == nil {
		r.printRows(nil, nil)
	}
	return err
}

// metadataStatus prints those of RabbitMQ's columns that apply to Leveret.
func metadataStatus(r *run) error {
	r.banner("Status of metadata store on node %s ...", r.nodeName())
	nodes, err := r.list("nodes?columns=name,raft_state,raft_membership")
	if err != nil {
		return err
	}
	for i, n := range nodes {
		if n.get("raft_state") == nil { // the node is down
			nodes[i] = append(n, Pair{"raft_state", "noproc"})
		}
	}
	r.printBoxed([]column{{name: "Node Name", field: "name"}, {name: "Raft State", field: "raft_state"},
		{name: "Membership", field: "raft_membership"}}, nodes)
	return nil
}

func resetAuthAttempts(r *run) error {
	r.banner("Reset auth attempt metrics on node %s ...", r.nodeName())
	name, err := r.fetchName()
	if err != nil {
		return err
	}
	if _, err = r.call(http.MethodDelete, api.Path("auth", "attempts", name), nil); err == nil &&
		r.formatter == "json" {
		r.printValue(Table{{"node", name}, {"result", "ok"}}, "")
	}
	return err
}

func resetStats(f *pflag.FlagSet) action {
	all := f.Bool("all", false, "reset all nodes instead of only this one")
	return func(r *run) error {
		r.banner("Resetting statistics database on node %s...", r.nodeName())
		of := "reset"
		if !*all {
			name, err := r.fetchName()
			if err != nil {
				return err
			}
			of = api.Path(of, name)
		}
		_, err := r.call(http.MethodDelete, of, nil)
		return err
	}
}

// messageSizes prints the number of published messages in each size range.
func messageSizes(r *run) error {
	r.banner("Gathering message size statistics across the cluster using node %s ...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	total := int64(0)
	for _, size := range f.MessageSizes {
		total += size.Messages
	}
	names := []string{"below 100B", "between 100B and 1KB", "between 1KB and 10KB", "between 10KB and 100KB",
		"between 100KB and 1MB",
		"between 1MB and 10MB", "between 10MB and 50MB", "between 50MB and 100MB", "above 100MB"}
	var rows []Table
	for i := range min(len(f.MessageSizes), len(names)) {
		count := f.MessageSizes[i].Messages
		share := strconv.FormatFloat(100*float64(count)/float64(max(total, 1)), 'f', 2, 64)
		rows = append(rows, Table{{"Message Size", names[i]}, {"Count", count}, {"Percentage", share}})
	}
	r.printRows([]column{{name: "Message Size", field: "Message Size"}, {name: "Count", field: "Count"},
		{name: "Percentage", field: "Percentage"}}, rows)
	return nil
}
