package state

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/queue"
)

// A leader gives up the connections of a node after lostChecks checks in which that node was unresponsive, or
// silentChecks without its heartbeat. Counting checks keeps a leader that was paused from blaming the others.
const (
	checkInterval = time.Second
	lostChecks    = 10
	silentChecks  = 60
)

// maxKeptBatch is the size of the largest batch whose buffers are reused. Many sessions can expire in one batch.
const maxKeptBatch = 16 << 10

// keySeparator follows the client ID in the key of a head or an item. MQTT forbids it in strings.
const keySeparator = "\x00"

// records runs the session records on the leader of a virtual host's wills, and implements record.Rows.
type records struct {
	l *leader

	mu      sync.Mutex // guards the fields below; taken before the queue's mutex
	set     *record.Set
	batch   *queue.Batch
	ended   []string // the clients whose wills the batch makes due
	absence map[record.Owner]absence
	started map[string]int64 // the latest run of each node
	// reported is the size of set in the ledger.
	reported int64
}

// absence counts consecutive checks.
type absence struct{ unresponsive, silent int }

// loadRecords builds the records from the rows that the index has collected. The queue's mutex must be held.
func (l *leader) loadRecords() *records {
	r := &records{l: l, batch: queue.NewBatch(), started: map[string]int64{}}
	r.set = record.NewSet(r, l.st.opt.MaxSessionBytes)
	for key, value := range l.index.loading {
		id, item, _ := strings.Cut(key, keySeparator)
		var h record.Head
		if item != "" {
			r.set.RestoreItem(id, record.Item{Key: item, Value: value})
		} else if json.Unmarshal(value, &h) == nil {
			willBytes := 0
			if e := l.index.get(id); e != nil {
				willBytes = int(e.size) + len(h.WillPrincipal)
			}
			r.set.RestoreHead(id, h, willBytes)
			l.scheduleWill(id, h)
		}
	}
	l.index.loading = nil
	r.report()
	return r
}

// report updates the ledger. mu must be held.
func (r *records) report() {
	_, bytes, _ := r.set.Usage()
	if r.l.ctx.Err() != nil {
		bytes = 0
	}
	r.l.st.b.Budgets.Quotas.Add(quota.MQTTSessions, r.l.table.VHost, bytes-r.reported)
	r.reported = bytes
}

func (r *records) put(h header, c queue.Content) {
	r.batch.Publish(queue.Message{Content: h.wrap(c), Persistent: true, TTL: -1}, []*queue.Queue{r.l.q})
}

func (r *records) putValue(key string, value []byte, deadline int64) {
	h := header{kind: rowRecord, key: []byte(key), deadline: deadline}
	if len(value) == 0 {
		h.kind = rowDeletion
	}
	r.put(h, queue.Content{Body: value})
}

// PutHead implements record.Rows. The deadline of an offline client's head leads to expire.
func (r *records) PutHead(clientID string, h *record.Head) {
	if h == nil {
		r.putValue(clientID+keySeparator, nil, 0)
		return
	}
	value, _ := json.Marshal(h) // cannot fail
	if r.putValue(clientID+keySeparator, value, h.Ended); h.WillDue != 0 {
		r.ended = append(r.ended, clientID)
	}
}

// PutItem implements record.Rows.
func (r *records) PutItem(clientID string, item record.Item) {
	r.putValue(clientID+keySeparator+item.Key, item.Value, 0)
}

// PutWill implements record.Rows. The row has no deadline, because the head says when it is due.
func (r *records) PutWill(clientID string, w *record.Will) {
	if w == nil {
		r.putValue(clientID, nil, 0)
		return
	}
	r.put(r.l.st.willHeader(clientID, w.Topic, w.Retain),
		queue.Content{Route: w.Route, Props: w.Props, Native: w.Native, Body: w.Body})
}

// change runs f with mu held, and stores its rows in one append. It reports whether there were any.
func (r *records) change(f func()) (changed bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.l.ctx.Err() != nil {
		return false, ErrUnavailable
	}
	r.set.SetShare(r.l.st.b.Budgets.Quotas.Share(quota.MQTTSessions, r.l.table.VHost))
	f()
	r.report()
	changed = !r.batch.Empty()
	isLarge := r.batch.SizeHint() > maxKeptBatch
	r.batch.Commit(nil) // to the queue's own log
	if isLarge {
		r.batch = queue.NewBatch()
	}
	_, err = r.l.q.UseTable(func(*queue.Table) {
		for _, id := range r.ended {
			h, _ := r.set.Head(id)
			r.l.scheduleWill(id, h)
		}
	})
	r.ended = nil
	return changed, err
}

