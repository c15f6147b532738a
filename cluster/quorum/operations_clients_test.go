package quorum_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/meta"
)

// The queues of the simulation. Each one but deadLetters sends its rejected messages to deadLetters.
const (
	quorumQueue   = "quorum"
	smallQueue    = "small" // a quorum queue that begins with one replica
	mirroredQueue = "mirrored"
	classicQueue  = "classic"
	deadLetters   = "dead"
)

func workQueues() []string { return []string{quorumQueue, smallQueue, mirroredQueue, classicQueue} }
func allQueues() []string  { return append(workQueues(), deadLetters) }

// clients runs the applications on all nodes, and records which messages were confirmed and
// consumed.
type clients struct {
	sim     *simulation
	stopped atomic.Bool // the workload has ended

	mu         sync.Mutex        // guards the fields below
	messages   []*trackedMessage // by number
	declared   map[uint64]string // names by queue ID; only declarations that were acknowledged
	deleted    map[uint64]bool   // an operation has asked to delete the queue
	restoredAt map[uint64]int    // by queue ID: the number of messages published when it was restored
	rewound    []uint64          // the IDs of the queues whose only copy was discarded or restored
}

// trackedMessage is a published message as the clients saw it.
type trackedMessage struct {
	number    int
	queue     uint64 // ID, as the publisher's node knew it
	size      int
	confirmed bool
	rejected  bool // a consumer has sent it to deadLetters
	consumed  bool // a consumer has received it and has not rejected it
	events    []string
}

func (m *trackedMessage) note(what string, p *process) {
	m.events = append(m.events, time.Now().Format("04:05.000 ")+what+" on "+p.name)
}

func (m *trackedMessage) body() []byte {
	b := bytes.Repeat([]byte{byte(m.number)}, m.size)
	binary.LittleEndian.PutUint32(b, uint32(m.number))
	return b
}

// connection is an AMQP connection with one channel.
type connection struct {
	*amqp091.Channel
	p      *process
	socket *clientConn
	amqp   *amqp091.Connection
}

// dial returns nil if the node does not accept the client. The connection is closed after lifetime,
// which ends every call that waits.
func dial(p *process, lifetime time.Duration) *connection {
	socket, err := dialClient(p)
	if err != nil {
		return nil
	}
	time.AfterFunc(lifetime, func() { _ = socket.Close() })
	c := &connection{p: p, socket: socket}
	c.amqp, err = amqp091.Open(socket,
		amqp091.Config{SASL: []amqp091.Authentication{&amqp091.PlainAuth{Username: "guest", Password: "guest"}},
			Vhost: "/", Locale: "en_US"})
	if err == nil {
		c.Channel, err = c.amqp.Channel()
	}
	if err != nil {
		c.close()
		return nil
	}
	return c
}

func (c *connection) close() { _ = c.socket.Close() }

// connect runs the applications of a node until it stops or the workload ends. They reconnect after
// every error.
func (cs *clients) connect(p *process) { cs.run(p, cs.publish, cs.mixed) }

// run runs AMQP applications for connect.
func (cs *clients) run(p *process, applications ...func(*connection)) {
	for _, application := range applications {
		cs.sim.tasks.Go(func() {
			for cs.keepRunning(p, time.Second) {
				if p.drained.Load() {
					continue
				}
				if c := dial(p, 45*time.Second); c != nil {
					application(c)
					c.close()
				}
			}
		})
	}
}

// keepRunning waits for a random time up to limit, and reports whether the applications of a node
// should continue.
func (cs *clients) keepRunning(p *process, limit time.Duration) bool {
	pause(cs.sim.upTo(limit))
	return p.ctx.Err() == nil && !cs.stopped.Load()
}

// compose registers a message for a queue. It returns nil if the node does not know the queue: such
// a message would be unroutable.
func (cs *clients) compose(p *process, queue string, size int) *trackedMessage {
	q, known := p.broker.Views.Queue("/", queue)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !known || cs.declared[q.ID] == "" {
		return nil
	}
	return cs.composeLocked(p, q.ID, size)
}

func (cs *clients) composeLocked(p *process, queue uint64, size int) *trackedMessage {
	m := &trackedMessage{number: len(cs.messages), queue: queue, size: size}
	m.note("published", p)
	cs.messages = append(cs.messages, m)
	return m
}

// size returns a message size that is usually small, sometimes larger than a segment, and rarely
// larger than a Raft message or a snapshot chunk.
func (cs *clients) size() int {
	switch n := cs.sim.random(1000); {
	case n == 0:
		return 1100 << 10
	case n < 10:
		return 70<<10 + cs.sim.random(100<<10)
	}
	return 4 + cs.sim.random(600)
}

func (c *connection) send(queue string, m *trackedMessage) (*amqp091.DeferredConfirmation, error) {
	return c.PublishWithDeferredConfirmWithContext(context.Background(), "", queue, false,
		false, amqp091.Publishing{DeliveryMode: amqp091.Persistent, Body: m.body()})
}

func (cs *clients) confirm(m *trackedMessage, p *process) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	m.confirmed = true
	m.note("confirmed", p)
}

