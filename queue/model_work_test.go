package queue

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// TestWorkModel applies random operations to queues with random work queue settings, and compares
// every delivery, count and history copy with naiveWorkQueue.
//
//tier:slow
func TestWorkModel(t *testing.T) {
	for seed := range testkit.Seeds(*workSeeds, 100, 20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := newWorkRunner(t, seed)
			for range 400 {
				p.step()
			}
			p.finish()
		})
	}
}

var workSeeds = flag.Uint64("work-seeds", 0, "number of seeds of TestWorkModel; the default depends on -short")

type workRunner struct {
	*fixture
	r         *rand.Rand
	model     *naiveWorkQueue
	args      message.Table
	policy    map[string]any
	start     time.Time
	consumers []*workConsumer
	serial    int
	ledger    ledger
	steps     []string
}

type workConsumer struct {
	*Consumer
	prefetch int
	got      []Delivery // since the last check; only ID and Body are valid
	last     uint64
}

func (c *workConsumer) Deliver(ds []Delivery) int {
	for _, d := range ds {
		c.got = append(c.got, Delivery{ID: d.ID, Content: Content{Body: slices.Clone(d.Body)}})
	}
	return len(ds)
}
func (c *workConsumer) Cancelled()  {}
func (c *workConsumer) Admit() bool { return true }

func newWorkRunner(t *testing.T, seed uint64) *workRunner {
	r := rand.New(rand.NewPCG(seed, 28))
	n := &naiveWorkQueue{quorum: r.IntN(3) == 0, deadLetter: r.IntN(2) == 0, groups: map[string]*naiveGroup{},
		results: map[string]string{}, dying: map[string]string{}}
	p := &workRunner{r: r, model: n, fixture: &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(),
		replicated: r.IntN(2) == 0}}
	p.start = time.Unix(1_800_000_000, 0)
	p.sched.now = p.start
	arg := func(name string, v any) { p.args = append(p.args, message.Field{Name: name, Value: v}) }
	arg("x-expire-anywhere", true)
	if n.quorum {
		arg("x-queue-type", "quorum")
		if r.IntN(2) == 0 {
			p.rules = Rules43
		}
	} else if r.IntN(2) == 0 {
		arg("x-max-priority", int64(3))
	}
	if n.deadLetter {
		arg("x-dead-letter-exchange", "dlx")
	}
	if r.IntN(3) == 0 {
		n.ttl = 60
		arg("x-message-ttl", n.ttl)
	}
	if n.quorum || r.IntN(2) == 0 {
		n.retryDelay = 7
		arg("x-delayed-retry-min", n.retryDelay)
		arg("x-delayed-retry-max", n.retryDelay)
		arg("x-delivery-limit", int64(1000))
	}
	if _, hasPriorities := p.args.Get("x-max-priority"); r.IntN(3) == 0 {
		n.maxLength, n.rejectPublish = 12, n.quorum || hasPriorities || r.IntN(2) == 0
		arg("x-max-length", int64(n.maxLength))
		if n.rejectPublish {
			arg("x-overflow", "reject-publish")
		}
	}
	p.q = p.queue(1, true, p.args)
	p.configure()
	return p
}

func (p *workRunner) note(format string, args ...any) {
	p.steps = append(p.steps, fmt.Sprintf("%d ms: ", p.model.now)+fmt.Sprintf(format, args...))
}

func (p *workRunner) expect(what string, got, want any) {
	p.t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		for _, line := range p.steps[max(len(p.steps)-60, 0):] {
			p.t.Log(line)
		}
		for _, m := range p.model.messages {
			p.t.Logf("%+v", *m)
		}
		p.t.Fatalf("%s: got %s, want %s\narguments %v, replicated %v, policy %v", what, g, w, p.args, p.replicated, p.policy)
	}
}

