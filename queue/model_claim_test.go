package queue

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// TestClaimsAgainstNaiveModel checks that consumers keep their unacknowledged messages across a
// failover.
//
//tier:slow
func TestClaimsAgainstNaiveModel(t *testing.T) {
	ttl, dlx, length := table("x-message-ttl", int32(45))[0], table("x-dead-letter-exchange",
		"d")[0], table("x-max-length", int32(4))[0]
	for _, c := range []struct {
		name string
		args message.Table
	}{
		{"classic", nil},
		{"classic with ttl, length and dead letters", message.Table{ttl, length, dlx}},
		{"classic with priorities", append(table("x-max-priority", int32(3)), dlx)},
		{"classic with single active", append(table("x-single-active-consumer", true), dlx)},
		{"quorum", message.Table{quorumArg, dlx}},
		{"quorum with limit, ttl and length", append(table("x-delivery-limit", int32(2)), quorumArg, ttl, length, dlx)},
		{"quorum with single active", append(table("x-single-active-consumer", true), quorumArg, dlx)},
		{"quorum with retry of nacks", append(table("x-delayed-retry-type", "returned", "x-delayed-retry-min",
			int32(20), "x-delivery-limit", int32(3)), quorumArg, dlx)},
		{"at-least-once dead letters", append(table("x-dead-letter-strategy", "at-least-once", "x-overflow",
			"reject-publish"), quorumArg, dlx, ttl)},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range testkit.Seeds[uint64](0, 12, 4) {
				rules := []Rules{Rules310, Rules43}[seed%2]
				p := &modelRunner{fixture: &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(),
					rules: rules, replicated: true},
					r: rand.New(rand.NewPCG(seed, 1)), model: newNaive(rules, c.args), durable: true, args: c.args}
				p.q = p.queue(1, true, c.args)
				p.run(seed)
			}
		})
	}
}

// claimant is a consumer or getter whose queue has failed over.
type claimant struct {
	*naiveConsumer
	ids  []uint64 // its unacknowledged delivery IDs, ascending
	seqs []uint64 // the corresponding sequence numbers
}

func newClaimant(c *naiveConsumer) claimant {
	k := claimant{naiveConsumer: c}
	for id := range c.unacked {
		k.ids = append(k.ids, id)
	}
	slices.Sort(k.ids)
	for _, id := range k.ids {
		k.seqs = append(k.seqs, c.c.Seq(id))
	}
	return k
}

// failover discards the queue, as if its node had gone down, and rebuilds it from the log. Only
// some of the consumers return.
func (p *modelRunner) failover() {
	p.logStep("failover")
	p.handleDeadLetters()
	getter, all := newClaimant(p.getter), []claimant(nil)
	for _, c := range p.model.consumers {
		all = append(all, newClaimant(c))
	}
	clear(p.sched.ticks)
	p.sched.pageIns = nil
	p.q = p.queue(1, true, p.args)
	p.log.replay(map[uint64]*Queue{1: p.q})
	placeholder := p.q.HoldUnclaimed(p.loggedAsDelivered(append(all, getter)))
	p.q.FinishRestore(true)
	p.model.consumers, p.model.active = nil, nil
	p.reopenModel()
	p.check(nil)

	var unclaimed []*naiveMessage
	p.getter.c = p.q.NewGetter()
	unclaimed = append(unclaimed, p.claim(getter, placeholder)...)
	for _, k := range all {
		if p.r.IntN(4) == 0 { // this consumer's node is down too
			for _, id := range k.ids {
				unclaimed = append(unclaimed, k.unacked[id])
			}
			continue
		}
		o := k.c.Options()
		o.LastServed = uint64(k.lastServed)
		k.c, _ = p.q.Attach(o)
		unclaimed = append(unclaimed, p.claim(k, placeholder)...)
		p.model.consumers = append(p.model.consumers, k.naiveConsumer)
		if k.lastServed > 0 && (p.model.active == nil || k.lastServed > p.model.active.lastServed) {
			p.model.active = k.naiveConsumer
		}
	}
	if p.model.singleActive && p.model.active == nil && len(p.model.consumers) > 0 {
		p.model.active = p.model.consumers[0]
	}
	p.model.activate()
	early := p.r.IntN(2) == 0
	if early {
		p.start()
		if p.model.singleActive {
			p.check(nil) // nothing is delivered until the active consumer is known
		} else {
			p.check(p.model.dispatch(p.model.credit()))
		}
	}
	p.releaseUnclaimed(placeholder, unclaimed)
	if !early {
		p.start()
		p.check(p.model.dispatch(p.model.credit()))
	}
}

