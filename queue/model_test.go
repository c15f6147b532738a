package queue

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// modelRunner applies random operations to a real queue and to the reference model, and compares
// them.
type modelRunner struct {
	*fixture
	r       *rand.Rand
	model   *naiveQueue
	getter  *naiveConsumer
	durable bool
	args    message.Table
	serial  int
	history []string
	channel channelSink // shared by some of the consumers
	targets []*Queue    // targets for at-least-once dead letters
	ledger  ledger
	epoch   int // number of restarts

	linkCredit bool // most consumers have link credit; see model_credit_test.go
}

func (p *modelRunner) logStep(format string, args ...any) {
	p.history = append(p.history, fmt.Sprintf(format, args...))
}

func (p *modelRunner) fail(format string, args ...any) {
	p.t.Helper()
	for _, line := range p.history {
		p.t.Log(line)
	}
	p.t.Fatalf(format, args...)
}

// check compares the actual deliveries with the expected messages and their order, and records in
// the model which consumer received each.
func (p *modelRunner) check(want []*naiveMessage) {
	got := 0
	lowest := int32(1 << 30)
	for _, c := range p.model.consumers {
		last := -1
		for i, body := range c.sink.got {
			at := slices.IndexFunc(want, func(m *naiveMessage) bool {
				return m.consumer == unknownConsumer && body == m.text()
			})
			if at < 0 {
				p.fail("delivered %s, which is not among %v", body, texts(want))
			}
			if at < last {
				p.fail("consumer got %v out of order of %v", c.sink.got, texts(want))
			}
			last = at
			if p.model.singleActive && c != p.model.active {
				p.fail("a consumer that is not active got %s", body)
			}
			p.recordDelivery(c, want[at], c.sink.ids[i], c.sink.steps[i])
			lowest = min(lowest, c.priority)
			got++
		}
		c.sink.take()
		if !c.noAck && c.prefetch > 0 && len(c.unacked) > c.prefetch {
			p.fail("consumer with prefetch %d has %d unacked", c.prefetch, len(c.unacked))
		}
	}
	p.checkChannel(want)
	if got != len(want) {
		p.fail("%d deliveries, want %v", got, texts(want))
	}
	for _, c := range p.model.consumers {
		if !p.model.singleActive && c.priority > lowest && c.credit() > 0 {
			p.fail("a consumer of priority %d was served before one of %d", lowest, c.priority)
		}
	}
	p.checkCounts()
}

// checkChannel checks that the consumers of one channel receive messages in queue order. It skips
// priority queues and a quorum queue's redeliveries, where a later message may come first.
func (p *modelRunner) checkChannel(want []*naiveMessage) {
	last := -1
	for _, body := range p.channel.got {
		at := slices.IndexFunc(want, func(m *naiveMessage) bool { return strings.Split(body, "*")[0] == m.body })
		if strings.ContainsAny(body, "#+") || p.model.maxPriority > 0 {
			continue
		}
		if at < last {
			p.fail("the channel got %v out of order of %v", p.channel.got, texts(want))
		}
		last = at
	}
	p.channel.got = nil
}

func (m *naiveMessage) text() string {
	text := m.body
	if m.delivered {
		text += "*"
	}
	if m.count > 0 {
		text += fmt.Sprint("#", m.count)
	}
	if m.acquired > 0 {
		text += fmt.Sprint("+", m.acquired)
	}
	return text
}

func texts(ms []*naiveMessage) (out []string) {
	for _, m := range ms {
		out = append(out, m.text())
	}
	return out
}

func (p *modelRunner) recordDelivery(c *naiveConsumer, m *naiveMessage, id uint64, step int) {
	if id <= c.last {
		p.fail("%s has delivery ID %d, want more than %d", m.body, id, c.last)
	}
	if c.hasLinkCredit && (id != c.last+1 || id > c.limit) {
		p.fail("%s has delivery ID %d after %d, with the limit %d", m.body, id, c.last, c.limit)
	}
	c.last, c.lastServed = id, p.model.step
	m.consumer, m.delivered = c, true
	m.sentLogged = !c.noAck
	m.sentStep = step
	if c.noAck {
		p.model.remove(m)
	} else {
		c.unacked[id] = m
	}
}

