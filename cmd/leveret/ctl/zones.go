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
		result, err := r.object(http.MethodGet, api.Path("leveret", "zones", zone, "quorum-critical")+"?tag="+url.QueryEscape(*tag), nil)
		switch {
		case api.HasStatus(err, http.StatusNotFound):
			return failed(exitUsage, fmt.Sprintf("Unknown zone %q: %v", zone, err))
		case api.HasStatus(err, http.StatusServiceUnavailable):
			parsed, _ := Parse(err.(*api.StatusError).Body)
			result, _ = parsed.(Table)
		}
		if err != nil && result.get("queues") == nil { // the node could not run the check
			return err
		}
		var details []Pair
		for _, name := range []string{"nodes", "metadata", "queues", "unreplicated"} {
			details = append(details, Pair{name, result.get(name)})
		}
		if r.formatter != "json" {
			for _, q := range tables(result.get("unreplicated")) {
				fmt.Fprintf(r.errOut, "Warning: %s exists only in zone %s\n", EscapeLine(q.text("readable_name")), zone)
			}
		}
		if err == nil {
			r.printPassed("The metadata store and all replicated queues keep their quorum without zone "+zone, details...)
			return nil
		}
		var lines []string
		consequence := " would lose quorum if zone " + zone + " is stopped"
		if result.get("metadata") == true {
			lines = append(lines, "the metadata store"+consequence)
		}
		for _, q := range tables(result.get("queues")) {
			lines = append(lines, EscapeLine(q.text("readable_name"))+consequence)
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
			plan, err := r.object(http.MethodGet, spreadPath, nil)
			if err == nil {
				r.printRows(columns, tables(plan.get("moves")))
			}
			return err
		}
		r.banner("Spreading replicas across zones ...")
		deadline := r.moveDeadline()
		planned, err := r.awaitSpreadPlan(deadline)
		if err != nil {
			return err
		}
		var moved, left []Table
		for i, m := range planned {
			queue := fmt.Sprintf("queue %q in vhost %q", m.text("queue"), m.text("vhost"))
			r.banner("Moving a replica of %s (%d of %d) ...", queue, i+1, len(planned))
			started, err := r.object(http.MethodPost, spreadPath+"/"+api.Path(m.text("vhost"), m.text("queue")), nil)
			switch {
			case api.HasStatus(err, http.StatusConflict):
				fmt.Fprintf(r.errOut, "Skipped %s: %v\n", queue, err)
			case api.HasStatus(err, http.StatusServiceUnavailable):
				return failed(exitUnavailable, err.Error())
			case err != nil && !api.HasStatus(err, http.StatusNotFound): // the queue may have been deleted since
				return err
			}
			moved = append(moved, tables(started.get("moves"))...)
			if left, err = r.awaitSpreadPlan(deadline); err != nil {
				return err
			}
		}
		if r.printRows(columns, moved); len(left) > 0 {
			return failed(exitUnavailable, fmt.Sprintf("Moves left: %d. Fix any cause above, and repeat the command", len(left)))
		}
		return nil
	}
}

// awaitSpreadPlan waits until no replica is moving, and returns the remaining moves.
func (r *run) awaitSpreadPlan(deadline time.Time) ([]Table, error) {
	for notice := time.Now().Add(spreadNoticeInterval); !isPast(deadline); time.Sleep(movePollInterval) {
		plan, err := r.object(http.MethodGet, spreadPath, nil)
		if err != nil || plan.get("moving") != true {
			return tables(plan.get("moves")), err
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
