package remote

import (
	"bytes"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

func publishBody(q *queue.Queue, size int) *queue.PendingWrite {
	b := queue.NewBatch()
	b.Publish(queue.Message{Content: queue.Content{Route: []byte("\x00\x01q"), Props: []byte{0, 0},
		Body: make([]byte, size)}, Tag: 1, TTL: -1}, []*queue.Queue{q})
	b.Commit(nil)
	return b.PendingWrite()
}

// kindCounter is a Sender that counts the frames of each kind.
type kindCounter map[byte]int

func (e kindCounter) Send(kind byte, encode func([]byte) []byte) error {
	encode(nil)
	e[kind]++
	return nil
}

func TestDirectRepliesHaveTheirOwnBudget(t *testing.T) {
	to := kindCounter{}
	c := NewClient("b", to)
	c.OnUp()
	publishBody(queue.NewProxy(queueOptions(nil), c.Remote(7, "/", "q")), maxInflightBytes)
	if !c.Congested() {
		t.Fatal("the publishes have not used up their budget")
	}
	half := queue.Content{Body: make([]byte, maxReplyBytes/2)}
	for range 3 {
		c.Reply([]byte("to"), half)
	}
	if to[msgDirectReply] != 2 {
		t.Errorf("%d replies were sent, want the 2 that fit into their budget", to[msgDirectReply])
	}
	if err := c.Handle(msgBatchAck, appendBatchAck(nil, 1, nil)); err != nil || c.Congested() {
		t.Errorf("replies block publishers (%v)", err)
	}
	if err := c.Handle(msgBatchAck, appendBatchAck(nil, 2, nil)); err != nil {
		t.Fatal(err)
	}
	if c.Reply([]byte("to"), half); to[msgDirectReply] != 3 {
		t.Error("a delivered reply has not freed its budget")
	}
}

func TestOversizedBatchFails(t *testing.T) {
	l, q := newTestLeaderClient()
	l.batchLimit = 1000
	expectOutcome(t, publishBody(q, 1000), "nack")
	expectOutcome(t, publishBody(q, 100), "pending")
	if l.remote.inflightBytes > 1000 {
		t.Errorf("%d bytes are in flight: the failed batch is still kept", l.remote.inflightBytes)
	}
}

// frameRecorder is a Sender that records frames, each prefixed with its kind.
type frameRecorder [][]byte

func (r *frameRecorder) Send(kind byte, encode func([]byte) []byte) error {
	*r = append(*r, encode([]byte{kind}))
	return nil
}

func TestBatchOfAnOutdatedIncarnationIsNacked(t *testing.T) {
	var toLeader, fromLeader frameRecorder
	k := newStableLeader()
	k.last, k.outdated = 100, true
	s := NewLeaderServer(k, &fromLeader)
	l, q := newTestLeaderClient()
	l.Connect(&toLeader)
	f := publishTo(q, 1, 2)
	frame := toLeader[slices.IndexFunc(toLeader,
		func(f []byte) bool { return bytes.HasPrefix(f, []byte{msgBatch}) })]
	if err := s.Handle(frame[0], frame[1:]); err != nil || len(fromLeader) != 1 {
		t.Fatalf("%d responses, error %v", len(fromLeader), err)
	}
	if err := l.Handle(0, fromLeader[0][0], fromLeader[0][1:]); err != nil {
		t.Fatal(err)
	}
	expectOutcome(t, f, "nack")
}
