package quorum_test

import (
	"context"
	"encoding/binary"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
)

// streams is the workload of TestStreams. Every node runs producers and readers that use the broker
// as the stream protocol does, and AMQP publishers and consumers.
type streams struct {
	*simulation
	histories map[uint64]*streamHistory // by queue ID; clients.mu guards the map and its values
}

// producerName is the one named producer of each stream. All nodes publish its messages, as an
// application does that has reconnected while its old connection is still open.
const producerName = "producer"

func (ss *streams) connect(p *process) {
	ss.clients.run(p, ss.publishAMQP, ss.consumeAMQP)
	for _, name := range ss.queues.all {
		for _, application := range []func(*openStream){ss.produce, ss.read} {
			ss.tasks.Go(func() {
				for ss.clients.keepRunning(p, time.Second) {
					if st := ss.open(p, name); st != nil {
						application(st)
					}
				}
			})
		}
	}
}

// openStream is a stream as one node knows it.
type openStream struct {
	*broker.Stream
	*streamHistory
	p *process
}

// open returns nil unless the node knows the stream, and its declaration was acknowledged.
func (ss *streams) open(p *process, name string) *openStream {
	st := &openStream{p: p}
	before, known := p.broker.Views.Queue("/", name)
	for _, ref := range p.broker.Views.QueueRefs(func(string) bool { return true }) {
		if ref.Name() == name {
			st.Stream = ref.Stream()
		}
	}
	if after, _ := p.broker.Views.Queue("/", name); !known || after.ID != before.ID || st.Stream == nil {
		return nil
	}
	if st.streamHistory = ss.history(before.ID); st.streamHistory == nil {
		return nil
	}
	return st
}

// size returns a message size that is usually small, and sometimes exceeds a segment or a chunk.
func (ss *streams) size() int {
	switch n := ss.random(4000); {
	case n == 0:
		return 300 << 10
	case n < 20:
		return 4<<10 + ss.random(20<<10)
	}
	return 4 + ss.random(300)
}

// session is a stream.Leader whose callbacks update the history.
type session struct {
	stream.Leader
	*openStream
	ss    *streams
	ended chan struct{}
	next  int // the next publishing ID of the named producer
}

func (*session) SetActive(uint64, bool) {}
func (c *session) Ended(error)          { close(c.ended) }

// connectTo returns nil if the stream has no leader. The producer resumes at or a little before its
// first unconfirmed message.
func (ss *streams) connectTo(st *openStream) *session {
	c := &session{openStream: st, ss: ss, ended: make(chan struct{})}
	var err error
	if c.Leader, err = st.Connect(st.p.ctx, c); err != nil {
		return nil
	}
	ss.clients.record(func() { c.next = max(0, st.confirmedIDs-ss.random(3)) })
	return c
}

// produce makes random operations without waiting for their results, until the session ends.
func (ss *streams) produce(st *openStream) {
	c := ss.connectTo(st)
	if c == nil {
		return
	}
	defer c.Close()
	for left := ss.random(60); left > 0 && ss.clients.keepRunning(st.p, 1500*time.Millisecond); left-- {
		select {
		case <-c.ended:
			return
		default:
		}
		for range 1 + ss.random(3) {
			switch choice := ss.random(8); {
			case choice < 3:
				c.append(producerName, 1+ss.random(5))
			case choice < 6:
				c.append("", 1+ss.random(4))
			case choice == 6:
				c.storeOffset()
			default:
				c.query(pick(ss.simulation, []stream.Query{{}, {Kind: stream.QuerySequence, Name: producerName},
					{Kind: stream.QueryOffset, Name: pick(ss.simulation, ss.machines).name}}), nil)
			}
		}
	}
}

