package ctl

import (
	"fmt"
	"net/http"
)

var compactionStatusCommand = command{
	use:     "compaction_status STREAM",
	short:   "Show how far each replica of a stream is compacted",
	long:    "The first row is the leader's. Only that row has the state and the sizes.",
	example: "compaction_status prices",
	minArgs: 1, maxArgs: 1, do: compactionStatus,
}

func compactionStatus(r *run) error {
	r.banner("Compaction status of stream %s ...", r.args[0])
	if err := r.checkStream("Cannot compact a %s queue"); err != nil {
		return err
	}
	q, err := r.object(http.MethodGet, path("queues", r.vhost, r.args[0])+"?columns=compaction", nil)
	if err != nil {
		return err
	}
	status, ok := q.get("compaction").(Table)
	if !ok {
		return failed(exitUnavailable, fmt.Sprintf("stream %q is down, has never had a message, or lacks the setting "+
			"stream-compaction", r.args[0]))
	}
	var rows []Table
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
		rows = append(rows, Table{{"node", replica.get("node")}, {"compacted_offset", replica.get("compacted_offset")},
			{"target_offset", status.get("target_offset")}, {"tombstone_offset", status.get("tombstone_offset")},
			{"state", ofLeader("state")}, {"bytes", ofLeader("bytes")}, {"dirty_bytes", ofLeader("dirty_bytes")},
			{"error", failure}})
	}
	r.printBoxedList(plainColumns("node compacted_offset target_offset tombstone_offset state bytes dirty_bytes error"),
		rows)
	return nil
}