// configure applies a random policy. A rate is either absent or always the same.
func (p *workRunner) configure() {
	p.runCancellations()
	p.finishDeadLetters()
	p.copyHistory()
	p.policy = map[string]any{}
	for _, keys := range []map[string]any{
		{"schedule-header": "eta"},
		{"max-in-flight": 1 + p.r.Int64N(5)},
		{"delivery-rate": int64(2), "delivery-rate-period": int64(6), "delivery-burst": int64(3)},
		{"group-by": "header:key"},
		{"group-by": "header:key", "group-mode": GroupFair},
		{"group-by": "header:key", "group-mode": GroupOrdered},
		{"group-max-in-flight": 1 + p.r.Int64N(2)},
		{"group-rate": int64(1), "group-rate-period": int64(9), "group-burst": int64(2)},
		{"group-max-length": 3 + p.r.Int64N(4)},
		{"id-by": "header:id", "cancel-by-publish": true},
		{"history-stream": "history"},
	} {
		if p.r.IntN(5) < 2 {
			maps.Copy(p.policy, keys)
		}
	}
	p.note("policy %v", p.policy)
	args := p.q.Options().Arguments
	s := args.WithPolicy(p.policy)
	p.q.Configure(s)
	n, old, grouping := p.model, p.model.WorkSettings, p.model.grouping()
	n.WorkSettings = *cmp.Or(s.Work, new(WorkSettings))
	if n.Rate != old.Rate {
		n.bucket = naiveBucket{}
	}
	regrouped := n.grouping() != grouping
	if regrouped || n.GroupRate != old.GroupRate {
		n.newGroup = naiveBucket{}
		for _, g := range n.groups {
			g.bucket = naiveBucket{}
		}
	}
	for _, m := range n.messages {
		if regrouped {
			m.key, m.backlog, m.atFront = "", true, false
		}
	}
	if regrouped {
		clear(n.groups)
	}
	n.countsRequeues = p.q.countsRequeues
	if n.deriveKeys(); regrouped {
		for _, m := range slices.Backward(n.messages) { // fair groups take turns by their oldest messages
			n.group(m.key).served = n.served + m.seq
		}
		n.served += p.q.LastSeq()
	}
	p.check()
}

func (p *workRunner) credit() (n int) {
	for _, c := range p.consumers {
		n += c.prefetch - len(p.model.filter(func(m *workMessage) bool { return m.consumer == c }))
	}
	return n
}

// check compares what the last operation has caused with the model.
func (p *workRunner) check() {
	p.t.Helper()
	p.sched.runPageIns()
	n, delivered := p.model, map[string]bool{}
	for _, c := range p.consumers {
		for _, d := range c.got {
			delivered[string(d.Body)] = true
		}
	}
	n.tick(false, false)
	want := n.dispatch(p.credit(), delivered)
	if n.fellDue {
		n.fellDue = false
		n.trim()
	}
	slices.Sort(want)
	p.expect("deliveries", slices.Sorted(maps.Keys(delivered)), want)
	for _, c := range p.consumers {
		for _, d := range c.got {
			m := n.filter(func(m *workMessage) bool { return m.body == string(d.Body) })[0]
			m.consumer, m.deliveryID, c.last = c, d.ID, d.ID
			p.note("delivered %s", m.body)
		}
		c.got = nil
	}
	stats := p.q.Stats()
	work := cmp.Or(stats.Work, new(WorkStats))
	p.expect("ready, unacked, delayed, scheduled", []int{stats.Ready, stats.Unacked, stats.Delayed, work.Scheduled},
		[]int{len(n.withStatus(isReady)), len(n.withStatus(isUnacked)),
			len(n.withStatus(isRetrying, isScheduled, isReserved, isCancelling)), len(n.withStatus(isScheduled))})
	p.expect("pending history", work.PendingHistory, len(n.results))
	p.expect("unaccounted messages", p.ledger.unaccounted(p.q), 0)
	p.expect("totals", p.q.live, p.q.recountTotals())
	if n.ordered() && n.MaxInFlight == 0 && n.Rate.Count == 0 {
		p.expect("deliverable", work.Deliverable, len(n.filter(func(m *workMessage) bool {
			return m.status == isReady && n.allows(m)
		})))
	}
}

// checkTrimmed is check after an operation that enforces drop-head before it dispatches.
func (p *workRunner) checkTrimmed() {
	p.t.Helper()
	p.model.tick(true, p.credit() > 0)
	p.check()
}

func (p *workRunner) step() {
	switch k := p.r.IntN(100); {
	case k < 30:
		p.publish()
	case k < 55:
		p.settleOne()
	case k < 70:
		for range 1 + p.r.IntN(6) {
			p.model.now++
			p.sched.advance(time.Millisecond)
			p.checkTrimmed()
		}
	case k < 74:
		p.attach()
	case k < 76:
		p.release()
	case k < 80:
		p.findAndCancel()
	case k < 83:
		p.requestCancellation()
	case k < 86:
		p.runCancellations()
		p.finishDeadLetters()
	case k < 88:
		p.copyHistory()
	case k < 92:
		p.reserve()
	case k < 95:
		p.disturbStorage()
	case k < 97:
		p.restart()
	case k < 99:
		p.configure()
	case p.r.IntN(3) == 0:
		p.purge()
	}
}

