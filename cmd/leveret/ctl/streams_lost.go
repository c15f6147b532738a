package ctl

import (
	"fmt"
	"net/http"

	"github.com/leveretmq/leveret/mgmt/api"
)

var skipLostMessagesCommand = command{
	use:   "skip_lost_messages STREAM",
	short: "Let the consumers of a stream continue after its corrupt or missing messages",
	long: "Consumers wait at messages that no replica can read. The command lists the offsets that the leader has found " +
		"so far, and applies only to those. It deletes nothing. For a Kafka topic, name the partition, as doctor does. " +
		"On a terminal the command asks for confirmation, unless you pass --yes.",
	example: "skip_lost_messages events --yes",
	do:      skipLostMessages,
	yes:     promptHelp,
}

func skipLostMessages(r *run) error {
	r.banner("Skipping the lost messages of stream %s ...", r.args[0])
	if err := r.checkStream("Cannot skip messages of a %s queue"); err != nil {
		return err
	}
	where := "leveret/" + api.Path("queues", r.vhost, r.args[0], "lost-messages")
	var lost []api.OffsetRange
	err := r.get(where, &lost)
	if api.HasStatus(err, http.StatusNotFound) { // MixedCluster: the leader lacks the endpoint
		return failed(exitUnavailable, "the stream's leader runs a version without skip_lost_messages; "+
			"finish the rolling upgrade first")
	} else if err != nil {
		return err
	}
	if len(lost) == 0 {
		r.printResult("The stream has no known lost messages; nothing was changed")
		return nil
	}
	for _, d := range lost {
		fmt.Fprintf(r.errOut, "Warning: consumers will permanently skip the messages from offset %v, and continue at "+
			"offset %v.\n", d.FirstOffset, d.EndOffset)
	}
	if err := r.askToContinue(); err != nil {
		return err
	}
	for _, d := range lost {
		query := fmt.Sprintf("?first_offset=%v&end_offset=%v", d.FirstOffset, d.EndOffset)
		if _, err := r.call(http.MethodDelete, where+query, nil); err != nil {
			return err
		}
	}
	r.printResult("Consumers continue after the lost messages")
	return nil
}