// publish publishes with confirms, and does not wait for them.
func (cs *clients) publish(c *connection) {
	if c.Confirm(false) != nil {
		return
	}
	for !c.IsClosed() && cs.keepRunning(c.p, 1200*time.Millisecond) {
		cs.publishTo(c, pick(cs.sim, workQueues()), cs.size())
	}
}

// publishTo publishes one message on a channel in confirm mode. It returns nil if it could not.
func (cs *clients) publishTo(c *connection, queue string, size int) *amqp091.DeferredConfirmation {
	m := cs.compose(c.p, queue, size)
	if m == nil {
		return nil
	}
	confirmation, err := c.send(queue, m)
	if err != nil {
		return nil
	}
	cs.sim.tasks.Go(func() { // ends with the connection at the latest
		if confirmation.Wait() {
			cs.confirm(m, c.p)
		}
	})
	return confirmation
}

// mixed alternates between transactions and consumers, each on a new channel.
func (cs *clients) mixed(c *connection) {
	for err := error(nil); err == nil && cs.keepRunning(c.p, 4*time.Second); c.Channel, err = c.amqp.Channel() {
		if cs.sim.random(3) == 0 {
			cs.transact(c)
		} else {
			cs.consume(c, pick(cs.sim, allQueues()), 1+cs.sim.random(5))
		}
		_ = c.Close() // the next channel reports a broken connection
	}
}

// transact commits messages for two queues in one transaction.
func (cs *clients) transact(c *connection) {
	if c.Tx() != nil {
		return
	}
	var sent []*trackedMessage
	for range 2 {
		queue := pick(cs.sim, workQueues())
		if m := cs.compose(c.p, queue, cs.size()); m != nil {
			if _, err := c.send(queue, m); err != nil {
				return
			}
			sent = append(sent, m)
		}
	}
	if c.TxCommit() == nil {
		for _, m := range sent {
			cs.confirm(m, c.p)
		}
	}
}

// consume acknowledges, requeues or rejects some messages. The other prefetched messages are
// requeued when the channel closes.
func (cs *clients) consume(c *connection, queue string, count int) {
	if c.Qos(3, 0, false) != nil {
		return
	}
	deliveries, err := c.Consume(queue, "", false, false, false, false, nil)
	for ; err == nil && count > 0; count-- {
		d, ok := next(deliveries, 500*time.Millisecond)
		switch choice := cs.sim.random(8); {
		case !ok:
			return
		case choice == 0:
			err = d.Reject(true)
		case choice < 3 && queue != deadLetters:
			cs.receive(c.p, d.Body, true)
			err = d.Reject(false)
		default:
			cs.receive(c.p, d.Body, false)
			err = d.Ack(false)
		}
	}
}

func next(deliveries <-chan amqp091.Delivery, timeout time.Duration) (d amqp091.Delivery, ok bool) {
	select {
	case d, ok = <-deliveries:
	case <-time.After(timeout):
	}
	return d, ok
}

// receive records a delivery. A rejected message is still owed: it has to come out of deadLetters.
func (cs *clients) receive(p *process, body []byte, rejected bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(body) < 4 || int(binary.LittleEndian.Uint32(body)) >= len(cs.messages) {
		cs.sim.violation("%s delivers a message that was never published", p.name)
		return
	}
	m := cs.messages[binary.LittleEndian.Uint32(body)]
	if !bytes.Equal(body, m.body()) {
		cs.sim.violation("%s delivers message %d with another body", p.name, m.number)
	}
	m.rejected, m.consumed = m.rejected || rejected, m.consumed || !rejected
	m.note(fmt.Sprint("delivered, rejected=", rejected), p)
}

// record runs change, which updates the maps of queues, with cs.mu held.
func (cs *clients) record(change func()) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	change()
}

// queues returns the definitions that a node has of the queues that were ever declared.
func (cs *clients) queues(p *process) (all []meta.Queue) {
	cs.mu.Lock()
	names := slices.Compact(slices.Sorted(maps.Values(cs.declared)))
	cs.mu.Unlock()
	for _, name := range names {
		if q, known := p.broker.Views.Queue("/", name); known {
			all = append(all, q.Queue)
		}
	}
	return all
}

// owed describes the confirmed messages that no consumer has taken and that no operation has
// deleted. exists lists the IDs of the queues.
func (cs *clients) owed(exists []uint64) (owed []string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	discarded := func(queue uint64, m *trackedMessage) bool {
		return cs.deleted[queue] && !slices.Contains(exists, queue) || m.number < cs.restoredAt[queue]
	}
	for _, m := range cs.messages {
		excused := discarded(m.queue, m)
		for id, name := range cs.declared {
			excused = excused || m.rejected && name == deadLetters && discarded(id, m)
		}
		if m.confirmed && !m.consumed && !excused {
			owed = append(owed, fmt.Sprintf("message %d of queue %s (%d): %q", m.number,
				cs.declared[m.queue], m.queue, m.events))
		}
	}
	return owed
}

func (cs *clients) summary() string {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	confirmed, rejected := 0, 0
	for _, m := range cs.messages {
		if m.confirmed {
			confirmed++
		}
		if m.rejected {
			rejected++
		}
	}
	return fmt.Sprintf("%d published, %d confirmed, %d dead-lettered", len(cs.messages), confirmed, rejected)
}