// append publishes a batch. An unnamed producer always has new messages. The named producer repeats
// those that have an ID already.
func (c *session) append(producer string, count int) (batch []*trackedMessage) {
	cs := &c.ss.clients
	a := &stream.Append{Producer: producer,
		Batch: stream.Batch{Format: stream.FormatEntries, Count: uint32(count), Entries: uint16(count)}}
	cs.record(func() {
		for range count {
			if producer == "" {
				batch = append(batch, cs.composeLocked(c.p, c.id, c.ss.size()))
				continue
			}
			if c.next == len(c.produced) {
				c.produced = append(c.produced, cs.composeLocked(c.p, c.id, c.ss.size()))
			}
			batch, a.IDs = append(batch, c.produced[c.next]), append(a.IDs, uint64(c.next))
			c.next++
		}
	})
	for _, m := range batch {
		a.Batch.Data = append(binary.BigEndian.AppendUint32(a.Batch.Data, uint32(m.size)), m.body()...)
	}
	next := c.next
	c.Append(a, func(err error) {
		if err != nil || c.p.crashed.Load() {
			return
		}
		for _, m := range batch {
			cs.confirm(m, c.p)
		}
		if producer != "" {
			cs.record(func() { c.confirmedIDs = max(c.confirmedIDs, next) })
		}
	})
	return batch
}

// storeOffset raises the offset under the node's name. The answer to a later query confirms it.
func (c *session) storeOffset() {
	var value uint64
	c.ss.clients.record(func() {
		c.storedOffsets[c.p.name]++
		value = c.storedOffsets[c.p.name]
	})
	c.StoreOffset(c.p.name, value)
	c.query(stream.Query{}, func() { c.confirmedOffsets[c.p.name] = max(c.confirmedOffsets[c.p.name], value) })
}

// query checks the answer to q, and then calls answered with clients.mu held, unless that is nil.
func (c *session) query(q stream.Query, answered func()) {
	check := c.ss.expectAnswer(c.openStream, q)
	c.Leader.Query(q, func(a stream.Answer, err error) {
		if err == nil && !c.p.crashed.Load() {
			if check(a); answered != nil {
				c.ss.clients.record(answered)
			}
		}
	})
}

// read follows a stream from a random offset for a while, from the node's replica or from the leader.
func (ss *streams) read(st *openStream) {
	ctx, cancel := context.WithTimeout(st.p.ctx, 2*time.Second+ss.upTo(10*time.Second))
	defer cancel()
	var buf []byte
	for offset := ss.startOffset(st.streamHistory); !ss.clients.stopped.Load(); {
		page, err := st.Next(ctx, offset, &buf)
		if err != nil {
			return
		}
		ss.seePage(st.p, st.streamHistory, offset, page)
		offset = page.End
	}
}

// startOffset returns an offset that is at most the end of the stream, and usually near it.
func (ss *streams) startOffset(h *streamHistory) (offset uint64) {
	back := uint64(ss.random(pick(ss.simulation, []int{1, 20, 20, 500})))
	ss.clients.record(func() { offset = h.end - min(h.end, back) })
	return offset
}

// publishAMQP publishes with confirms, and does not wait for them.
func (ss *streams) publishAMQP(c *connection) {
	if c.Confirm(false) != nil {
		return
	}
	for !c.IsClosed() && ss.clients.keepRunning(c.p, 500*time.Millisecond) {
		ss.clients.publishTo(c, pick(ss.simulation, ss.queues.all), ss.size())
	}
}

// consumeAMQP follows a stream for a while. The consumer must get each offset once, also across
// failovers.
func (ss *streams) consumeAMQP(c *connection) {
	name := pick(ss.simulation, ss.queues.all)
	st := ss.open(c.p, name)
	if st == nil || c.Qos(1+ss.random(30), 0, false) != nil {
		return
	}
	offset := ss.startOffset(st.streamHistory)
	deliveries, err := c.Consume(name, "", false, false, false, false, amqp091.Table{"x-stream-offset": int64(offset)})
	if q, _ := c.p.broker.Views.Queue("/", name); err != nil || q.ID != st.id {
		return
	}
	for end := time.Now().Add(ss.upTo(15 * time.Second)); time.Now().Before(end) && !ss.clients.stopped.Load(); {
		d, ok := next(deliveries, time.Second)
		if !ok {
			if c.IsClosed() {
				return
			}
			pause(100 * time.Millisecond) // the consumer may have been cancelled
			continue
		}
		at, _ := d.Headers["x-stream-offset"].(int64)
		ss.clients.record(func() {
			ss.seeStep(c.p, st.streamHistory, "an AMQP consumer", offset, uint64(at), uint64(at)+1)
			ss.see(c.p, st.streamHistory, uint64(at), d.Body)
		})
		if offset = uint64(at) + 1; d.Ack(false) != nil {
			return
		}
	}
}