// loggedAsDelivered returns the messages that the log records as delivered, and checks that they
// are the ones that the consumers have not acknowledged.
func (p *modelRunner) loggedAsDelivered(all []claimant) []uint64 {
	var unacked, sent []uint64
	for _, k := range all {
		unacked = append(unacked, k.seqs...)
	}
	slices.Sort(unacked)
	for seq, e := p.q.state.index.nextLive(1); e != nil; seq, e = p.q.state.index.nextLive(seq + 1) {
		if e.meta&metaSentLogged != 0 && p.q.state.loggedCauses[seq].cause == 0 && !p.q.state.parked.has(seq) {
			sent = append(sent, seq)
		}
	}
	if !slices.Equal(unacked, sent) {
		p.fail("the log records %v as delivered, want %v", sent, unacked)
	}
	return sent
}

// reopenModel applies a restart to the model, but leaves unacknowledged messages with their
// consumers.
func (p *modelRunner) reopenModel() {
	var unacked []*naiveMessage
	p.model.messages = slices.DeleteFunc(p.model.messages, func(m *naiveMessage) bool {
		if m.consumer != nil {
			unacked = append(unacked, m)
		}
		return m.consumer != nil
	})
	p.model.deadLetters = nil
	for _, m := range p.model.messages {
		m.leaving = false
	}
	p.model.restart()
	p.model.messages = append(p.model.messages, unacked...)
	slices.SortStableFunc(p.model.messages, (*naiveMessage).compare)
	p.model.trim()
	p.model.tick()
}

// claim claims most of the deliveries of k and returns the messages that it leaves unclaimed.
func (p *modelRunner) claim(k claimant, placeholder *Consumer) (unclaimed []*naiveMessage) {
	k.c.ResumeAfterID(k.last)
	for i, id := range k.ids {
		if p.r.IntN(8) == 0 {
			unclaimed = append(unclaimed, k.unacked[id])
			delete(k.unacked, id)
			continue
		}
		if !p.q.Claim(k.c, id, k.seqs[i], placeholder) {
			p.fail("%s cannot be claimed", k.unacked[id].body)
		}
		if p.q.Claim(k.c, id, k.seqs[i], placeholder) {
			p.fail("%s can be claimed twice", k.unacked[id].body)
		}
	}
	return unclaimed
}

// start starts all consumers in descending priority order.
func (p *modelRunner) start() {
	all := slices.Clone(p.model.consumers)
	slices.SortStableFunc(all, func(a, b *naiveConsumer) int { return cmp.Compare(b.priority, a.priority) })
	for _, c := range all {
		c.c.Start()
	}
	p.sched.runPageIns()
}

// releaseUnclaimed releases the placeholder, which requeues the unclaimed messages.
func (p *modelRunner) releaseUnclaimed(placeholder *Consumer, unclaimed []*naiveMessage) {
	placeholder.Release()
	p.sched.runPageIns()
	slices.SortFunc(unclaimed, func(a, b *naiveMessage) int { return cmp.Compare(a.serial, b.serial) })
	for _, m := range unclaimed {
		p.model.requeue(m, causeUnreceived)
	}
	if p.model.consumers == nil || !slices.ContainsFunc(p.model.consumers,
		func(c *naiveConsumer) bool { return c.c.started }) {
		p.model.trim()
		p.check(nil)
		return
	}
	p.check(p.model.serve())
}

// TestClaimedDeliveriesTimeOut checks that a consumer that returns after a failover gets its full
// timeout again and can settle its claimed deliveries.
func TestClaimedDeliveriesTimeOut(t *testing.T) {
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), replicated: true}
	f.q = f.queue(1, true, nil)
	f.publish("1", "2", "3")
	f.getN(f.q.NewGetter(), 2)
	f.q = f.queue(1, true, nil)
	f.q.SetConsumerTimeout(time.Minute)
	f.log.replay(map[uint64]*Queue{1: f.q})
	placeholder := f.q.HoldUnclaimed([]uint64{1, 2})
	f.q.FinishRestore(true)

	s := newSink()
	c, err := f.q.Attach(ConsumerOptions{Sink: s, Prefetch: 2})
	if err != nil {
		t.Fatal(err)
	}
	timeouts := 0
	c.OnTimeout(func(time.Duration) { timeouts++ })
	c.ResumeAfterID(9)
	if !f.q.Claim(c, 4, 1, placeholder) || !f.q.Claim(c, 7, 2, placeholder) || f.q.Claim(c, 8, 3, placeholder) {
		t.Error("exactly the placeholder's messages must be claimable")
	}
	placeholder.Release()
	c.Start()
	for second := range 66 {
		f.sched.advance(time.Second)
		if second < 59 {
			equal(t, timeouts, 0)
		}
	}
	equal(t, timeouts, 1)
	equal(t, s.take(), "[]") // its prefetch is exhausted
	f.settle(func(b *Batch) { b.Settle(c, 1, 4) })
	equal(t, s.ids, "[10]")
	equal(t, s.take(), "[3]")
	f.settle(func(b *Batch) { b.Nack(c, 5, 9) })
	equal(t, s.take(), "[2*]")
	c.Release()
	f.checkCounts(2, 0)
}
