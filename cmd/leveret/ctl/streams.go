package ctl

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// streamCommands returns the commands of rabbitmq-streams.
func streamCommands() []command {
	return slices.Concat(streamReplicaCommands(), superStreamCommands(), streamClientCommands(),
		trackingCommands(), topicConfigCommands(), kafkaGroupCommands(), kafkaTransactionCommands(),
		[]command{streamStatusCommand, flushExportCommand, listArchivesCommand, attachArchiveCommand,
			compactionStatusCommand, skipLostMessagesCommand, helpCommand, versionCommand})
}

func streamReplicaCommands() []command {
	return []command{
		{
			use:   "add_replica STREAM NODE",
			short: "Add a replica of a stream on a cluster node",
			long: "The replica copies the stream in the background, so NODE needs free disk space for all of it. " +
				"A stream that is not replicated yet stays in use, and keeps its offsets.",
			example: "add_replica events rabbit@host3",
			do:      addStreamReplica,
		},
		{
			use:     "delete_replica STREAM NODE",
			short:   "Remove the replica of a stream from a node; the last replica cannot be removed",
			example: "delete_replica events rabbit@host3",
			do:      deleteStreamReplica,
		},
		{
			use:     "grow NODE all|even",
			short:   "Add a replica on NODE to all streams, or only to those with an even number of replicas",
			example: "grow rabbit@host3 all --queue-pattern ^events",
			flags:   streamReplicas.grow,
		},
		{
			use:     "shrink NODE",
			short:   "Remove all stream replicas from NODE, which may be down",
			example: "shrink rabbit@host3",
			flags:   streamReplicas.shrink,
		},
		{
			use:   "restart_stream STREAM",
			short: "Transfer the leadership of a stream to another replica, and print the new leader",
			long: "Publishers and single active consumers of the stream protocol must reconnect. Nothing changes if the " +
				"stream has one replica, or if the preferred node is the leader already.",
			example: "restart_stream events --preferred-leader-node rabbit@host2",
			flags:   restartStream,
		},
	}
}

var streamStatusCommand = command{
	use:     "stream_status STREAM",
	short:   "Show the role, offsets, readers and segments of each replica of a stream",
	example: "stream_status events",
	flags:   streamStatus,
}

// errObjectNotFound is RabbitMQ 4's error for a missing queue or stream.
var errObjectNotFound = &Exit{exitData, "Object (queue, stream, exchange, etc) was not found"}

// checkStream returns RabbitMQ's error unless the first argument names a stream. wrongType is the
// text for another kind of queue, with %s for its type.
func (r *run) checkStream(wrongType string) error {
	q, err := r.queue(r.args[0], "type")
	switch {
	case api.HasStatus(err, http.StatusNotFound) && (r.tool.name == "streams" || r.isRabbitMQ4()):
		return errObjectNotFound
	case api.HasStatus(err, http.StatusNotFound):
		return failed(exitUnavailable, "not_found")
	case err == nil && q.Type != "stream":
		return failed(exitUnavailable, fmt.Sprintf(wrongType, q.Type))
	}
	return err
}

func addStreamReplica(r *run) error {
	stream, node := r.args[0], r.args[1]
	r.banner("Adding a replica for stream %s on node %s...", stream, node)
	if err := r.checkStream("Cannot add replicas to %s queues"); err != nil {
		return err
	}
	if _, err := r.call(http.MethodPost, streamReplicas.path(r.vhost, stream, "add"), Table{{"node", node}}); err != nil {
		return r.withNonMemberHint(err, "node_not_running", node)
	}
	r.warnIfTwoReplicas(stream)
	return nil
}

func deleteStreamReplica(r *run) error {
	stream, node := r.args[0], r.args[1]
	r.banner("Removing a replica of queue %s on node %s...", stream, node)
	if err := r.checkStream("Cannot delete replicas from a %s queue"); err != nil {
		return err
	}
	_, err := r.call(http.MethodDelete, streamReplicas.path(r.vhost, stream, "delete"), Table{{"node", node}})
	switch {
	case err == nil:
		r.warnIfNonMember(node)
		r.warnIfTwoReplicas(stream)
	case err.Error() == "last_node":
		return failed(exitUnavailable, "Cannot delete the last member of a stream")
	}
	return err
}

// warnIfTwoReplicas warns about a stream that is less available than it would be with one replica.
func (r *run) warnIfTwoReplicas(stream string) {
	if q, err := r.queue(stream, "members"); err == nil && len(q.Members) == 2 {
		fmt.Fprintf(r.errOut, "Warning: stream %q has two replicas, so it is unavailable while either node is down. "+
			"Add a third replica with add_replica.\n", stream)
	}
}

func restartStream(f *pflag.FlagSet) action {
	preferred := f.String("preferred-leader-node", "", "the `NODE` that takes over; by default, the most up-to-date follower")
	return func(r *run) error {
		r.banner("Restarting stream %s...", r.args[0])
		if err := r.checkStream("{:not_supported_for_type, :rabbit_%s_queue}"); err != nil {
			return err
		}
		var result api.Restarted
		where := "leveret/" + api.Path("queues", r.vhost, r.args[0], "replicas", "restart")
		if _, err := r.fetch(http.MethodPost, where, api.RestartRequest{Node: *preferred}, &result); err != nil {
			return err
		}
		r.printResult(result.Leader)
		return nil
	}
}

// streamStatus prints RabbitMQ's columns for each replica.
func streamStatus(f *pflag.FlagSet) action {
	tracking := f.Bool("tracking", false, "show the stored offsets and publisher sequences instead")
	return func(r *run) error {
		r.banner("Status of stream %s on node %s ...", r.args[0], r.nodeName())
		if err := r.checkStream("Cannot get stream status of a %s queue"); err != nil {
			return err
		}
		show := r.printRows // scripts parse the tab-separated output of the other tools
		if r.tool.name == "streams" {
			show = r.printBoxedList
		}
		if *tracking {
			offsets, writers, err := r.tracking(r.args[0], "sequence")
			if err == nil {
				show([]column{{name: "type", field: "type"}, {name: "reference", field: "name"}, {name: "value", field: "value"}},
					append(offsets, writers...))
			}
			return err
		}
		rows, err := r.list("leveret/" + api.Path("queues", r.vhost, r.args[0], "replicas"))
		if err == nil {
			show(plainColumns("role node epoch offset committed_offset first_offset readers segments"), rows)
		}
		return err
	}
}
