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
		q, err := r.queue(name, "compaction")
		if err != nil {
			return err
		}
		if q.Compaction != nil {
			rows, found = append(rows, compactionRows(name, q.Compaction)...), true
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
	var topic api.TopicDetails
	err = r.get("leveret/"+api.Path("streams", r.vhost, r.args[0])+"?columns=partitions", &topic)
	if api.HasStatus(err, http.StatusNotFound) {
		return nil, noStream
	}
	for _, p := range topic.Partitions {
		if p.PartitionStream != nil { // a missing partition has none
			names = append(names, p.Name)
		}
	}
	return names, err
}

// compactionRows returns a row for each replica of a stream.
func compactionRows(stream string, s *api.CompactionStatus) (rows []Table) {
	for i, replica := range s.Replicas {
		row := append(tableOf(replica), Table{{"stream", stream}, {"target_offset", s.TargetOffset},
			{"tombstone_offset", s.TombstoneOffset}}...)
		if i == 0 {
			row = append(row, Table{{"state", s.State}, {"bytes", s.Bytes}, {"dirty_bytes", s.DirtyBytes}}...)
		}
		rows = append(rows, row)
	}
	return rows
}
