package crash

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// Transactions publish groups of messages to both txSourceQueue and txCopyQueue, and move single
// messages from txSourceQueue to txTargetQueue.
const (
	txSourceQueue = "crash.tx.entry"
	txCopyQueue   = "crash.tx.twin"
	txTargetQueue = "crash.tx.exit"
)

// transactions is what the clients know about the transactions of one round. mu guards the fields
// while the clients run.
type transactions struct {
	mu     sync.Mutex
	next   int
	groups []*txGroup
	moved  map[int]bool // IDs whose move was attempted; true once commit-ok has arrived
}

// txGroup is one transaction that publishes the IDs first to last to two queues.
type txGroup struct {
	first, last int
	outcome     outcome
}

type outcome int

const (
	unknown    outcome = iota // no reply arrived, so either all messages exist or none
	committed                 // all messages must exist
	rolledBack                // no message may exist
)

func newTransactions() *transactions { return &transactions{moved: map[int]bool{}} }

// publish runs transactions that each publish one group. It rolls some of them back.
func (x *transactions) publish(channel *amqp.Channel, random *rand.Rand) error {
	if err := channel.Tx(); err != nil {
		return err
	}
	for {
		g := x.newGroup(1 + random.IntN(5))
		for id := g.first; id <= g.last; id++ {
			for _, queue := range []string{txSourceQueue, txCopyQueue} {
				if err := channel.Publish("", queue, false, false, txMessage(id, random)); err != nil {
					return err
				}
			}
		}
		if random.IntN(8) == 0 {
			x.setOutcome(g, rolledBack)
			if err := channel.TxRollback(); err != nil {
				return err
			}
			continue
		}
		if err := channel.TxCommit(); err != nil {
			return err
		}
		x.setOutcome(g, committed)
	}
}

// move runs transactions that get a message from one queue and publish it to another. It rolls some
// of them back and requeues the message.
func (x *transactions) move(channel *amqp.Channel, random *rand.Rand) error {
	if err := channel.Tx(); err != nil {
		return err
	}
	for {
		d, ok, err := channel.Get(txSourceQueue, false)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		if random.IntN(8) == 0 {
			err = x.rollBackMove(channel, d)
		} else {
			err = x.moveOne(channel, d)
		}
		if err != nil {
			return err
		}
	}
}

func (x *transactions) moveOne(channel *amqp.Channel, d amqp.Delivery) error {
	id := txID(d.Body)
	x.recordMove(id, false)
	if err := channel.Publish("", txTargetQueue, false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: d.Body}); err != nil {
		return err
	}
	if err := d.Ack(false); err != nil {
		return err
	}
	if err := channel.TxCommit(); err != nil {
		return err
	}
	x.recordMove(id, true)
	return nil
}

// rollBackMove starts a move, rolls it back, and requeues the message in a separate transaction.
func (x *transactions) rollBackMove(channel *amqp.Channel, d amqp.Delivery) error {
	if err := channel.Publish("", txTargetQueue, false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: d.Body}); err != nil {
		return err
	}
	if err := d.Ack(false); err != nil {
		return err
	}
	if err := channel.TxRollback(); err != nil {
		return err
	}
	if err := d.Reject(true); err != nil {
		return err
	}
	return channel.TxCommit()
}

func (x *transactions) newGroup(size int) *txGroup {
	x.mu.Lock()
	defer x.mu.Unlock()
	g := &txGroup{first: x.next + 1, last: x.next + size}
	x.next += size
	x.groups = append(x.groups, g)
	return g
}

func (x *transactions) setOutcome(g *txGroup, o outcome) {
	x.mu.Lock()
	defer x.mu.Unlock()
	g.outcome = o
}

func (x *transactions) recordMove(id int, done bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.moved[id] = done
}

// check drains the queues after the restart and reports transactions that were partly applied.
func (x *transactions) check(t *testing.T, url string, tr *tracker) {
	t.Helper()
	channel := client.Open(t, url)
	in, copies, out := drainIDs(channel, txSourceQueue, tr), drainIDs(channel, txCopyQueue, tr),
		drainIDs(channel, txTargetQueue, tr)
	for id := range in {
		if out[id] {
			tr.report("transaction: message %d is in both %s and %s", id, txSourceQueue, txTargetQueue)
		}
	}
	for id, done := range x.moved {
		if done && (in[id] || !out[id]) {
			tr.report("transaction: message %d was moved, and is in %s %v, in %s %v", id, txSourceQueue, in[id], txTargetQueue, out[id])
		}
	}
	for id := range out {
		if _, tried := x.moved[id]; !tried {
			tr.report("transaction: message %d was never moved and is in %s", id, txTargetQueue)
		}
		in[id] = true
	}
	for _, g := range x.groups {
		x.checkGroup(g, in, copies, tr)
	}
	channel.Close()
}

func (x *transactions) checkGroup(g *txGroup, moved, copies map[int]bool, tr *tracker) {
	size, inSource, inCopy := g.last-g.first+1, 0, 0
	for id := g.first; id <= g.last; id++ {
		if moved[id] {
			inSource++
		}
		if copies[id] {
			inCopy++
		}
	}
	whole, none := inSource == size && inCopy == size, inSource == 0 && inCopy == 0
	if (g.outcome == committed && !whole) || (g.outcome == rolledBack && !none) || (!whole && !none) {
		tr.report("transaction of %d messages to 2 queues from id %d, outcome %d: %d and %d are present", size, g.first, g.outcome, inSource, inCopy)
	}
}

// drainIDs empties a queue and returns the IDs of its messages.
func drainIDs(channel *client.Channel, queue string, tr *tracker) map[int]bool {
	ids := map[int]bool{}
	for _, d := range channel.Drain(queue) {
		id := txID(d.Body)
		if ids[id] {
			tr.report("transaction: message %d is in %s twice", id, queue)
		}
		ids[id] = true
	}
	return ids
}

func txMessage(id int, random *rand.Rand) amqp.Publishing {
	b := binary.BigEndian.AppendUint64(nil, uint64(id))
	return amqp.Publishing{DeliveryMode: amqp.Persistent, Body: append(b, make([]byte, random.IntN(500))...)}
}

func txID(body []byte) int {
	if len(body) < 8 {
		return 0 // not a valid ID
	}
	return int(binary.BigEndian.Uint64(body))
}
