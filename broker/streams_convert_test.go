package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// The first replica replaces the stream's queueRef. A client that used the stream before must find
// the new leader, and must not be told that the stream was deleted.
func TestStreamOutlivesItsConversion(t *testing.T) {
	j := &fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog = j, j })
	s.must(s.InitCluster(t.Context(), nil))
	def := &meta.Queue{ID: 1000, VHost: "/", Name: "s", Durable: true, Arguments: evidence("x-queue-type", "stream")}
	s.must(s.updates.administer(t.Context(), func() ([]meta.Change, error) {
		_, err := s.addQueue(def, nil)
		return s.meta.PutQueue(def), err
	}))
	s.c = s.node.client("guest", "/")
	before, err := s.c.Session.Stream("s", Read)
	s.must(err)
	usage, q := before.ref.Load().streamUsage(), s.vhosts["/"].queues["s"]
	s.must(s.updates.administer(t.Context(), func() ([]meta.Change, error) {
		return s.meta.MarkForConversion(def), nil
	}))
	if !s.recordFirstReplica(q.Queue) {
		t.Fatal("the first replica was not committed")
	}
	select {
	case <-before.Deleted():
		t.Fatal("the stream counts as deleted")
	default:
	}
	after, err := s.c.Session.Stream("s", Read)
	s.must(err)
	if after.ref.Load().streamUsage() != usage {
		t.Error("the earlier consumers are no longer counted")
	}
	s.lead("s")
	session, err := before.Connect(t.Context(), noEvents{})
	s.must(err)
	session.Close()

	deleted := make(chan error, 1)
	s.c.Session.DeleteQueue(&QueueDelete{Queue: "s"}, func(_ int, err error) { deleted <- err })
	s.must(<-deleted)
	<-before.Deleted()
}