// serve answers some of the first calls, which must all be for records.
func (r *records) serve(ctx context.Context, calls []*call, w *work) (answers []answer, err error) {
	if err := r.endWills(ctx, calls, w); err != nil {
		return nil, err
	}
	now, alarm := r.l.now(), r.l.st.hasAlarm()
	changed, err := r.change(func() {
		r.set.SetAlarm(alarm)
		for _, c := range calls {
			a := r.set.Apply(c.Record, now)
			answers = append(answers, answer{Record: a})
			w.changed = w.changed || a.Outcome == record.Done // a repeated call waits for its original
			if w.bytes += (&record.Call{Items: a.Items}).Size(); w.bytes >= maxServeBytes {
				return
			}
		}
	})
	w.changed = w.changed || changed
	return answers, err
}

// endWills deals with the pending wills of the clients that connect, and waits for those that are being published. A
// clean start ends the session, and so the delay that the client has asked for.
func (r *records) endWills(ctx context.Context, calls []*call, w *work) (err error) {
	alarm := r.l.st.hasAlarm()
	r.mu.Lock()
	for i := 0; i < len(calls) && err == nil; i++ {
		c := calls[i].Record
		if h, exists := r.set.Head(c.ClientID); c.Verb == record.Open && h.Epoch.Before(c.Epoch) &&
			!r.set.IsForeign(c) {
			publish := c.CleanStart && !c.Late && !alarm && (!exists || h.WillDelay > 0)
			err = r.l.endWill(c.ClientID, publish, w)
		}
	}
	r.mu.Unlock()
	awaitFlights(ctx, w.flights)
	w.flights = nil
	return err
}

// expire removes the records of the given clients if their sessions have ended.
func (r *records) expire(ids []string) error {
	l, now := r.l, r.l.now()
	_, err := r.change(func() {
		for _, id := range ids {
			queuesExist := slices.ContainsFunc(session.QueueNames(id), func(name string) bool {
				_, ok := l.st.b.Views.QueueRef(l.table.VHost, name)
				return ok
			})
			l.q.WithLock(func() {
				// The removal of a will makes the head due again.
				if head := l.index.get(id + keySeparator); head != nil && l.index.get(id) == nil {
					l.index.setDeadline(head, r.set.Expire(id, queuesExist, now))
				}
			})
		}
	})
	return err
}

// heartbeat answers a heartbeatCall.
func (r *records) heartbeat(c *heartbeatCall) (a answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.absence, c.Owner)
	r.started[c.Owner.Node] = max(r.started[c.Owner.Node], c.Owner.Started)
	if a.Digest = r.set.Digest(c.Owner); c.List {
		a.Connections = r.set.Connections(c.Owner)
	}
	return a
}

// watchOwners ends the connections of lost nodes, until the leadership ends.
func (r *records) watchOwners() {
	for l := r.l; ; {
		for lost := range slices.Chunk(r.findLost(), maxSteps) {
			now := l.now()
			if _, err := r.change(func() {
				for _, c := range lost {
					r.set.Lose(c, now)
				}
			}); err != nil {
				return
			}
		}
		if l.st.opt.Peers == nil || !clocks.Sleep(checkInterval, l.ctx.Done()) {
			return
		}
	}
}

// findLost does one check, and returns the connections of the nodes that have restarted or are gone.
func (r *records) findLost() (lost []record.Connection) {
	st := r.l.st
	up := st.opt.ClientIDs.Peers()
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[record.Owner]absence{}
	for _, o := range r.set.Owners() {
		a := absence{r.absence[o].unresponsive + 1, r.absence[o].silent + 1}
		if slices.Contains(up, o.Node) {
			a.unresponsive = 0
		}
		// A node whose clock was set back starts earlier than before, but keeps sending heartbeats.
		restarted := o.Node == st.self.Node || o.Started < r.started[o.Node] && a.silent > 3
		switch {
		case o == st.self:
		case st.opt.Peers == nil || restarted || a.unresponsive > lostChecks || a.silent > silentChecks:
			connections := r.set.Connections(o)
			lost = append(lost, connections...)
			st.opt.Logger.Warn("a node has lost its MQTT connections; their wills are published unless the clients reconnect",
				"node", o.Node, "vhost", r.l.table.VHost, "connections", len(connections))
		default:
			all[o] = a
		}
	}
	r.absence = all
	return lost
}

func (r *records) usage() (u Usage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u.Count, u.Bytes, u.Refused = r.set.Usage()
	return u
}
