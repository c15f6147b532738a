package broker

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

func TestGroupStreamIsHidden(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Limits.Queues = 1 })
	st, err := n.StateQueues.EnsureGroupStream(t.Context(), "/")
	n.must(err)
	n.restart()
	if again, err := n.StateQueues.EnsureGroupStream(t.Context(), "/"); err != nil || again.ID() != st.ID() {
		t.Fatalf("the stream did not survive the restart: %v", err)
	}
	c := n.client("guest", "/")
	for _, r := range []Access{Read, Write} {
		if _, err := c.Session.Stream(GroupStreamName, r); !isNotFound(err) {
			t.Errorf("a client that looks up the stream gets the error %v", err)
		}
	}
	if err := c.bind(GroupStreamName, "amq.fanout", ""); !isNotFound(err) {
		t.Errorf("a client that binds the stream gets the error %v", err)
	}
	expectAMQPError(t, c.declare(QueueDeclare{Queue: GroupStreamName, Durable: true}), message.AccessRefused,
		"queue name '"+GroupStreamName+"' contains reserved prefix 'amq.*'")
	n.must(wait(func(reply func(error)) {
		c.Session.DeleteQueue(&QueueDelete{Queue: GroupStreamName}, func(_ int, err error) { reply(err) })
	}))
	if n.StateQueues.GroupStream("/") == nil {
		t.Fatal("a client has deleted the stream")
	}
	if _, isTopic := n.Topic("/", GroupStreamName); isTopic ||
		len(n.Views.QueueRefs(func(string) bool { return true })) > 0 {
		t.Error("the stream is listed")
	}
	n.must(c.declare(QueueDeclare{Queue: "within the limit", Durable: true}))
}

func TestGroupStreamIsDeletedWithItsVirtualHost(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	st, err := n.StateQueues.EnsureGroupStream(t.Context(), "v")
	n.must(err)
	if got := n.StateQueues.LocalGroupStreams(); !slices.Equal(got, []string{"v"}) {
		t.Errorf("the local group streams are %v", got)
	}
	n.must(n.VHosts.Delete(t.Context(), "v"))
	<-st.Deleted()
	if deleted, err := n.DeletedStreams(t.Context(), []uint64{st.ID()}); err != nil || len(deleted) != 1 {
		t.Errorf("DeletedStreams returned %v and %v", deleted, err)
	}
	if _, err := n.StateQueues.EnsureGroupStream(t.Context(), "v"); err == nil {
		t.Error("a deleted virtual host got a stream")
	}
	n.restart()
	if len(n.StateQueues.List()) > 0 {
		t.Error("the stream is still defined")
	}
}

func TestGroupStreamGetsReplicasInACluster(t *testing.T) {
	s := newReplicaRig(t)
	_, err := s.StateQueues.EnsureGroupStream(t.Context(), "/")
	s.must(err)
	def := s.StateQueues.List()[0]
	// A standalone node's stream gets replicas when the node bootstraps a cluster.
	if !s.Placer.shouldReplicate(&meta.Queue{VHost: "/", Name: def.Name, Durable: true, Arguments: def.Arguments}, nil) {
		t.Error("an unreplicated group stream would stay so")
	}
}
