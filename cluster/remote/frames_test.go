package remote

import (
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

func TestFramesRoundTrip(t *testing.T) {
	hidden := "bcc"
	content := queue.Content{Route: []byte("\x01x\x01k"), Props: []byte{0, 0}, Body: []byte("body"), Hidden: &hidden,
		Native: []byte("\x01native")}
	for name, k := range map[string]struct {
		sent   any
		append func([]byte) []byte
		read   func(*parser) any
	}{
		"attach": {attachRequest{7, 1 << 40, 3, false, queue.ConsumerOptions{Tag: "t", NoAck: true, Exclusive: true, Global: true, Shared: true, Prefetch: 9, Priority: -4,
			Arguments: message.Table{{Name: "x-stream-offset", Value: int64(5)}}, Native: true}}, nil,
			func(p *parser) any { return p.attachRequest() }},
		"getter":     {attachRequest{consumerID: 7, queueID: 2, getter: true}, nil, func(p *parser) any { return p.attachRequest() }},
		"request":    {queueRequest{1, 2, queue.RequestDelete, true, false}, nil, func(p *parser) any { return p.queueRequest() }},
		"response":   {queueResponse{1, 2, 3, message.Errorf(message.NotFound, "gone")}, nil, func(p *parser) any { return p.queueResponse() }},
		"settlement": {settlement{1, queue.Nack, 3, 1 << 50}, nil, func(p *parser) any { p.Byte(); return p.settlement() }},
		"delivery": {queue.Delivery{ID: 5, Redelivered: true, Content: content}, func(b []byte) []byte {
			return appendDelivery(b, &queue.Delivery{ID: 5, Redelivered: true, Content: content})
		}, func(p *parser) any { return p.delivery() }},
	} {
		t.Run(name, func(t *testing.T) {
			var b []byte
			switch v := k.sent.(type) {
			case attachRequest:
				b = v.append(nil)
			case interface{ append([]byte) []byte }:
				b = v.append(nil)
			default:
				b = k.append(nil)
			}
			p := newParser(b)
			if got := k.read(p); !reflect.DeepEqual(got, k.sent) || p.err() != nil {
				t.Errorf("%+v, %v, want %+v", got, p.err(), k.sent)
			}
			for n := range b { // a truncated frame must be rejected, not misread
				p := newParser(b[:n])
				if k.read(p); !p.Failed() {
					t.Errorf("a frame truncated to %d of %d bytes was accepted", n, len(b))
				}
			}
		})
	}
}

// discardSender drops frames.
type discardSender struct{}

func (discardSender) Send(_ byte, encode func([]byte) []byte) error { encode(nil); return nil }

// emptyBackend is a node without queues.
type emptyBackend struct{}

func (emptyBackend) LocalQueue(uint64) *queue.Queue    { return nil }
func (emptyBackend) Reply([]byte, queue.Content)       {}
func (emptyBackend) HasReplyConsumer(string) bool      { return false }
func (emptyBackend) MissingReason(uint64) (bool, bool) { return true, false }
func (emptyBackend) Store(b *queue.Batch, stored func([]uint32, bool)) {
	b.Commit(nil)
	stored(nil, true)
}
func (emptyBackend) Purge(*queue.Queue, func(int, int, error))               {}
func (emptyBackend) DeleteQueue(_ uint64, _, _ bool, reply func(int, error)) { reply(0, nil) }

// A consumer that fails to attach leaves no state in the Server.
func TestRefusedConsumerLeavesNoState(t *testing.T) {
	s := NewServer(oneQueue{queue.New(queueOptions(nopScheduler{}))}, discardSender{})
	for n := range uint32(2) { // the second consumer finds the queue in exclusive use
		a := attachRequest{consumerID: n + 1, queueID: 7, channelID: n + 1,
			opt: queue.ConsumerOptions{Tag: "t", Exclusive: true}}
		if err := s.Handle(msgAttach, a.append(nil)); err != nil {
			t.Fatal(err)
		}
	}
	if len(s.consumers) != 1 || len(s.channels) != 1 {
		t.Errorf("%d consumers on %d channels, want 1 on 1", len(s.consumers), len(s.channels))
	}
	s.Close()
	if len(s.consumers)+len(s.channels) > 0 {
		t.Error("consumers or channels remain after Close")
	}
}

// Malformed frames must be rejected, without allocating more memory than their size.
func FuzzFrames(f *testing.F) {
	f.Add(byte(msgBatch), []byte{1, opPublish, 0, 1, 0, 1, 'r', 1, 'p', 1, 'b', 0, 1, 1, opSettle, 1, 2, 3, 4})
	f.Add(byte(msgAttach), (&attachRequest{consumerID: 1, queueID: 1, opt: queue.ConsumerOptions{Tag: "t"}}).append(nil))
	f.Add(byte(msgResponse), queueResponse{number: 1}.append(nil))
	f.Add(byte(msgDirectReply), []byte{1, 1, 'n', 1, 'r', 1, 'p', 1, 'b', 0})
	f.Add(byte(msgReplyLookup), []byte{1, 1, 'n'})
	f.Add(byte(msgDeliver), []byte{1, 1, 0, 0, 0, 0, 0})
	f.Add(byte(msgDeliver), []byte{1, 1, 0, 0, 0, 0, 0, 5}) // for a getter, with a sequence number
	f.Add(byte(msgGrant), grant{1, 5, 1, true}.append(nil))
	f.Add(byte(msgGrantReply), []byte{1, 1, 0, 1}) // for a getter
	f.Add(byte(msgNotify), []byte{eventActive, 1, 1})
	f.Add(byte(msgReattachResult), appendReattachResult(nil, 1, nil, []uint64{1}))
	f.Add(byte(msgReattach), append((&attachRequest{consumerID: 1, queueID: 7, getter: true}).append(nil),
		1, 2, 3, 1, 1, 1, 2, 2, 1))
	f.Fuzz(func(t *testing.T, kind byte, body []byte) {
		s, c := NewServer(emptyBackend{}, discardSender{}), NewClient("x", discardSender{})
		_ = s.Handle(kind, body)
		_ = c.Handle(kind, body)

		k := newStableLeader()
		leaderServer := NewLeaderServer(k, discardSender{})
		_ = leaderServer.Handle(kind, body)
		l, q := newTestLeaderClient()
		g := q.NewGetter()
		l.Connect(discardSender{})
		_ = l.Handle(1, kind, body)
		g.Release()
		l.QueueDeleted()
		if publishTo(k.Queue, 1); k.Queue.CheckDelete(queue.DeleteConditions{IfEmpty: true}) == nil {
			t.Error("the queue no longer accepts messages")
		}
	})
}

// waitingLeader is a new leader that never gets the claims of all nodes.
type waitingLeader struct{ *stableLeader }

func (waitingLeader) Ready(func()) bool { return false }

func TestOnlyEagerConsumersAttachBeforeAllClaims(t *testing.T) {
	s := NewLeaderServer(waitingLeader{newStableLeader()}, discardSender{})
	defer s.Close()
	for id, eager := range map[uint32]bool{1: false, 2: true} {
		a := attachRequest{consumerID: id, queueID: 7, channelID: id, opt: queue.ConsumerOptions{Tag: "t", Eager: eager}}
		if err := s.Handle(msgAttach, a.append(nil)); err != nil {
			t.Fatal(err)
		}
		if attached := s.consumers[id] != nil; attached != eager {
			t.Errorf("eager is %v, and attached is %v", eager, attached)
		}
	}
}

func TestClientArgumentDoesNotSetSelfCounted(t *testing.T) {
	for _, selfCounted := range []bool{false, true} {
		sent := attachRequest{opt: queue.ConsumerOptions{SelfCounted: selfCounted,
			Arguments: message.Table{{Name: selfCountedArg, Value: !selfCounted}}}}
		if got := newParser(sent.append(nil)).attachRequest(); !reflect.DeepEqual(got, sent) {
			t.Errorf("%+v, want %+v", got.opt, sent.opt)
		}
	}
}

func TestPublishCarriesSequence(t *testing.T) {
	for _, want := range []queue.Sequence{{}, {Producer: 1 << 63, Epoch: 2, Number: 4, Floor: 3}} {
		p := newParser(appendPublish(nil, &queue.Message{TTL: 5}, want, nil)[1:])
		if m, got := p.publish(nil); got != want || m.TTL != 5 || p.err() != nil {
			t.Errorf("got %+v with TTL %d, want %+v: %v", got, m.TTL, want, p.err())
		}
	}
}