// send publishes a message with the given headers, and reports whether the queue accepted it.
func (p *workRunner) send(m *workMessage, headers message.Table, expiration int64) bool {
	p.serial++
	m.body, m.seq = fmt.Sprint("m", p.serial), p.q.LastSeq()+1
	msg := withHeaders(newMessage(m.body, true), headers)
	if msg.Priority = uint8(m.priority); expiration > 0 {
		msg.TTL = expiration
	}
	m.priority = min(m.priority, int(p.q.opt.Arguments.MaxPriority))
	p.note("publish %s %v priority %d expiration %d", m.body, headers, m.priority, expiration)
	b := NewBatch()
	b.Publish(msg, []*Queue{p.q})
	b.Commit(p.log)
	return len(b.Refused()) == 0
}

func withHeaders(m Message, headers message.Table) Message {
	m.Props = (&message.Properties{Flags: message.FlagHeaders, Headers: headers}).Append(nil)
	return m
}

func (p *workRunner) publish() {
	n := p.model
	m := &workMessage{key: []string{"", "a", "a", "b", "c", "d"}[p.r.IntN(6)], id: fmt.Sprint(p.r.IntN(12)),
		priority: p.r.IntN(4)}
	headers := message.Table{{Name: "key", Value: m.key}, {Name: "id", Value: m.id}}
	var due, expiration int64
	if p.r.IntN(3) == 0 {
		due = n.now + 2*p.r.Int64N(30) - 10
		headers = append(headers, message.Field{Name: "eta", Value: p.start.UnixMilli() + due})
	}
	// A scheduled message that expires leaves a nanosecond later, which the next test covers.
	if p.r.IntN(6) == 0 {
		expiration = max(due-n.now, 0) + 1 + p.r.Int64N(50)
	}
	accepted := p.send(m, headers, expiration)
	p.expect("accepted", accepted, n.publish(m, due, expiration))
	if n.maxLength == 0 || len(n.withStatus(isReady)) <= n.maxLength {
		p.check()
		return
	}
	// A publish dispatches before it drops the head, and can enable at most its own delivery.
	if !slices.ContainsFunc(p.consumers, func(c *workConsumer) bool {
		return len(c.got) > 0 && string(c.got[0].Body) == m.body
	}) && (len(p.sched.pageIns) == 0) && !n.rejectPublish {
		n.trim()
	}
	p.check()
}

func (p *workRunner) pickMessage(s workStatus) *workMessage {
	if all := p.model.withStatus(s); len(all) > 0 {
		return all[p.r.IntN(len(all))]
	}
	return nil
}

func (p *workRunner) settleOne() {
	m := p.pickMessage(isUnacked)
	if m == nil {
		return
	}
	c, id, b, k := m.consumer.Consumer, m.deliveryID, NewBatch(), p.r.IntN(8)
	p.note("settle %s by method %d", m.body, k)
	switch k {
	case 0:
		b.Discard(c, id, id)
		p.model.remove(m, "rejected")
	case 1:
		b.Requeue(c, id, id)
		p.model.requeue(m, false)
	case 2:
		b.Reject(c, id, id)
		p.model.requeue(m, true)
	default:
		b.Settle(c, id, id)
		p.model.remove(m, "acked")
	}
	b.Commit(p.log)
	p.checkTrimmed()
}

func (p *workRunner) attach() {
	if len(p.consumers) < 4 {
		c := &workConsumer{prefetch: 1 + p.r.IntN(4)}
		p.note("attach with prefetch %d", c.prefetch)
		p.consumers = append(p.consumers, c)
		p.connect(c)
		c.Start()
		p.checkTrimmed()
	}
}

func (p *workRunner) connect(c *workConsumer) {
	var err error
	if c.Consumer, err = p.q.Attach(ConsumerOptions{Prefetch: uint16(c.prefetch), Sink: c}); err != nil {
		p.t.Fatal(err)
	}
}

func (p *workRunner) release() {
	if len(p.consumers) == 0 {
		return
	}
	c := p.consumers[0]
	p.note("release a consumer")
	p.consumers = p.consumers[1:]
	c.Release()
	for _, m := range p.model.filter(func(m *workMessage) bool { return m.consumer == c }) {
		p.model.requeue(m, false)
	}
	p.checkTrimmed()
}

