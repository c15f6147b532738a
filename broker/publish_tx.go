package broker

import (
	"bytes"
	"slices"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// transaction holds a channel's publishes until tx.commit.
type transaction struct {
	messages       []txMessage
	names          []string // target queue names of all messages, concatenated
	bytes          int64    // total size of the messages
	memory         int      // bytes charged to MemoryBudgets.Transactions
	mayBeMisrouted bool     // a message was published while this node may have lacked its bindings
	refused        bool     // a fault rule has refused a message, or a required queue is missing
	lastAborted    uint64   // committer.voided before the first message was routed
}

// maxTransactionBytes limits how much a transaction may publish. Its commit is one append to the
// log, and a segment cannot hold more.
const maxTransactionBytes int64 = 2 << 30

// A transaction travels to another node, or to the replicas of a queue, in one frame of at most 1
// GiB.
const (
	// maxRemoteTransactionBytes limits how much a transaction may publish to such queues.
	maxRemoteTransactionBytes int64 = 1000 << 20
	// remoteMessageOverhead and remoteTargetOverhead bound what a message and each of its queues
	// add to the frame.
	remoteMessageOverhead, remoteTargetOverhead = 64, 10
)

const (
	// txOverhead is the measured memory, in bytes, that a message needs beyond its content, from
	// the publish to the end of the commit.
	txOverhead = 850
	// Even if the transaction budget is exhausted, a transaction may use 1/smallTxDivisor of it. A
	// large transaction therefore does not block small ones.
	smallTxDivisor = 64
	// maxRetainedTxMessages limits the slice capacity that a channel keeps between transactions.
	maxRetainedTxMessages = 1024
)

// txMessage is a copy of an uncommitted message. Its target queues are transaction.names[from:to].
//
// RabbitMQ routes a message to queue names when it is published, and looks up these names at the
// commit. Only a message that reaches a stateful exchange is routed at the commit, because the
// exchange's state must be written in the same batch.
type txMessage struct {
	queue.Message
	x        *exchangeRef
	pub      message.Publish
	from, to int
	isReply  bool // a direct reply, which was sent when it was published

	routeAtCommit bool
	headers       []byte   // set if routeAtCommit is true
	cc            []string // the CC and BCC keys, if routeAtCommit is true
}

// SelectTx handles tx.select.
func (p *Publisher) SelectTx() {
	if p.tx == nil {
		p.tx, p.checksRoutes = &transaction{}, p.s.b.opt.MetadataLog != nil
	}
}

// growTx is grow for the publisher's transaction, with the limit Rules.TxMessages.
func (p *Publisher) growTx(size int) error {
	if limit := p.s.b.opt.Rules.TxMessages; limit > 0 && len(p.tx.messages) >= limit {
		return message.Errorf(message.PreconditionFailed,
			"transaction has more than %d messages (channel_tx_message_max); commit after fewer messages", limit)
	}
	return p.tx.grow(size, &p.s.b.Budgets.Transactions)
}

// grow accounts for a message of size bytes. It returns an error if the transaction exceeds a
// limit.
func (t *transaction) grow(size int, budget *Budget) error {
	if t.bytes += int64(size); t.bytes > maxTransactionBytes {
		return message.Errorf(message.PreconditionFailed,
			"transaction has more than %d bytes; commit after fewer messages", maxTransactionBytes)
	}
	if err := checkTransaction(budget, t.memory); err != nil {
		return err
	}
	t.memory += size + txOverhead
	budget.Add(size + txOverhead)
	return nil
}

// CheckTransaction returns an error if a client that has used bytes of the budget for transactions may not add to them.
// It serves protocols that hold the messages of a transaction themselves.
func (m *MemoryBudgets) CheckTransaction(used int) error {
	return checkTransaction(&m.Transactions, used)
}

func checkTransaction(budget *Budget, used int) error {
	if limit := budget.Limit(); budget.Exhausted() && int64(used) > limit/smallTxDivisor {
		return message.Errorf(message.PreconditionFailed,
			"open transactions use more than %d bytes of memory; commit after fewer messages", limit)
	}
	return nil
}

// addToTx routes m and keeps a copy of it until the commit. As in RabbitMQ, a direct reply is sent
// immediately.
func (p *Publisher) addToTx(m queue.Message, pub message.Publish, headers []byte, cc []string) {
	t := p.tx
	if len(t.messages) == 0 {
		t.lastAborted = p.s.b.commits.lastAborted.Load()
	}
	reply := p.x.def.Name == "" && p.s.b.replies.deliver(pub.RoutingKey, m.Content)
	m.Route, m.Props, m.Native = bytes.Clone(m.Route), bytes.Clone(m.Props), bytes.Clone(m.Native)
	if m.Shared == nil {
		m.Shared = message.NewBody(bytes.Clone(m.Body))
		m.Body = m.Shared.Bytes()
	}
	pub.Route = m.Route
	pub.Exchange, pub.RoutingKey = message.SplitRoute(m.Route)
	x := txMessage{Message: m, x: p.x, pub: pub, from: len(t.names), isReply: reply}
	input := routingInput{exchange.Message{Key: pub.RoutingKey, Headers: headers, Props: m.Props}, cc, pub.Mandatory}
	if x.routeAtCommit = !p.resolve(input, &m); x.routeAtCommit {
		x.headers, x.cc = bytes.Clone(headers), cc
	}
	x.to = len(t.names)
	t.messages = append(t.messages, x)
	p.uncommitted.Add(1)
	if !x.routeAtCommit && p.s.vhost.tracing.Load() {
		p.tracePublish(m.Content, pub.RoutingKey, cc, p.queuesNamed(t.names[x.from:]))
	}
}

// resolve appends the names of m's target queues to the transaction. If m reaches a stateful
// exchange, it appends nothing and returns false.
func (p *Publisher) resolve(m routingInput, msg *queue.Message) bool {
	t, rt := p.tx, &p.router
	if p.x.def.Name == "" { // the key is a queue name, and the queue may be declared before the commit
		t.names = append(append(t.names, string(m.Key)), m.extraKeys...)
		return true
	}
	rt.reset(&p.s.b.topology)
	rt.skipStateful = true
	p.s.b.mu.RLock()
	rt.route(p.x, m, msg)
	p.s.b.mu.RUnlock()
	rt.skipStateful = false
	if slices.ContainsFunc(rt.visited, (*exchangeRef).isStateful) {
		return false
	}
	for _, q := range rt.queues {
		t.names = append(t.names, q.Options().Name)
	}
	return true
}

// Commit handles tx.commit. The publishes and the acknowledgements that settle adds form one batch,
// which is atomic across a crash. reply is called once the batch is durable. It receives RabbitMQ's
// 406 if a full queue refused a message. The other publishes are then still committed, but the
// acknowledgements are discarded, unless Rules.TxAcknowledgesOnRefusal is set. Commit calls settle
// before it returns, or never. After an error, the caller must release the consumers.
//
// If one of the queues is on another node, the acknowledgements are committed only after the
// publishes are durable on all nodes. A crash may therefore undo acknowledgements, but loses no
// message.
func (p *Publisher) Commit(settle func(*queue.Batch), reply func(error)) {
	if err := p.checkCommit(); err != nil {
		p.Rollback()
		reply(err)
		return
	}
	for i := range p.tx.messages {
		m := &p.tx.messages[i]
		m.Tag = uint32(i + 1)
		if p.x != m.x {
			p.flushCounts()
			p.x = m.x
		}
		if m.routeAtCommit && !m.x.deleted.Load() {
			_ = p.routeAndAdd(&m.Message, &m.pub, m.headers, m.cc) // fails only for the default exchange
		} else {
			p.publishTxMessage(m)
		}
	}
	// Before deferredAcks, which then holds the acknowledgements back.
	inDoubt := p.s.b.commits.deletions.inDoubt(p.batch.Targets(), p.tx.lastAborted)
	acks, requeues := p.deferredAcks(settle), !p.s.b.opt.Rules.TxAcknowledgesOnRefusal
	switch {
	case acks != nil:
	case !requeues:
		settle(p.batch)
	case !p.tx.refused:
		p.batch.SettleIfAccepted(settle)
	}
	pos := p.commit()
	p.x = nil // make the next publish check its exchange again
	b, partial, write := p.s.b, p.tx.refused || len(p.takeRefused()) > 0, p.batch.PendingWrite()
	publishes, lastAborted := len(p.tx.messages) > 0, p.tx.lastAborted
	p.Rollback()
	respond := func(err error) {
		if err == nil && partial {
			err = message.Errorf(message.PreconditionFailed, "partial tx completion")
		}
		reply(err)
	}
	afterWrite(write, func(refused, lost bool) {
		partial = partial || refused || lost
		b.commits.awaitAll(pos, func(err error) {
			// awaitAll misses a rollback that finished before the call.
			if inDoubt || publishes && b.commits.lastAborted.Load() != lastAborted {
				partial, lost = true, true
			}
			// After an error the channel is closed, and its unacknowledged messages are requeued.
			if acks == nil || lost || err != nil || partial && requeues {
				respond(err)
				return
			}
			pos := acks.Commit(b.log())
			afterWrite(acks.PendingWrite(), func(_, lost bool) {
				partial = partial || lost
				b.commits.await(pos, respond)
			})
		})
	})
}

// checkCommit returns the reason for refusing the whole transaction, or nil.
func (p *Publisher) checkCommit() error {
	switch {
	case p.exceedsRemote(maxRemoteTransactionBytes):
		return message.Errorf(message.PreconditionFailed,
			"transaction has more than %d bytes for replicated queues or queues on other nodes; "+
				"commit after fewer messages", maxRemoteTransactionBytes)
	case p.tx.mayBeMisrouted || p.s.b.Nodes.MayMissDefinitions() &&
		slices.ContainsFunc(p.tx.messages, p.mayBeUnroutable) && !p.s.awaitDefinitions(),
		len(p.tx.messages) > 0 && isRoutingPaused(p.s.b.opt.MetadataLog):
		return message.Errorf(message.PreconditionFailed,
			"transaction rolled back: this node cannot route one of its messages without "+
				"a majority of the cluster; repeat it through another node")
	case len(p.tx.messages) > 0 && p.s.b.commits.lastAborted.Load() != p.tx.lastAborted:
		return message.Errorf(message.PreconditionFailed,
			"transaction rolled back: its messages may have been routed by a definition "+
				"change that the cluster did not commit; repeat it")
	case p.requiresQueue:
		for _, m := range p.tx.messages {
			if m.pub.Mandatory && p.mayBeUnroutable(m) {
				return p.s.errNoQueue(string(m.pub.RoutingKey))
			}
		}
	}
	return nil
}

// mayBeUnroutable reports whether m has no queue now. The queues of a message that is routed at the
// commit are not known yet.
func (p *Publisher) mayBeUnroutable(m txMessage) bool {
	return !m.isReply && len(p.queuesNamed(p.tx.names[m.from:m.to])) == 0
}

// exceedsRemote reports whether the transaction has more than limit bytes for queues that are
// replicated or on other nodes. A message that is routed only at the commit counts as such.
func (p *Publisher) exceedsRemote(limit int64) bool {
	t := p.tx
	overhead := int64(len(t.messages)*remoteMessageOverhead + len(t.names)*remoteTargetOverhead)
	if p.s.b.opt.Cluster == nil || t.bytes+overhead <= limit {
		return false
	}
	var size int64
	for i := range t.messages {
		if m := &t.messages[i]; m.routeAtCommit || slices.ContainsFunc(p.queuesNamed(t.names[m.from:m.to]), isRemote) {
			size += int64(m.Size() + remoteMessageOverhead +
				(m.to-m.from)*remoteTargetOverhead)
		}
	}
	return size > limit
}

// deferredAcks returns the transaction's acknowledgements as a separate batch if they must wait for
// its publishes: a queue is on another node, a rollback may still undo the routes, or the original
// of a duplicate may still be refused. Otherwise it returns nil.
func (p *Publisher) deferredAcks(settle func(*queue.Batch)) *queue.Batch {
	undecided := p.router.awaitsOriginal()
	if p.s.b.opt.Cluster == nil && !undecided {
		return nil
	}
	acks := queue.NewBatch()
	settle(acks)
	if acks.Empty() || !undecided && !acks.HasRemoteQueues() && !p.batch.HasRemoteQueues() && !p.routesUndecided() {
		return nil
	}
	return acks
}

// routesUndecided reports whether the transaction's publishes depend on a metadata change that is
// not committed.
func (p *Publisher) routesUndecided() bool {
	c := p.s.b.commits
	return len(p.tx.messages) > 0 && c.mayBeAborted(c.dependencyTicketSince(p.tx.lastAborted, p.batch.Targets()))
}

// afterWrite calls then once the other nodes have responded to write, or immediately if write is
// nil. refused is true if a full queue did not accept a message, and lost is true if a node was
// unreachable.
func afterWrite(write *queue.PendingWrite, then func(refused, lost bool)) {
	if write == nil {
		then(false, false)
		return
	}
	write.OnDone(func() {
		refused, lost, _ := write.Result()
		then(len(refused) > 0, lost)
	})
}

// publishTxMessage adds a message to the batch for those of its queues that still exist.
func (p *Publisher) publishTxMessage(m *txMessage) {
	targets := p.queuesNamed(p.tx.names[m.from:m.to])
	p.count(len(m.Body), len(targets), len(targets) > 0, m.pub.Mandatory)
	if len(targets) > 0 {
		p.batch.Publish(m.Message, targets)
		return
	}
	if !m.isReply {
		p.noteUnroutable(&m.Message, &m.pub, m.headers)
	}
	if m.pub.Mandatory {
		p.tx.refused = p.tx.refused || p.requiresQueue && !m.isReply // the queue was deleted after checkCommit
		p.returner.Return(message.NoRoute, "NO_ROUTE", m.Content)
	}
	m.Shared.Release()
}

// queuesNamed returns the queues that currently have these names, without duplicates. The slice is
// valid until the next call.
func (p *Publisher) queuesNamed(names []string) []*queue.Queue {
	p.router.reset(&p.s.b.topology)
	p.s.b.mu.RLock()
	defer p.s.b.mu.RUnlock()
	for _, name := range names {
		if q := p.s.vhost.queues[name]; q != nil {
			p.router.add(q.clientQueue)
		}
	}
	return p.router.queues
}

// Rollback discards the publishes for tx.rollback. The channel handles the acknowledgements.
func (p *Publisher) Rollback() {
	t := p.tx
	p.s.b.Budgets.Transactions.Add(-t.memory)
	clear(t.messages)
	clear(t.names)
	if cap(t.messages) > maxRetainedTxMessages {
		t.messages, t.names = nil, nil
	}
	*t = transaction{messages: t.messages[:0], names: t.names[:0]}
	p.uncommitted.Store(0)
}