func (p *modelRunner) checkCounts() {
	ready, unacked := p.model.counts()
	if r, u, c := p.q.Counts(); r != ready || u != unacked || c != len(p.model.consumers) {
		p.fail("ready %d unacked %d consumers %d, want %d %d %d", r, u, c, ready, unacked, len(p.model.consumers))
	}
	if n := p.ledger.unaccounted(p.q); n != 0 {
		p.fail("%d messages are neither acknowledged, removed nor stored: %+v", n, p.q.Stats())
	}
	if have, want := p.q.live, p.q.recountTotals(); have != want {
		p.fail("totals %+v, want %+v", have, want)
	}
}

// step applies one random operation.
func (p *modelRunner) step() {
	if p.linkCredit && p.r.IntN(3) == 0 {
		p.grantSome()
	}
	switch p.r.IntN(16) {
	case 0, 1, 2, 3:
		p.publishSome()
	case 4, 5, 6, 7:
		p.settleSome()
	case 8:
		p.attach()
	case 9:
		p.cancelOne()
	case 10, 11:
		p.getOne()
	case 12:
		p.advance(time.Duration(p.r.IntN(40)) * time.Millisecond)
	case 13:
		p.logStep("dead letters")
		p.handleDeadLetters()
	case 14:
		p.disturbStorage()
	case 15:
		p.rareStep()
	}
}

func (p *modelRunner) advance(d time.Duration) {
	p.logStep("advance %v", d)
	p.model.now += d
	p.sched.advance(d)
	p.sched.runPageIns()
	p.model.resume()
	var first []*naiveMessage
	if p.model.overflow == "" && p.model.exceedsLimit(0, 0) {
		first = p.model.dispatch(p.model.credit())
	}
	p.model.trim()
	p.model.tick()
	p.check(append(first, p.model.dispatch(p.model.credit()-len(first))...))
}

func (p *modelRunner) publishSome() {
	b := NewBatch()
	credit, want := p.model.credit(), []*naiveMessage(nil)
	var refused []uint32
	for range 1 + p.r.IntN(5) {
		p.serial++
		m := newMessage(fmt.Sprintf("m%d", p.serial), p.r.IntN(3) > 0)
		nm := &naiveMessage{body: string(m.Body), persistent: m.Persistent || p.model.quorum || p.replicated,
			serial: p.serial}
		ttl := p.model.ttl
		if p.r.IntN(4) == 0 {
			m.TTL = int64(p.r.IntN(60))
			ttl = min(ttl, time.Duration(m.TTL)*time.Millisecond)
		}
		m.Priority = uint8(p.r.IntN(5))
		nm.priority = min(int(m.Priority), p.model.maxPriority)
		if p.model.keys != nil {
			p.assignKey(&m, nm)
		}
		if ttl < never {
			nm.deadline = p.model.now + ttl
		}
		p.logStep("publish %s persistent=%v ttl=%d priority=%d key=%q republished=%v", m.Body, m.Persistent,
			m.TTL, m.Priority, nm.key, nm.republished)
		m.Tag = uint32(p.serial)
		b.Publish(m, []*Queue{p.q})
		out := p.model.publish(nm, credit-len(want))
		if want = append(want, out...); nm.refused {
			refused = append(refused, m.Tag)
		}
		if nm.reason == "maxlen" && p.model.overflow != "" {
			p.ledger.extra++
		}
	}
	b.Commit(p.log)
	if !slices.Equal(b.Refused(), refused) {
		p.fail("refused %v, want %v", b.Refused(), refused)
	}
	p.sched.runPageIns()
	p.check(want)
}

