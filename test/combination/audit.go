package combination

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Bounds for the memory, in bytes, once all messages are consumed.
const idleQueueMemory, idleNodeGrowth = 256 << 10, 6 << 20

// queueInfo is a queue in the API.
type queueInfo struct {
	Name, Type, Node, State string
	Messages, Consumers     int
	Stored                  int                                         `json:"messages_stored"`
	Parked                  int                                         `json:"messages_parked"`
	Scheduled               int                                         `json:"messages_scheduled"`
	Removed                 map[string]struct{ Dropped, Forwarded int } `json:"messages_removed"`
	Bytes                   int                                         `json:"message_bytes"`
	Work                    struct{ History struct{ Pending int } }
	Memory                  int
}

func (r *run) queueInfo(name string) (q queueInfo, err error) {
	err = r.get("queues/%2F/"+url.PathEscape(name), &q)
	if err == nil && q.State != "running" && q.State != "idle" {
		err = fmt.Errorf("queue %s has the state %q", name, q.State)
	}
	return q, err
}

// eachQueue visits the queues on the way of a message, including those that links declare.
func (r *run) eachQueue(visit func(queueInfo) error) error {
	var all []struct{ Name string }
	if err := r.get("queues?columns=name", &all); err != nil {
		return err
	}
	for _, listed := range all {
		if strings.Contains(listed.Name, device) {
			continue
		}
		q, err := r.queueInfo(listed.Name)
		if err == nil && q.Name != historyStream {
			err = visit(q)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// browse returns the messages that the API shows in a queue.
func (r *run) browse(queue string) (all []*entry, err error) {
	for after := ""; ; {
		var page struct {
			Items []struct{ Payload string }
			Next  *int64
		}
		path := fmt.Sprintf("leveret/queues/%%2F/%s/messages?limit=500&truncate=%d", url.PathEscape(queue), idLength)
		if err := r.get(path+after, &page); err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			all = append(all, r.identify(item.Payload, idLength))
		}
		if page.Next == nil {
			return all, nil
		}
		after = fmt.Sprint("&after=", *page.Next)
	}
}

// audit browses the backlog while no client runs, and compares it with the counts and the ledger.
func (r *run) audit() {
	var previous, stored map[string][]*entry
	var mismatch error
	var since time.Duration
	r.await("audit", func() error {
		previous, stored, mismatch = stored, map[string][]*entry{}, nil
		err := r.eachQueue(func(q queueInfo) (err error) {
			stored[q.Name], err = r.browse(q.Name)
			n := len(stored[q.Name])
			if q.Type == "stream" && r.has(gaps) {
				n = max(n, q.Stored)
			}
			counted := q.Messages - (n - q.Scheduled - q.Parked) // the parked messages in Messages
			if q.Stored != n+q.Work.History.Pending || counted < 0 || counted > q.Parked ||
				counted > 0 && !r.has(keepsDead) {
				mismatch = fmt.Errorf("browsing shows %d messages in %+v", n, q)
			}
			return err
		})
		// Timers and links still move messages, and the requests are no snapshot.
		if err != nil || !reflect.DeepEqual(previous, stored) {
			since = r.now()
			return errors.Join(err, errors.New("the queues do not come to rest"))
		}
		if r.now()-since < 2*time.Second { // the counts of other nodes may lag
			return mismatch
		}
		return nil
	})
	if mismatch != nil {
		r.violate("count", "%v", mismatch)
	}
	for queue, entries := range stored {
		for i, e := range entries {
			if queue == r.queue && r.has("publish-qos2") && !r.has(forwarded) && slices.Contains(entries[:i], e) {
				r.violate("exactly-once", "#%d is stored twice", e.id)
			}
			r.note("#%d is stored in %s", e.id, queue)
			e.browsed = true
			if queue == r.queue && r.has("queue") && !r.has(forwarded) && !e.got(reject) && r.settledBefore(e, since) {
				r.violate("count", "#%d is still stored after its acknowledgement", e.id)
			}
		}
	}
	r.audited = r.now()
}

// catchUp consumes everything, and requires that the broker returns to normal.
func (r *run) catchUp() {
	if r.has("dead-letter") && !r.has("dead-cycle") {
		defer r.startWorkers(1, consumeDeadLetters)()
	}
	defer r.startRelay()()
	r.setWorking(true)
	r.await("stuck", r.checkEmpty)
	r.await("alarm", func() error { return r.get("health/checks/alarms", new(any)) })
	r.await("flow", r.probe)
	r.await("stuck", r.checkEmpty)
	r.await("memory", func() error {
		// The log caches its latest writes, which include a few copies of each message.
		if grown := liveHeap() - r.heap; grown > len(r.nodes)*(idleNodeGrowth+4*len(r.messages)*r.bodySize) {
			return fmt.Errorf("the heap has grown by %d bytes", grown)
		}
		return r.eachQueue(func(q queueInfo) error {
			if q.Type != "stream" && (q.Bytes != 0 || q.Memory > idleQueueMemory) {
				return fmt.Errorf("an empty queue uses memory: %+v", q)
			}
			return nil
		})
	})
	r.auditConsumers()
	r.setWorking(false)
}

// auditConsumers requires that every node counts the workers, but no consumer from before a fault, and that the
// workers protect their queue.
func (r *run) auditConsumers() {
	if r.has("consume-get") {
		return
	}
	path, refusal := "queues/%2F/"+url.PathEscape(r.queue), " in use"
	if r.has("quorum") {
		refusal = "not supported by quorum queues" // as in RabbitMQ
	}
	for _, n := range r.nodes {
		r.await("count", func() error {
			var q queueInfo
			if err := n.get(path, &q); err != nil || q.Consumers == r.workers {
				return err
			}
			return fmt.Errorf("%s counts %d consumers for %d workers", n.name, q.Consumers, r.workers)
		})
		if err := r.request(n, "DELETE", path+"?if-unused=true", nil); !strings.Contains(fmt.Sprint(err), refusal) {
			r.abort("count", "%s does not refuse to delete a queue with workers as unused: %v", n.name, err)
		}
	}
}

// liveHeap returns the bytes that the nodes and clients use together.
func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// checkEmpty looks twice, because a message can move to a queue that it has already visited.
func (r *run) checkEmpty() error {
	for range 2 {
		time.Sleep(slack)
		if err := r.checkExchangeEmpty(); err != nil {
			return err
		}
		if err := r.eachQueue(func(q queueInfo) error {
			if q.Type != "stream" && q.Stored > 0 {
				return errors.Join(fmt.Errorf("messages remain in %+v", q), r.purgeStranded(q))
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// purgeStranded records and purges the parked messages that cannot move on by themselves, as an operator would.
func (r *run) purgeStranded(q queueInfo) error {
	if q.Parked == 0 {
		return nil
	}
	var page struct {
		Items []struct {
			Seq     uint64
			Payload string
			Parked  struct {
				Reason       string
				NeedsRedrive bool `json:"needs_redrive"`
			}
		}
	}
	path := "leveret/queues/%2F/" + url.PathEscape(q.Name)
	if err := r.get(fmt.Sprintf("%s/messages?state=parked&limit=500&truncate=%d", path, idLength), &page); err != nil {
		return err
	}
	var seqs []uint64
	for _, m := range page.Items {
		if p := m.Parked; p.NeedsRedrive && r.has("hours") || p.Reason == "cycle" && r.has("dead-cycle") ||
			p.Reason == overDefaultLimit.reason || p.Reason == "history_unavailable" && r.has("small-disk") ||
			p.Reason == "unroutable" && q.Name == deadQueue && r.has("dead-full-dlx") ||
			p.Reason == "invalid_due_time" && r.identify(m.Payload, idLength).invalidDue != "" {
			e := r.identify(m.Payload, idLength)
			r.note("#%d is parked in %s: %s", e.id, q.Name, p.Reason)
			r.locked(func() { e.parkedIn = q.Name })
			seqs = append(seqs, m.Seq)
		}
	}
	if seqs == nil {
		return nil
	}
	return r.request(r.nodes[0], "POST", path+"/redrive",
		object{"to": "nowhere", "filter": object{"state": "parked", "seq": seqs}})
}

func (r *run) checkExchangeEmpty() error {
	if !r.has(inExchange) {
		return nil
	}
	var x struct {
		Delayed int `json:"messages_delayed"`
	}
	if err := r.get("exchanges/%2F/"+frontExchange, &x); err != nil || x.Delayed == 0 {
		return err
	}
	return fmt.Errorf("%d messages remain in the exchange", x.Delayed)
}

// probe sends a new message along the whole route. In a stream, its delivery shows that a worker is at the end.
func (r *run) probe() (err error) {
	e := &entry{message: &message{id: len(r.entries)}}
	r.locked(func() { r.entries = append(r.entries, e) })
	r.startBurst(&round{node: e.id, messages: []*message{e.message}})()
	time.Sleep(time.Second)
	r.locked(func() {
		if e.outcome != confirmed || !e.got(ack) {
			err = fmt.Errorf("the new message #%d is %q and has %d deliveries", e.id, e.outcome, len(e.deliveries))
		}
	})
	return err
}

// auditRemovals checks messages_removed, if one leader has counted all along and no message has entered twice.
func (r *run) auditRemovals() {
	if r.has("stream") || r.has(forwarded) || r.has("deletes") || r.disturbed(span{0, never}) {
		return
	}
	q, err := r.queueInfo(r.queue)
	if err != nil {
		r.abort("count", "%v", err)
	}
	counted := map[string]int{}
	for reason, n := range q.Removed {
		if strings.HasPrefix(reason, droppedDeadLetter) {
			reason = droppedDeadLetter
		}
		counted[reason] += n.Dropped + n.Forwarded
	}
	r.judgeRemovals(counted)
}

// verifyHistory requires a copy of each persistent message that a worker has finished. They are small, so only
// an alarm that lasts for minutes drops them.
func verifyHistory(r *run) {
	r.await("history", func() error {
		var finished []*entry
		for _, e := range r.entries {
			overdue := span{e.lastSeen() + 4*time.Minute, never}
			if !e.transient && r.settledBefore(e, never) && r.count(alarmed, overdue) == 0 && !r.mayBePurgedParked(e) {
				finished = append(finished, e)
			}
		}
		if r.settings["history-bodies"] != nil { // only a body identifies a copy
			var scan struct{ Scanned int }
			err := r.get("leveret/queues/%2F/"+historyStream+"/tasks/totals", &scan)
			if err == nil && scan.Scanned < len(finished) {
				err = fmt.Errorf("the history has %d entries for %d finished messages", scan.Scanned, len(finished))
			}
			return err
		}
		copies, err := r.browse(historyStream)
		for _, e := range finished {
			if err == nil && !slices.Contains(copies, e) {
				return fmt.Errorf("#%d is not in the history", e.id)
			}
		}
		return err
	})
}

// mayBePurgedParked reports whether a purge can have found a rejected message parked. It then never finishes.
func (l *ledger) mayBePurgedParked(e *entry) bool {
	last := e.deliveries[len(e.deliveries)-1]
	return l.has("dead-target") && last.reaction == reject && l.count(purging, span{last.at - slack, never}) > 0
}

// exported returns the messages that the export has now.
func (r *run) exported() (map[*entry]bool, error) {
	exported := map[*entry]bool{}
	for _, data := range r.store.Objects("vhost=") {
		lines, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		for d := json.NewDecoder(lines); d.More(); {
			var row struct{ Body string }
			if err := d.Decode(&row); err != nil {
				return nil, err
			}
			exported[r.identify(row.Body, r.bodySize)] = true
		}
	}
	return exported, nil
}

// mayMissExport reports whether an outage may have exceeded retention's grace period for the export.
func (r *run) mayMissExport() bool {
	return r.has("hours") && r.has("export-drops") && (r.has("store-outage") || r.disturbed(span{0, never}))
}

// verifyExport requires each confirmed message in the export.
func verifyExport(r *run) {
	outage := r.mayMissExport()
	r.await("export", func() error {
		exported, err := r.exported()
		if err != nil {
			return err
		}
		for _, e := range r.entries {
			if !exported[e] && (r.consumed(e) || !outage && e.outcome == confirmed && !r.accounted(e, overAge.reason)) {
				return fmt.Errorf("#%d is not exported", e.id)
			}
		}
		return nil
	})
}
