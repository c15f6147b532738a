package amqp

import (
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/queue"
)

// readCycle is the work that a connection collects while it handles the frames of one read from the
// socket. endRead then does this work once for all of these frames.
type readCycle struct {
	touched      []*channel   // have publishes or acks to commit
	waiting      []*channel   // are parked, or have pending replies
	full         *channel     // has a full backlog, so the reader must wait for it
	outputFull   bool         // replies to basic.get fill the output buffer, so the cycle ends early
	batch        *queue.Batch // acks and rejects of all channels; nil until the first
	bytes        int          // payload handled since the last runtime.Gosched
	closePending bool         // the client has sent connection.close after blocked publishes
	flow         atomic.Int32 // active waits for cluster backpressure; also used by other goroutines
}

// yieldBytes is how many bytes a reader handles before it yields to other goroutines. A reader
// whose socket always has data never blocks, and the runtime would preempt it only after 10 ms.
const yieldBytes = 128 << 10

// endRead runs after the last frame of one read. It commits the publishes, then the acks, and parks
// the channels that wait for a reply.
func (c *conn) endRead() error {
	if len(c.cycle.touched) > 0 {
		c.flush()
		if err := c.base.AwaitDisk(); err != nil {
			return err
		}
	}
	c.parkWaiting()
	if c.cycle.bytes >= yieldBytes {
		c.cycle.bytes = 0
		runtime.Gosched()
	}
	return c.base.AwaitOutput()
}

// flush commits the publishes of all channels before their acks. A client that forwards messages
// publishes the copy and then acks the original. After a crash between the two commits, the message
// is duplicated but not lost.
func (c *conn) flush() {
	for _, ch := range c.cycle.touched {
		ch.touched = false
		ch.commitPublishes()
		ch.asm.detach()
	}
	for _, ch := range c.cycle.touched {
		ch.collectSettles()
	}
	c.commitSettles()
	for _, ch := range c.cycle.touched {
		ch.resumeStarved()
	}
	for _, ch := range c.cycle.touched {
		if remote := ch.publisher.WaitForCapacity(); remote != nil { // last, because it may block
			ch.awaitFlow(remote)
		}
	}
	clear(c.cycle.touched)
	c.cycle.touched = c.cycle.touched[:0]
}

// awaitFlow applies the backpressure of another node, or of a replicated queue, to this channel
// only. The wait is a pending reply that sends nothing, so the channel is parked at its next
// publish (see mustBlockPublish), and the remote's callback wakes the reader.
func (ch *channel) awaitFlow(remote queue.Remote) {
	a, flow := ch.reserveReply(&wire.BasicPublish{}, true), &ch.conn.cycle.flow
	a.flow = true
	flow.Add(1)
	remote.OnCapacity(func() {
		flow.Add(-1)
		a.complete(nil, nil)
	})
	ch.sendReplies()
}

// commitSettles commits the acks and rejects that collectSettles has collected.
func (c *conn) commitSettles() {
	if c.cycle.batch != nil && !c.cycle.batch.Empty() {
		c.cycle.batch.Commit(nil) // nil selects the queues' own log
	}
}

// parkWaiting parks the channels that have pending replies. Until the end of the read, such a
// channel may still start more topology changes (see mustWait), so that all of them are committed
// together. Backpressure alone parks no channel here, so the client can still ack and finish the
// message that it is sending.
func (c *conn) parkWaiting() {
	for _, ch := range c.cycle.waiting {
		if slices.ContainsFunc(ch.park.replies, func(a *pendingReply) bool { return !a.flow }) {
			ch.park.parked = true
		}
	}
}
