package broker

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A virtual host keeps MQTT's retained messages and session records, and the progress of its schedules, in tables; see
// queue.TableIndex. Like the group stream, a table is a state queue that belongs to no exchange, is created on first
// use, and also exists on a standalone node. The broker only stores the rows; their users know the keys.

// TableKind identifies a table within its virtual host.
type TableKind string

// The kinds of tables.
const (
	RetainedTable TableKind = "retained"
	WillTable     TableKind = "wills" // has the whole session records
	ScheduleTable TableKind = "schedules"
)

// tableSuffixes has the end of each table's queue name, which is a stored format.
var tableSuffixes = map[TableKind]string{RetainedTable: ".mqtt", WillTable: ".mqtt", ScheduleTable: ".tasks"}

// key returns the key of the table's state queue. No exchange has the id 0.
func (k TableKind) key() stateKey { return stateKey{kind: stateKind(k)} }

// QueueName returns the name of the table's state queue.
func (k TableKind) QueueName() string { return statePrefix + string(k) + tableSuffixes[k] }

func isTable(def *meta.Queue) bool {
	key, ok := stateKeyOf(def)
	return ok && key.exchange == 0 && tableSuffixes[TableKind(key.kind)] != ""
}

// ErrTableUnavailable means that the outcome of an operation on a table is unknown, because the table has
// lost its leader or its node.
var ErrTableUnavailable = errors.New("the state queue has no leader; a majority of its replicas must be online")

// Table is a snapshot of where a table is.
type Table struct {
	VHost string
	Kind  TableKind
	// Leader is the name of the node that hosts or leads the table, or "" if none is known.
	Leader string
	// Local is the running queue if that node is this one. Each leadership has a new one.
	Local *queue.Queue

	sq     *StateQueues
	client *queue.Queue
}

// HasTable reports whether this node knows of a table. It is cheaper than Table.
func (sq *StateQueues) HasTable(vhost string, kind TableKind) bool {
	sq.mu.RLock()
	defer sq.mu.RUnlock()
	v := sq.vhosts[vhost]
	return v != nil && v.states[kind.key()] != nil
}

// Table returns a table, or false if this node knows of none.
func (sq *StateQueues) Table(vhost string, kind TableKind) (Table, bool) {
	sq.mu.RLock()
	defer sq.mu.RUnlock()
	return sq.tableLocked(sq.vhosts[vhost], kind)
}

func (sq *StateQueues) tableLocked(v *vhost, kind TableKind) (Table, bool) {
	if v == nil || v.states[kind.key()] == nil {
		return Table{}, false
	}
	q := v.states[kind.key()]
	t := Table{VHost: v.name, Kind: kind, Leader: sq.opt.NodeName, Local: q.localQueue(), sq: sq, client: q.clientQueue}
	if t.Local == nil {
		t.Leader = sq.nodes.leaderNameLocked(q.def)
	}
	return t, true
}

// LocalTables returns the tables of some kinds that this node hosts or leads.
func (sq *StateQueues) LocalTables(kinds ...TableKind) []Table {
	return slices.DeleteFunc(sq.Tables(kinds...), func(t Table) bool { return t.Local == nil })
}

// Tables returns the tables of some kinds in all virtual hosts.
func (sq *StateQueues) Tables(kinds ...TableKind) (all []Table) {
	sq.mu.RLock()
	defer sq.mu.RUnlock()
	for _, v := range sq.vhosts {
		for _, kind := range kinds {
			if t, ok := sq.tableLocked(v, kind); ok {
				all = append(all, t)
			}
		}
	}
	return all
}

// OnTableChange sets the function that is told when a table of some kinds is created or deleted, or may have joined or
// left LocalTables. It runs with mu held, and must neither block nor call the broker.
func (sq *StateQueues) OnTableChange(notify func(vhost string), kinds ...TableKind) {
	sq.mu.Lock()
	defer sq.mu.Unlock()
	for _, kind := range kinds {
		sq.tableWatchers[kind.key()] = notify
	}
}

// noteTableChange tells the watcher if def is a table. mu must be held, so that the watcher sees the whole change.
func (sq *StateQueues) noteTableChange(def *meta.Queue) {
	if key, ok := stateKeyOf(def); ok && sq.tableWatchers[key] != nil {
		sq.tableWatchers[key](def.VHost)
	}
}

// CreateTable creates a table unless it exists.
func (sq *StateQueues) CreateTable(ctx context.Context, vhost string, kind TableKind) error {
	return sq.updates.applyChange(ctx, func() ([]meta.Change, error) { return sq.createTable(vhost, kind) })
}

// createTable must be called within a topology change, with mu held.
func (sq *StateQueues) createTable(vhost string, kind TableKind) ([]meta.Change, error) {
	v := sq.vhosts[vhost]
	if v == nil || v.deleted {
		return nil, vhostNotFound(vhost)
	}
	if v.states[kind.key()] != nil {
		return nil, nil
	}
	def, cs := sq.define(meta.Name{VHost: vhost, Name: kind.QueueName()}, "quorum", 0)
	if _, err := sq.queues.addQueue(def, nil); err != nil {
		return cs, err
	}
	return append(cs, sq.meta.PutQueue(def)...), nil
}

