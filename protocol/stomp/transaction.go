package stomp

import (
	"bytes"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
	"github.com/leveretmq/leveret/queue"
)

const (
	// maxTransactions limits the open transactions of a connection.
	maxTransactions = 1000
	// maxTransactionBytes limits what they hold together, also on a node without a memory limit.
	maxTransactionBytes = 1 << 30
	// frameOverhead is what a frame in a transaction counts in addition to its size.
	frameOverhead = 128
)

// transactions holds the open transactions of a connection. As in RabbitMQ, their messages are routed at COMMIT.
type transactions struct {
	byID      map[string]*transaction
	bytes     int                              // counted in MemoryBudgets.Transactions
	publisher atomic.Pointer[broker.Publisher] // in transaction mode; nil until the first COMMIT
	sends     atomic.Int64                     // totals for the management API
	acks      atomic.Int64
}

type transaction struct {
	sends      []txSend
	acks       []ack
	bytes      int
	incomplete bool // one of its frames was refused, so it must not commit the rest
}

// txSend is a copy of a SEND frame.
type txSend struct {
	head, body []byte // head is the route and the properties
	receipt    []byte // nil if the client wants none
	needsQueue bool
}

// transact handles BEGIN, COMMIT and ABORT.
func (c *conn) transact(f *wire.Frame) error {
	id, ok := f.Get(wire.Transaction)
	if !ok {
		return refuse("Missing transaction", "%s must include a 'transaction' header\n", quote(f.Command))
	}
	if string(f.Command) == "BEGIN" {
		return c.begin(string(id))
	}
	t, err := c.findTransaction(id)
	if err != nil {
		return err
	}
	if string(f.Command) == "COMMIT" {
		return c.commit(string(id), t)
	}
	c.abort(string(id))
	return nil
}

func (c *conn) findTransaction(id []byte) (*transaction, error) {
	if t := c.tx.byID[string(id)]; t != nil {
		return t, nil
	}
	return nil, refuse("Bad transaction", "Invalid transaction identifier: %s\n", quote(id))
}

// begin opens a transaction. Like RabbitMQ, it discards an open one with the same ID.
func (c *conn) begin(id string) error {
	if c.abort(id); len(id) > maxNameBytes {
		return errLongValue("transaction")
	}
	if len(c.tx.byID) >= maxTransactions {
		return refuse("Too many transactions", "A connection has at most %d open transactions\n", maxTransactions)
	}
	if c.tx.byID == nil {
		c.tx.byID = map[string]*transaction{}
	}
	c.tx.byID[id] = &transaction{}
	return nil
}

// abort forgets a transaction, if it is open.
func (c *conn) abort(id string) {
	if t := c.tx.byID[id]; t != nil {
		delete(c.tx.byID, id)
		c.tx.bytes -= t.bytes
		c.srv.opt.Broker.Budgets.Transactions.Add(-t.bytes)
		c.tx.sends.Add(-int64(len(t.sends)))
		c.tx.acks.Add(-int64(len(t.acks)))
	}
}

func (c *conn) abortAll() {
	for id := range c.tx.byID {
		c.abort(id)
	}
	if p := c.tx.publisher.Load(); p != nil {
		p.Close()
	}
}

// charge accounts for a further frame of size bytes in t. Its error closes the connection, because a COMMIT without
// that frame would not be atomic.
func (c *conn) charge(t *transaction, size int) error {
	budgets := c.srv.opt.Broker.Budgets
	if err := budgets.CheckTransaction(c.tx.bytes); err != nil {
		return err
	}
	if size += frameOverhead; c.tx.bytes > maxTransactionBytes-size {
		return message.Errorf(message.PreconditionFailed,
			"the transactions of this connection have more than %d bytes; commit after fewer messages",
			maxTransactionBytes)
	}
	t.bytes += size
	c.tx.bytes += size
	budgets.Transactions.Add(size)
	return nil
}

func (c *conn) sendInTransaction(id []byte, d *destination, f *wire.Frame) error {
	t, err := c.findTransaction(id)
	if err != nil {
		return err
	}
	head, err := appendProperties(appendRoute(make([]byte, 0, len(f.Raw)-len(f.Body)+64), d), f)
	if err != nil {
		return err
	}
	receipt, wanted := f.Get(wire.Receipt)
	if err := c.charge(t, cap(head)+len(f.Body)+len(receipt)); err != nil {
		return err
	}
	m := txSend{head: head, body: bytes.Clone(f.Body), needsQueue: d.needsQueue()}
	if wanted {
		m.receipt = append([]byte{}, receipt...)
	}
	t.sends = append(t.sends, m)
	c.tx.sends.Add(1)
	return nil
}

func (c *conn) ackInTransaction(id []byte, a ack) error {
	t, err := c.findTransaction(id)
	if err == nil {
		err = c.charge(t, 0)
	}
	if err == nil {
		t.acks = append(t.acks, a)
		c.tx.acks.Add(1)
	}
	return err
}

// commit commits a transaction as one batch, and waits until that is durable. Every error closes the connection, which
// requeues the messages that the transaction has acknowledged.
func (c *conn) commit(id string, t *transaction) error {
	if t.incomplete {
		c.abort(id)
		e := refuse("Transaction aborted", "Transaction %s was not committed, because one of its frames had an error\n",
			quote(id))
		e.fatal = !c.base.IsAbandoned() // the later SENDs of a client that has left still count
		return e
	}
	c.flush()
	if err := c.awaitCapacity(); err != nil {
		return err
	}
	p := c.tx.publisher.Load()
	if p == nil {
		p = c.session.NewProtocolPublisher(broker.ProtocolSTOMP, 1, c)
		p.SelectTx()
		p.RequireQueues()
		c.tx.publisher.Store(p)
	}
	p.SetReplyTo(c.replyTo)
	c.abort(id) // the publisher counts the messages from here on
	for _, m := range t.sends {
		route := routeOf(m.head)
		if c.deferred != nil {
			if err := c.authorizePublish(p, route.Exchange, route.RoutingKey); err != nil {
				return err
			}
		}
		if err := c.awaitRoutes(p, route.Exchange, route.RoutingKey); err != nil {
			return err
		}
		if err := publishEncoded(p, m.head, m.body, message.NewBody(m.body), m.needsQueue); err != nil {
			return err
		}
	}
	if err := c.reserve(p.ReserveCommit); err != nil {
		return err
	}
	settlements, err := c.settleAll(t.acks)
	if err != nil {
		return err
	}
	settle := func(b *queue.Batch) {
		for i := range settlements {
			settlements[i].addTo(b)
		}
	}
	if err := c.await(func(done func(error)) { p.Commit(settle, done) }); err != nil {
		return err
	}
	c.out.LockState()
	c.subs.forgetSettledLocked()
	c.out.UnlockBuffered()
	for _, m := range t.sends {
		if m.receipt != nil {
			c.queueReceipt(m.receipt, 0)
		}
	}
	return nil
}

// settleAll removes the deliveries that acks cover from their subscriptions.
func (c *conn) settleAll(acks []ack) (all []settlement, err error) {
	c.out.LockState()
	defer c.out.UnlockBuffered()
	for i := 0; i < len(acks) && err == nil; i++ {
		err = acks[i].settleLocked(func(s settlement) {
			if len(all) == 0 || !all[len(all)-1].extend(s) {
				all = append(all, s)
			}
		})
	}
	return all, err
}
