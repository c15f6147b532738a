package ctl

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var zoneCheckCommand = command{
	use:   "check_if_zone_is_quorum_critical ZONE",
	short: "Fail if stopping all nodes of a zone would leave a queue or the metadata store without a quorum",
	long: "The check exits with code 69 and lists the affected queues if the zone is critical, and with code 64 if no " +
		"node is in the zone. Unreplicated queues in the zone cause only a warning.",
	example: "check_if_zone_is_quorum_critical eu-west-1a",
	flags:   checkZoneCritical,
}

func checkZoneCritical(f *pflag.FlagSet) action {
	tag := f.String("tag", "", "the node tag whose value is ZONE; the default is quorum_queue.member_placement_tag")
	return func(r *run) error {
		zone := r.args[0]
		r.banner("Checking if zone %s is critical for the quorum of any queue or the metadata store ...", zone)
		var result api.ZoneCheck
		where := api.Path("leveret", "zones", zone, "quorum-critical") + "?tag=" + url.QueryEscape(*tag)
		err := r.get(where, &result)
		if api.HasStatus(err, http.StatusNotFound) {
			return failed(exitUsage, fmt.Sprintf("Unknown zone %q: %v", zone, err))
		}
		if failedCheck(err, &result); err != nil && result.Queues == nil { // the node could not run the check
			return err
		}
		details := Table{{"nodes", result.Nodes}, {"metadata", result.Metadata}, {"queues", result.Queues},
			{"unreplicated", result.Unreplicated}}
		if r.formatter != "json" {
			for _, q := range result.Unreplicated {
				fmt.Fprintf(r.errOut, "Warning: %s exists only in zone %s\n", EscapeLine(q.ReadableName), zone)
			}
		}
		if err == nil {
			r.printPassed("The metadata store and all replicated queues keep their quorum without zone "+zone, details...)
			return nil
		}
		var lines []string
		consequence := " would lose quorum if zone " + zone + " is stopped"
		if result.Metadata {
			lines = append(lines, "the metadata store"+consequence)
		}
		for _, q := range result.Queues {
			lines = append(lines, EscapeLine(q.ReadableName)+consequence)
		}
		return r.checkFailed(failed(exitUnavailable, strings.Join(lines, "\n")), details...)
	}
}

var spreadCommand = command{
	use:   "spread_replicas",
	short: "Move replicas until each queue is spread evenly across its zones",
	long: "The cluster does this by itself unless queue_leader_rebalancing is false. The command moves one follower at " +
		"a time, and only while all nodes are healthy. It skips queues whose nodes you have chosen. It waits with no " +
		"limit unless you set --timeout, and you can interrupt and repeat it.",
	example: "spread_replicas --dry-run",
	flags:   spreadReplicas,
}

const (
	spreadPath           = "leveret/replicas/spread"
	spreadNoticeInterval = 30 * time.Second
)

func spreadReplicas(f *pflag.FlagSet) action {
	dry := f.Bool("dry-run", false, "list the moves, and change nothing")
	return func(r *run) error {
		columns := plainColumns("vhost queue from to")
		if *dry {
			r.banner("Listing the moves that would spread replicas across zones ...")
			var plan api.SpreadPlan
			err := r.get(spreadPath, &plan)
			if err == nil {
				r.printRows(columns, rowsOf(plan.Moves))
			}
			return err
		}
		r.banner("Spreading replicas across zones ...")
		deadline := r.moveDeadline()
		planned, err := r.awaitSpreadPlan(deadline)
		if err != nil {
			return err
		}
		var moved, left []api.ReplicaMove
		for i, m := range planned {
			queue := fmt.Sprintf("queue %q in vhost %q", m.Queue, m.VHost)
			r.banner("Moving a replica of %s (%d of %d) ...", queue, i+1, len(planned))
			var started api.ReplicaMoves
			_, err := r.fetch(http.MethodPost, spreadPath+"/"+api.Path(m.VHost, m.Queue), nil, &started)
			switch {
			case api.HasStatus(err, http.StatusConflict):
				fmt.Fprintf(r.errOut, "Skipped %s: %v\n", queue, err)
			case api.HasStatus(err, http.StatusServiceUnavailable):
				return failed(exitUnavailable, err.Error())
			case err != nil && !api.HasStatus(err, http.StatusNotFound): // the queue may have been deleted since
				return err
			}
			moved = append(moved, started.Moves...)
			if left, err = r.awaitSpreadPlan(deadline); err != nil {
				return err
			}
		}
		if r.printRows(columns, rowsOf(moved)); len(left) > 0 {
			return failed(exitUnavailable, fmt.Sprintf("Moves left: %d. Fix any cause above, and repeat the command", len(left)))
		}
		return nil
	}
}

// awaitSpreadPlan waits until no replica is moving, and returns the remaining moves.
func (r *run) awaitSpreadPlan(deadline time.Time) ([]api.ReplicaMove, error) {
	for notice := time.Now().Add(spreadNoticeInterval); !isPast(deadline); time.Sleep(movePollInterval) {
		var plan api.SpreadPlan
		if err := r.get(spreadPath, &plan); err != nil || !plan.Moving {
			return plan.Moves, err
		}
		if isPast(notice) {
			fmt.Fprintln(r.errOut, "Still waiting for a replica to be copied or removed; `leveret doctor` shows whether a node is down")
			notice = time.Now().Add(spreadNoticeInterval)
		}
	}
	return nil, &Exit{exitTimeout, "Error: timed out. A move that has started continues; repeat the command for the others"}
}

// nodeTags returns the tags for cluster_status, as a section and by node. Both are empty if no node has tags, so that
// the output stays RabbitMQ's.
func nodeTags(nodes []*nodeInfo) (section string, byNode Table) {
	var lines []string
	for _, n := range nodes {
		tags := tableOf(n.Tags)
		for _, tag := range tags {
			lines = append(lines, fmt.Sprintf("Node: %s, %s: %v", n.Name, tag.Name, tag.Value))
		}
		byNode = append(byNode, Pair{n.Name, tags})
	}
	if lines == nil {
		return "", nil
	}
	return statusSection("Node Tags", lines...), byNode
}
