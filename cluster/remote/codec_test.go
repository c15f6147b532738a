package remote

import (
	"bytes"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// encodedAnnotation is the AMQP 1.0 map {x-opt-a: "v"}.
var encodedAnnotation = []byte("\xc1\x0d\x02\xa3\x07x-opt-a\xa1\x01v")

// TestAnnotationsReachUnreplicatedQueue covers a queue with one copy, on another node. Package quorum
// tests replicated queues.
func TestAnnotationsReachUnreplicatedQueue(t *testing.T) {
	o := queueOptions(nopScheduler{})
	o.Arguments.Type = "quorum"
	var toHome, fromHome frameRecorder
	client, home := NewClient("home", &toHome), NewPeer("client", oneQueue{queue.New(o)}, &fromHome)
	client.OnUp()
	home.OnUp()
	exchange := func() {
		for _, way := range []struct {
			frames *frameRecorder
			handle func(kind byte, body []byte) error
		}{{&toHome, home.Handle}, {&fromHome, client.Handle}} {
			for ; len(*way.frames) > 0; *way.frames = (*way.frames)[1:] {
				if err := way.handle((*way.frames)[0][0], (*way.frames)[0][1:]); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	q := queue.NewProxy(queueOptions(nil), client.Remote(7, "/", "q"))
	publishTo(q, 1)
	g := q.NewGetter()
	var props []byte
	get := func() {
		q.Get(g, false, func(d queue.Delivery, _ int, _ bool) { props = bytes.Clone(d.Props) })
		exchange()
	}
	get()
	b := queue.NewBatch()
	b.Annotate(g, 1, encodedAnnotation)
	b.Return(g, 1, 1)
	b.Commit(nil)
	if get(); !bytes.Contains(props, []byte("\x07x-opt-aS\x00\x00\x00\x01v")) {
		t.Errorf("the redelivery has the properties %q", props)
	}
}

func TestDuplicateBatchWithAnnotationsIsAcknowledged(t *testing.T) {
	var fromLeader frameRecorder
	k := newStableLeader()
	k.last = 1
	s, batch := NewLeaderServer(k, &fromLeader), annotation{1, 1, encodedAnnotation}.append([]byte{1})
	if err := s.Handle(msgBatch, batch); err != nil || len(fromLeader) != 1 || fromLeader[0][0] != msgBatchAck {
		t.Errorf("the responses are %q, and the error is %v", fromLeader, err)
	}
	if s.Handle(msgBatch, batch[:len(batch)-1]) == nil {
		t.Error("a truncated annotation was accepted")
	}
}
