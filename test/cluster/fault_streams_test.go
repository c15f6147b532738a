package cluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"runtime"
	"slices"

	"github.com/leveretmq/leveret/test/harness/streams"
)

// streamConfig enables the stream protocol on all interfaces of a node's namespace.
const streamConfig = "enabled_plugins = rabbitmq_stream\nstream.listeners.tcp.default = 0.0.0.0:5552\n"

// streamAddress is the address on which a node with streamConfig serves the stream protocol.
func (n *node) streamAddress() string { return n.ClientIP() + ":5552" }

// streamNodes returns the addresses of nodes with streamConfig.
func streamNodes(nodes ...*node) (all []streams.Node) {
	for i, n := range nodes {
		all = append(all, streams.Node{Name: n.name(i), URL: n.URL(), Address: n.streamAddress()})
	}
	return all
}

// chosenStreams returns the stream workloads that -omit leaves. The first keeps several hours of small
// messages, so a new replica has many segments to copy. The second keeps less than a minute, so a replica
// that was down finds its next offset removed.
func (f *faultRun) chosenStreams() []streams.Options {
	return slices.DeleteFunc([]streams.Options{
		{Stream: "events.long", BodyBytes: 16, SegmentBytes: 1 << 20, MaxBytes: 160 << 20, Rate: cmp.Or(f.rate, 20_000)},
		{Stream: "events.short", BodyBytes: 4000, SegmentBytes: 256 << 10, MaxBytes: 8 << 20, Rate: cmp.Or(f.rate, 2000)},
	}, func(o streams.Options) bool {
		return f.omits(o.Stream)
	})
}

// beginSendfile adds a stream whose batches are large enough for sendfile, unless -omit leaves it out. It requires
// that a replay, of which each step has one, is sent from the files.
func (f *faultRun) beginSendfile() {
	o := streams.Options{Stream: "events.large", BodyBytes: 64_000, SegmentBytes: 1 << 20, MaxBytes: 8 << 20,
		Rate: 10, Sendfile: true}
	if f.omits(o.Stream) {
		return
	}
	f.beginStreams([]streams.Options{o})
	l := f.streams[len(f.streams)-1]
	f.await("a node uses sendfile", func() error {
		l.AwaitMessages(o.Rate)
		l.Verify()
		for _, n := range f.nodes {
			sent, err := n.Metric("rabbitmq_stream_sendfile_bytes_total")
			if err != nil || sent > 0 || runtime.GOOS != "linux" {
				return err
			}
		}
		return fmt.Errorf("all %d messages were copied", l.End())
	})
}

// beginStreams declares replicated streams and starts their clients, which run until the test ends.
func (f *faultRun) beginStreams(workloads []streams.Options) {
	for i, o := range workloads {
		f.await("declare "+o.Stream, func() error { return f.use(f.t.Context(), i%len(f.urls), o.Declare) })
		l := streams.NewLoad(f.t, o)
		l.Start(streamNodes(f.nodes...)...)
		f.streams = append(f.streams, l)
	}
	f.awaitStreams()
}

// awaitStreams waits until each stream has three replicas, and all its clients make progress.
func (f *faultRun) awaitStreams() {
	for _, l := range f.streams {
		f.await("the replicas of "+l.Stream+" agree", func() error { return f.checkReplicas(l.Stream, 3) })
		l.AwaitProgress()
	}
}

// checkStreamReplicas requires that exactly the given nodes have a replica of a stream, and that all of
// these replicas run and vote.
func (n *node) checkStreamReplicas(stream string, members []string) error {
	body, err := n.Request(http.MethodGet, ":15672/api/leveret/queues/%2F/"+stream+"/replicas", "")
	if err != nil {
		return err
	}
	var replicas []struct {
		Node, Membership string
		Offset           *int
	}
	err = json.Unmarshal(body, &replicas)
	ok := err == nil && len(replicas) == len(members)
	for _, r := range replicas {
		ok = ok && slices.Contains(members, r.Node) && r.Membership == "voter" && r.Offset != nil
	}
	if !ok {
		return fmt.Errorf("the members are %v, and the replicas are %s", members, body)
	}
	return nil
}

// moveStreamReplica removes one replica of each stream and adds one, which copies the whole stream.
func (f *faultRun) moveStreamReplica() {
	for _, l := range f.streams {
		holders := f.replicaNodes(l.Stream)
		from := f.pick(holders)
		holders = slices.DeleteFunc(holders, func(n *node) bool { return n == from })
		crashLater := f.postponeCrash()
		f.retryOperation(f.randomNode(), "streams", "delete_replica", l.Stream, f.nameOf(from))
		f.awaitReplicaNodes(l.Stream, holders...)
		f.crashDue = crashLater
		to := f.randomNodeExcept(holders...)
		f.retryOperation(f.randomNode(), "streams", "add_replica", l.Stream, f.nameOf(to))
		f.awaitReplicaNodes(l.Stream, append(holders, to)...)
	}
}

// checkpointStreams must precede the backups of all nodes. The caller calls rewind once all nodes have
// stopped. The clients then try to connect until the restored nodes accept them.
func (f *faultRun) checkpointStreams() (rewind func()) {
	var checkpoints []streams.Checkpoint
	for _, l := range f.streams {
		checkpoints = append(checkpoints, l.Checkpoint())
	}
	return func() {
		for i, l := range f.streams {
			l.Stop()
			l.Rewind(checkpoints[i])
			l.Start(streamNodes(f.nodes...)...)
		}
	}
}
