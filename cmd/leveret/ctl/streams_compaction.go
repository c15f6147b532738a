package ctl

import (
	"fmt"
	"net/http"

	"github.com/leveretmq/leveret/mgmt/api"
)

var compactionStatusCommand = command{
	use:   "compaction_status STREAM",
	short: "Show how far each replica of a stream is compacted",
	long: "STREAM can also be a Kafka topic or a super stream. The first row of each stream is the leader's. " +
		"Only that row has the state and the sizes.",
	example: "compaction_status prices",
	do:      compactionStatus,
}

func compactionStatus(r *run) error {
	r.banner("Compaction status of stream %s ...", r.args[0])
	streams, err := streamOrPartitions(r)
	if err != nil {
		return err
	}
	const unknown = "is down, has never had a message, or lacks the setting stream-compaction"
	var rows []Table
	var found bool
	for _, name := range streams {
		q, err := r.object(http.MethodGet, api.Path("queues", r.vhost, name)+"?columns=compaction", nil)
		if err != nil {
			return err
		}
		if status, ok := q.get("compaction").(Table); ok {
			rows, found = append(rows, compactionRows(name, status)...), true
		} else {
			rows = append(rows, Table{{"stream", name}, {"error", "the stream " + unknown}})
		}
	}
	if !found {
		return failed(exitUnavailable, fmt.Sprintf("stream %q %s", r.args[0], unknown))
	}
	r.printBoxedList(
		plainColumns("stream node compacted_offset target_offset tombstone_offset state bytes dirty_bytes error"), rows)
	return nil
}

// streamOrPartitions returns the stream that the argument names, or else the streams of that super stream.
func streamOrPartitions(r *run) (names []string, err error) {
	noStream := r.checkStream("Cannot compact a %s queue")
	if noStream == nil {
		return r.args[:1], nil
	}
	topic, err := r.object(http.MethodGet, "leveret/"+api.Path("streams", r.vhost, r.args[0])+"?columns=partitions", nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return nil, noStream
	}
	partitions, _ := topic.get("partitions").([]any)
	for _, v := range partitions {
		if p, _ := v.(Table); p.get("name") != nil { // a missing partition has none
			names = append(names, p.text("name"))
		}
	}
	return names, err
}

// compactionRows returns a row for each replica of a stream.
func compactionRows(stream string, status Table) (rows []Table) {
	replicas, _ := status.get("replicas").([]any)
	for i, v := range replicas {
		replica, _ := v.(Table)
		ofLeader := func(name string) any {
			if i > 0 {
				return ""
			}
			return status.get(name)
		}
		failure, _ := replica.get("error").(string)
		rows = append(rows, Table{{"stream", stream}, {"node", replica.get("node")},
			{"compacted_offset", replica.get("compacted_offset")},
			{"target_offset", status.get("target_offset")}, {"tombstone_offset", status.get("tombstone_offset")},
			{"state", ofLeader("state")}, {"bytes", ofLeader("bytes")}, {"dirty_bytes", ofLeader("dirty_bytes")},
			{"error", failure}})
	}
	return rows
}