func (p *workRunner) findAndCancel() {
	n, id := p.model, fmt.Sprint(p.r.IntN(12))
	found, err := p.q.Find(context.Background(), id, 1000, -1)
	if p.expect("Find fails", err != nil, n.IDBy == ""); err != nil {
		return
	}
	var got, want []string
	for _, m := range found.Items {
		if !hasLeft(m.State) {
			got = append(got, fmt.Sprint(string(m.Body), m.State))
		}
	}
	for _, m := range n.filter(func(m *workMessage) bool { return m.id == id }) {
		want = append(want, m.body+[]string{StateReady, StateUnacked, StateDelayed, StateScheduled, StateDelayed,
			StateReady}[m.status])
	}
	p.expect("found", got, want)
	p.note("cancel %s", id)
	r, _ := p.q.CancelByID(context.Background(), id, false)
	cancelled, held := n.cancel(id, ^uint64(0))
	p.expect("cancelled, held", []int{r.Cancelled, r.HeldCount}, []int{cancelled, held})
	p.checkTrimmed()
}

func (p *workRunner) requestCancellation() {
	// The model does not know the order in which a quorum queue examines its requeued messages,
	// nor whether drop-head comes before a message is held back.
	if n := p.model; n.CancelByPublish && (!n.quorum || n.GroupBy != "") && (n.maxLength == 0 || n.rejectPublish) {
		r := &workMessage{id: fmt.Sprint(p.r.IntN(12))}
		p.expect("accepted", p.send(r, message.Table{{Name: "x-cancel-id", Value: r.id}}, 0), true)
		n.requests = append(n.requests, r)
		p.ledger.extra--
		p.q.Tick(p.sched.now) // holds back the next message now, as the model does
		p.check()
	}
}

func (p *workRunner) runCancellations() {
	n := p.model
	if len(n.requests) == 0 {
		return
	}
	p.note("run cancellations")
	p.q.runCancellations()
	for _, r := range n.requests {
		n.cancel(r.id, r.seq)
	}
	n.requests = nil
	p.checkTrimmed()
}

func (p *workRunner) finishDeadLetters() {
	for tasks := p.q.TakeTasks(100); len(tasks) > 0; tasks = p.q.TakeTasks(100) {
		b := NewBatch()
		for _, task := range tasks {
			if task.Kind == TaskDeadLetter {
				b.FinishDeadLetter(p.q, task.Seq)
			}
		}
		b.Commit(p.log)
	}
	maps.Copy(p.model.results, p.model.dying)
	clear(p.model.dying)
	p.model.dead, p.model.resumed = nil, 0
	p.check()
}

func (p *workRunner) copyHistory() {
	got := map[string]string{}
	for all := p.q.History().Pending(3, nil); len(all) > 0; all = p.q.History().Pending(3, nil) {
		for _, f := range all {
			got[string(f.Body)] += f.Result
			p.expect("has a publish time", f.PublishedAt.After(f.CompletedAt), false)
		}
		p.q.History().Finish(all)
	}
	p.expect("history", got, p.model.results)
	clear(p.model.results)
}

// reserve reserves a message, or ends a reservation. A quorum queue without groups puts a message
// whose reservation ends at the front, which the main model test covers.
func (p *workRunner) reserve() {
	n := p.model
	switch m, k := p.pickMessage(isReserved), p.r.IntN(2); {
	case m != nil && (k == 0 || n.quorum && n.GroupBy == ""):
		p.note("move %s", m.body)
		b := NewBatch()
		b.Move(p.q, m.seq, newMessage("", true), nil)
		b.Commit(p.log)
		n.remove(m, "")
	case m != nil:
		p.note("unreserve %s", m.body)
		p.q.Unreserve(m.seq)
		if m.status, n.fellDue = isReady, true; m.deadline <= n.now {
			n.remove(m, "expired")
		}
	default:
		if m = p.pickMessage(isReady); m != nil {
			p.note("reserve %s", m.body)
			p.expect("reserved", p.q.Reserve(m.seq), true)
			m.status = isReserved
			p.q.Tick(p.sched.now) // see requestCancellation
		}
	}
	p.checkTrimmed()
}

func (p *workRunner) purge() {
	p.note("purge")
	all := p.model.withStatus(isReady, isRetrying, isScheduled, isCancelling)
	purged, _ := p.q.Purge()
	p.expect("purged", purged, len(all)) // resumed dead letters are parked, and so go without being counted
	for _, body := range p.model.dead[:p.model.resumed] {
		delete(p.model.dying, body)
	}
	p.model.dead, p.model.resumed = p.model.dead[p.model.resumed:], 0
	for _, m := range all {
		p.model.remove(m, "")
	}
	p.check()
}