func (p *modelRunner) settleSome() {
	all := append([]*naiveConsumer{p.getter}, p.model.consumers...)
	c := all[p.r.IntN(len(all))]
	ids := make([]uint64, 0, len(c.unacked))
	for id := range c.unacked {
		ids = append(ids, id)
	}
	if len(ids) == 0 {
		return
	}
	slices.Sort(ids)
	from := ids[p.r.IntN(len(ids))]
	to := from + uint64(p.r.IntN(4))
	b := NewBatch()
	op := p.r.IntN(5)
	if c.hasLinkCredit && op == 2 { // AMQP 1.0 has no basic.recover
		op = 5
	}
	p.logStep("settle op %d ids %d-%d", op, from, to)
	acked := p.q.Stats().Acknowledged
	[]func(*Consumer, uint64, uint64){b.Settle, b.Discard, b.Requeue, b.Nack, b.Reject, b.Return}[op](c.c, from, to)
	b.Commit(p.log)
	p.sched.runPageIns()
	// The counter trusts the range, which here, unlike that of a channel, can include settled IDs.
	p.ledger.extra += int(p.q.Stats().Acknowledged - acked)
	for _, id := range ids {
		if id < from || id > to {
			continue
		}
		m := c.unacked[id]
		delete(c.unacked, id)
		switch m.consumer = nil; op {
		case 0:
			p.ledger.extra--
			p.model.remove(m)
		case 1:
			p.model.deadLetter(m, "rejected")
		default:
			p.model.requeue(m, []requeueCause{2: causeRecover, causeNack, causeReject, causeReturn}[op])
		}
	}
	p.model.activate()
	p.check(p.model.serve())
}

func (p *modelRunner) attach() {
	if len(p.model.consumers) > 3 {
		return
	}
	c := &naiveConsumer{prefetch: p.r.IntN(5), priority: int32(p.r.IntN(2)),
		noAck: p.r.IntN(6) == 0 && !p.replicated, unacked: map[uint64]*naiveMessage{}}
	p.logStep("attach prefetch=%d priority=%d noAck=%v", c.prefetch, c.priority, c.noAck)
	p.model.consumers = append(p.model.consumers, c)
	p.model.activate()
	c.sink = newSink()
	c.sink.step = &p.model.step
	o := ConsumerOptions{Prefetch: uint16(c.prefetch), Priority: c.priority, NoAck: c.noAck, Sink: c.sink}
	if p.linkCredit && p.r.IntN(4) > 0 {
		o.Credit, c.hasLinkCredit, c.prefetch = true, true, 0
	} else if p.r.IntN(2) == 0 {
		c.sink.channel, o.Channel = &p.channel, &p.channel
	}
	c.c, _ = p.q.Attach(o)
	c.c.Start()
	p.sched.runPageIns()
	p.check(p.model.dispatch(p.model.credit()))
}

func (p *modelRunner) cancelOne() {
	if len(p.model.consumers) == 0 {
		return
	}
	i := p.r.IntN(len(p.model.consumers))
	c := p.model.consumers[i]
	p.model.consumers = slices.Delete(p.model.consumers, i, i+1)
	p.model.activate()
	if p.r.IntN(2) == 0 {
		p.logStep("cancel")
		c.c.Cancel()
		p.sched.runPageIns()
		p.check(p.model.dispatch(p.model.credit()))
	}
	p.release(c)
}

func (p *modelRunner) release(c *naiveConsumer) {
	p.logStep("release")
	c.c.Release()
	p.sched.runPageIns()
	for _, id := range slices.Sorted(maps.Keys(c.unacked)) {
		p.model.requeue(c.unacked[id], causeConsumerLost)
	}
	p.check(p.model.serve())
}

func (p *modelRunner) getOne() {
	noAck := p.r.IntN(2) == 0
	p.logStep("get noAck=%v", noAck)
	p.model.expire()
	want := ""
	m := p.model.head()
	if m != nil {
		if want = m.text(); p.model.quorum && !p.model.rules43 && m.count == 0 {
			want += "#0"
		}
	}
	var got string
	p.q.Get(p.getter.c, noAck, func(d Delivery, _ int, ok bool) {
		if !ok {
			return
		}
		if got = string(d.Body); d.Redelivered {
			got += "*"
		}
		got += formatCounts(d.Props)
		if !noAck && m != nil {
			p.model.step++
			p.recordDelivery(p.getter, m, d.ID, p.model.step)
		}
	})
	p.sched.runPageIns()
	if got != want {
		p.fail("get %q, want %q", got, want)
	}
	switch {
	case m != nil && noAck:
		p.model.remove(m)
	case m != nil:
		p.model.front = slices.DeleteFunc(p.model.front, func(x *naiveMessage) bool { return x == m })
	}
	if m != nil {
		p.model.tick() // messages that expired behind it are removed now
	}
	p.check(nil)
}