// CatchUpTables waits until this node knows of every table that another node has created.
func (sq *StateQueues) CatchUpTables(ctx context.Context) error {
	if sq.opt.MetadataLog == nil {
		return nil
	}
	return sq.updates.applyChange(ctx, func() ([]meta.Change, error) { return nil, nil })
}

// Load is queue.Queue.LoadTable for t.Local. It repeats a read that fails, as while the node has no free file
// descriptor: a skipped row is not replaced or deleted, and would return after the next failover.
func (t Table) Load(ctx context.Context, index queue.TableIndex) (unreadable int, err error) {
	retries := 10
	return t.Local.LoadTable(ctx, index, func() bool {
		if retries--; retries < 0 {
			return false
		}
		return clocks.Sleep(time.Second, ctx.Done())
	})
}

// Compact packs the rows that keep nearly empty blocks of t.Local's index in memory. ctx must end with the leadership.
func (t Table) Compact(ctx context.Context) (err error) {
	for from, until := uint64(1), t.Local.LastSeq(); from < until && err == nil; {
		if from, err = t.Local.CompactTable(from, until); err == nil {
			err = t.Confirm(ctx, true) // no faster than the disks
		}
	}
	return err
}

// Write publishes rows to the table, and waits until they are fsynced, on a majority of the replicas in a
// cluster. They take effect once and in order, also across a failover, which Write waits for. It returns the
// sorted indexes of the rows that the table has refused. If a failover has lost the result, it fails.
func (t Table) Write(ctx context.Context, rows []queue.Content) (refused []uint32, err error) {
	batch, targets := queue.NewBatch(), []*queue.Queue{t.client}
	for i := range rows {
		batch.Publish(queue.Message{Content: rows[i], Persistent: true, Tag: uint32(i), TTL: -1}, targets)
	}
	r := t.sq.updates.commits.newReceipt()
	if isRemote(t.client) {
		r.commitRouted(batch)
	} else {
		r.commit(batch)
		// Not only up to this batch: a row that deletes a key appends nothing if an earlier one has done so.
		r.pos = math.MaxUint64
	}
	if err := r.Wait(ctx.Done()); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	if r.FailedFor(t.client) {
		return nil, ErrTableUnavailable
	}
	return r.refused, nil
}

// await calls start, and waits until it has called done or ctx has ended.
func await(ctx context.Context, start func(done func())) error {
	done := make(chan struct{})
	start(func() { close(done) })
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Confirm waits until a majority of the replicas has everything that t.Local has written, which proves that
// this node was the leader until now. For an unreplicated table, it waits for the fsync if changed is set.
// ctx must end with the leadership.
func (t Table) Confirm(ctx context.Context, changed bool) error {
	ls := leaderSchedulerOf(t.Local)
	if ls == nil && changed {
		return await(ctx, func(done func()) { t.sq.updates.commits.whenDurable(math.MaxUint64, done) })
	} else if ls == nil {
		return nil
	}
	err := await(ctx, func(done func()) {
		if !ls.afterReplicated(t.Local, done) {
			done()
		}
	})
	if ls.hasEnded() {
		return ErrTableUnavailable
	}
	return err
}

// Forward publishes a message whose permissions were checked earlier to the exchange in its Route, and waits
// until its queues have stored it. It skips the queues in served, and returns served with the queues that
// need no further attempt. If the error is not nil, the caller should try again with that list. s may be zero.
func (t Table) Forward(ctx context.Context, c queue.Content, s queue.Sequence, served []uint64) ([]uint64, error) {
	sq, batch, rt := t.sq, queue.NewBatch(), router{}
	m, input, err := restoreMessage(c, c.Props, nil)
	if err != nil {
		sq.opt.Logger.Error("dropping a corrupt delayed will", "vhost", t.VHost, "err", err)
		return served, nil
	}
	if sq.nodes.MayMissDefinitions() {
		return served, ErrTableUnavailable
	}
	name, _ := message.SplitRoute(c.Route)
	r := sq.updates.commits.newReceipt()
	sq.mu.RLock()
	if v := sq.vhosts[t.VHost]; v != nil && v.exchanges[string(name)] != nil {
		rt.reset(sq.topology)
		rt.isRetry, rt.sequence = len(served) > 0, s
		rt.route(v.exchanges[string(name)], input, &m)
		rt.send(batch, &m, rt.remainingTargets(rt.queues, &queue.Task{AcceptedBy: served}))
	}
	sq.mu.RUnlock()
	targets := slices.Clone(batch.Targets())
	rt.committed(batch, r.commit(batch))
	if err := r.Wait(ctx.Done()); err != nil {
		return served, cmp.Or(ctx.Err(), err)
	}
	if r.rolledBack {
		return served, errForwardIncomplete
	}
	for _, q := range targets {
		if r.FailedFor(q) {
			err = errForwardIncomplete
		} else {
			served = append(served, q.ID())
		}
	}
	return served, err
}

var errForwardIncomplete = errors.New("a queue is unavailable")