// disturbStorage evicts the log's cache and relocates records.
func (p *workRunner) disturbStorage() {
	p.note("evict and relocate")
	p.log.cached = p.log.end
	if !p.replicated && p.model.deadLetter { // relocation keeps no reason of a dead letter's first attempt
		p.runCancellations()
		p.finishDeadLetters()
	}
	for _, pos := range slices.Sorted(maps.Keys(p.log.records)) {
		if r := p.log.records[pos]; r.live > 0 && p.r.IntN(3) == 0 {
			Relocate([]*Queue{p.q}, pos, r.refs, func(live []uint64) uint64 { return p.log.move(pos, live) })
		}
	}
}

// restart recovers the queue from its log. A replicated queue fails over, and keeps its consumers.
func (p *workRunner) restart() {
	n := p.model
	if n.deadLetter && !p.replicated && !n.ordered() {
		p.runCancellations()
		p.finishDeadLetters()
	}
	p.note("restart")
	n.resumed = len(n.dead)
	delete(p.sched.ticks, p.q)
	p.q = p.queue(1, true, p.args)
	args := p.q.Options().Arguments
	p.q.Configure(args.WithPolicy(p.policy))
	p.log.replay(map[uint64]*Queue{1: p.q})
	var held []uint64
	for _, m := range n.withStatus(isUnacked, isReserved, isCancelling) {
		switch {
		case m.status != isUnacked:
			m.status = isReady
		case p.replicated:
			held = append(held, m.seq)
		default:
			n.recovering = true
			n.requeue(m, false)
		}
	}
	n.recovering = false
	if p.replicated {
		p.failOver(held)
	} else {
		p.consumers = nil
		p.q.FinishRestore(false)
	}
	if p.q.LastSeq() > 0 || !p.replicated {
		n.bucket, n.newGroup = emptyNaiveBucket(n.Rate, n.now), emptyNaiveBucket(n.GroupRate, n.now)
	}
	for key, g := range n.groups {
		g.bucket = n.newGroup
		p.copyServed(key, g)
	}
	for _, m := range n.messages {
		m.atFront = n.quorum && n.GroupBy == "" && p.q.state.redeliveries[m.seq].placement == placeFront
	}
	for _, c := range p.consumers {
		c.Start()
	}
	p.checkTrimmed()
}

func (p *workRunner) failOver(held []uint64) {
	placeholder := p.q.HoldUnclaimed(held)
	p.q.FinishRestore(true)
	for _, c := range p.consumers {
		p.connect(c)
		for _, m := range p.model.filter(func(m *workMessage) bool { return m.consumer == c }) {
			p.expect("claimed", p.q.Claim(c.Consumer, m.deliveryID, m.seq, placeholder), true)
		}
		c.ResumeAfterID(c.last)
	}
	placeholder.Release()
}

// copyServed takes the turn of a fair group from the recovered queue, because turns are not stored.
func (p *workRunner) copyServed(key string, g *naiveGroup) {
	for _, m := range p.model.inGroup(key) {
		if w := p.q.state.work; w != nil && w.groups != nil && p.q.state.index.entry(m.seq) != nil {
			if number, _ := w.groups.member(m.seq); number != 0 {
				g.served, p.model.served = w.groups.at(number).current, w.groups.served
			}
		}
	}
}

// finish checks that the queue can be drained, and then holds no memory and no log records.
func (p *workRunner) finish() {
	p.runCancellations()
	for p.pickMessage(isReserved) != nil {
		p.reserve()
	}
	p.attach()
	for i := 0; len(p.model.messages) > 0 || i < 30; i++ {
		p.expect("drained in time", i < 10_000, true)
		p.settleOne()
		p.model.now++
		p.sched.advance(time.Millisecond)
		p.checkTrimmed()
	}
	p.finishDeadLetters()
	p.copyHistory()
	p.sched.advance(time.Second)
	p.expect("live log records", p.log.liveRefs(), 0)
	if w := p.q.state.work; w != nil {
		p.expect("leftovers", []int{w.retained, int(w.retainedBytes), int(w.schedule.bytes), w.ids.hashes.n,
			w.history.results.n, len(w.history.deliveries), len(w.history.deadLetters),
			p.q.Stats().Parked.Messages}, make([]int, 8))
		p.expect("dormant keys", w.dormantGroups.isEmpty() && w.dormantIDs.isEmpty(), true)
		if g := w.groups; g != nil {
			p.expect("leftovers of groups", []int{g.keyed, g.messages.n, len(g.eligible), g.backlog, g.blocked,
				g.throttled, g.deliverable, len(g.started)}, make([]int, 8))
		}
	}
}