func (p *modelRunner) takeDeadLetters() {
	for {
		tasks := p.q.TakeTasks(3)
		if len(tasks) == 0 {
			break
		}
		b := NewBatch()
		for _, o := range tasks {
			got := string(o.Content.Body) + " " + o.Reason
			if o.Kind != TaskDeadLetter || len(p.model.deadLetters) == 0 || got != p.model.deadLetters[0] {
				p.fail("dead letter %q kind %d, want %v", got, o.Kind, p.model.deadLetters)
			}
			p.model.deadLetters = p.model.deadLetters[1:]
			i := slices.IndexFunc(p.model.messages,
				func(m *naiveMessage) bool { return m.leaving && m.body == string(o.Content.Body) })
			p.model.remove(p.model.messages[i])
			b.FinishDeadLetter(p.q, o.Seq)
		}
		b.Commit(p.log)
	}
	if len(p.model.deadLetters) > 0 {
		p.fail("missing dead letters: %v", p.model.deadLetters)
	}
	p.checkCounts()
}

// disturbStorage makes changes that clients must not notice: it evicts records from the log's cache
// and relocates some.
func (p *modelRunner) disturbStorage() {
	p.logStep("relocate records")
	p.log.cached = p.log.end
	if p.r.IntN(2) == 0 {
		p.reclaim()
		return
	}
	for _, pos := range slices.Sorted(maps.Keys(p.log.records)) {
		if r := p.log.records[pos]; r.live > 0 && p.r.IntN(2) == 0 {
			p.move(r)
		}
	}
}

// move relocates a record. If its message is unacked, the ControlDelivered is rewritten after those
// of the other messages, which changes the order of recovery.
func (p *modelRunner) move(r *memoryRecord) {
	Relocate([]*Queue{p.q}, r.pos, r.refs, func(live []uint64) uint64 { return p.log.move(r.pos, live) })
	for _, m := range p.model.messages {
		if m.sentLogged && bytes.HasSuffix(r.payload, []byte(m.body)) {
			p.model.step++
			m.sentStep = p.model.step
		}
	}
}

// reclaim relocates the live records in the oldest part of the log and discards that part.
func (p *modelRunner) reclaim() {
	old := p.log.order[:p.r.IntN(len(p.log.order)+1)]
	p.log.order = p.log.order[len(old):]
	for _, o := range old {
		if r, ok := o.(*memoryRecord); ok && p.log.records[r.pos] == r && r.live > 0 {
			p.move(r)
		}
	}
}

func (p *modelRunner) rareStep() {
	switch p.r.IntN(4) {
	case 0:
		p.logStep("purge")
		want := 0
		for _, m := range slices.Clone(p.model.messages) {
			if m.ready() || m.retrying() || m.deadLetterRefused {
				want++
				p.model.remove(m)
				p.model.deadLetters = slices.DeleteFunc(p.model.deadLetters,
					func(d string) bool { return d == m.body+" "+m.reason })
			}
		}
		if n, _ := p.q.Purge(); n != want {
			p.fail("purged %d of %d", n, want)
		}
		p.model.front = nil
		p.check(nil)
	case 1:
		if p.replicated {
			p.failover()
		} else {
			p.restart(p.r.IntN(2) == 0)
		}
	case 2:
		if p.model.atLeastOnce {
			p.waitForTargets()
		}
	}
}

// restart simulates a clean shutdown or a crash, and replays the log.
func (p *modelRunner) restart(clean bool) {
	if !p.durable {
		return
	}
	p.logStep("restart clean=%v", clean)
	if clean {
		for len(p.model.consumers) > 0 {
			p.cancelOne()
		}
		p.release(p.getter)
		p.q.Close()
	}
	clear(p.sched.ticks)
	p.sched.pageIns = nil
	p.q = p.queue(1, true, p.args)
	p.log.restore(map[uint64]*Queue{1: p.q}, clean)
	p.model.consumers, p.model.active, p.model.deadLetters = nil, nil, nil
	p.model.messages = slices.DeleteFunc(p.model.messages, func(m *naiveMessage) bool { return !m.persistent })
	p.epoch++
	if p.model.keys != nil {
		p.model.keys.restart(p.model)
	}
	for _, m := range p.model.messages {
		m.consumer, m.leaving = nil, false
		m.delivered = m.delivered || !clean
	}
	p.model.restart()
	p.model.trim()
	p.model.tick()
	p.getter = &naiveConsumer{c: p.q.NewGetter(), sink: newSink(), unacked: map[uint64]*naiveMessage{}}
	p.check(nil)
}
