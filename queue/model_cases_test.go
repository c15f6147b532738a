package queue

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

//tier:slow
func TestAgainstNaiveModel(t *testing.T) {
	ttl := message.Field{Name: "x-message-ttl", Value: int32(45)}
	dlx := message.Field{Name: "x-dead-letter-exchange", Value: "d"}
	length := message.Field{Name: "x-max-length", Value: int32(4)}
	for _, c := range []struct {
		name    string
		durable bool
		args    message.Table
	}{
		{"transient", false, nil},
		{"durable", true, nil},
		{"transient with ttl and dead letters", false, message.Table{ttl, dlx}},
		{"durable with dead letters", true, message.Table{dlx}},
		{"durable with ttl and dead letters", true, message.Table{ttl, dlx}},
		{"durable with length", true, message.Table{length, dlx}},
		{"transient with bytes and ttl", false, append(table("x-max-length-bytes", int32(12)), ttl, dlx)},
		{"durable with bytes", true, append(table("x-max-length-bytes", int32(12)), dlx)},
		{"single active", true, append(table("x-single-active-consumer", true), dlx)},
		{"quorum with single active and length", true,
			append(table("x-single-active-consumer", true), quorumArg, length, dlx)},
		{"durable with priorities", true, append(table("x-max-priority", int32(3)), dlx)},
		{"transient with priorities, ttl and length", false,
			append(table("x-max-priority", int32(2)), ttl, length, dlx)},
		{"durable with priorities, ttl and bytes", true,
			append(table("x-max-priority", int32(9), "x-max-length-bytes", int32(12)), ttl)},
		{"expiring anywhere", true, append(table("x-expire-anywhere", true), dlx)},
		{"expiring anywhere, with ttl, priorities and length", false,
			append(table("x-expire-anywhere", true, "x-max-priority", int32(2)), dlx, ttl, length)},
		{"quorum, expiring anywhere", true,
			append(table("x-expire-anywhere", true, "x-delivery-limit", int32(2)), quorumArg, dlx, ttl)},
		{"retry of nacks", true, append(table("x-delayed-retry-type", "returned", "x-delayed-retry-min",
			int32(20)), dlx)},
		{"retry of nacks, with ttl, limit, length and priorities", true,
			append(table("x-delayed-retry-type", "returned",
				"x-delayed-retry-min", int32(20), "x-delivery-limit", int32(2), "x-max-priority", int32(2)), dlx,
				length, ttl)},
		{"quorum with retry of nacks, expiring anywhere", true, append(table("x-delayed-retry-type", "returned",
			"x-delayed-retry-min", int32(20), "x-delivery-limit", int32(2), "x-expire-anywhere", true), dlx,
			ttl, quorumArg)},
		{"quorum", true, message.Table{quorumArg, dlx}},
		{"quorum with ttl and length", true, message.Table{quorumArg, dlx, ttl, length}},
		{"quorum with limit", true, append(table("x-delivery-limit", int32(2)), quorumArg, dlx)},
		{"quorum with limit, ttl and length", true,
			append(table("x-delivery-limit", int32(1)), quorumArg, ttl, length)},
		{"durable rejecting", true, append(table("x-overflow", "reject-publish"), length)},
		{"durable with reject-publish-dlx", true, append(table("x-overflow", "reject-publish-dlx"), length, dlx, ttl)},
		{"deduplicating", true, append(table("x-message-deduplication", true), dlx, ttl)},
		{"transient, deduplicating", false, append(table("x-message-deduplication", true), length)},
		{"dedup with size window", true, append(table("x-message-deduplication", true, "x-cache-size", int32(3)), dlx)},
		{"dedup with time window", true, append(table("x-message-deduplication", true, "x-cache-ttl", int32(50)), dlx)},
		{"quorum with dedup size and time window", true, append(table("x-message-deduplication", true,
			"x-cache-size", int32(3), "x-cache-ttl", int32(70)), dlx, quorumArg)},
		{"at-least-once with drop-head", true, table("x-dead-letter-at-least-once", true,
			"x-dead-letter-exchange", "dlx", "x-max-length", int32(6))},
		{"at-least-once dead letters", true, append(table("x-dead-letter-strategy", "at-least-once",
			"x-overflow", "reject-publish"), quorumArg, dlx, ttl)},
		{"at-least-once dead letters with limits", true,
			append(table("x-dead-letter-strategy", "at-least-once", "x-overflow", "reject-publish",
				"x-delivery-limit", int32(1)), quorumArg, dlx, length)},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range testkit.Seeds[uint64](0, 10, 2) {
				runSeed(t, seed, Rules310, c.durable, c.args)
				if slices.Contains(c.args, quorumArg) {
					runSeed(t, seed, Rules43, c.durable, c.args)
				}
			}
		})
	}
}

// TestRandomArgumentsAgainstModel runs the model test on queues with random arguments.
//
//tier:slow
func TestRandomArgumentsAgainstModel(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 400, 60) {
		durable, args := randomArguments(rand.New(rand.NewPCG(seed, 2)))
		runSeed(t, seed, []Rules{Rules310, Rules43}[seed%2], durable, args)
	}
}

// randomArguments returns a random but valid combination of queue arguments.
func randomArguments(r *rand.Rand) (durable bool, args message.Table) {
	for {
		args = nil
		add := func(oneIn int, more ...any) {
			if r.IntN(oneIn) == 0 {
				args = append(args, table(more...)...)
			}
		}
		add(2, "x-queue-type", "quorum")
		add(2, "x-dead-letter-exchange", "d")
		add(3, "x-message-ttl", int32(45))
		add(3, "x-max-length", int32(4))
		add(4, "x-max-length-bytes", int32(12))
		add(2, "x-overflow", []string{"drop-head", "reject-publish", "reject-publish", "reject-publish-dlx"}[r.IntN(4)])
		add(2, "x-dead-letter-strategy", "at-least-once")
		add(3, "x-max-priority", int32(2))
		add(3, "x-single-active-consumer", true)
		add(3, "x-expire-anywhere", true)
		add(3, "x-delayed-retry-type", "returned", "x-delayed-retry-min", int32(20))
		add(3, "x-delivery-limit", int32(1+r.IntN(2)))
		add(3, "x-message-deduplication", true)
		add(3, "x-cache-size", int32(3))
		add(3, "x-cache-ttl", int32(60))
		a, err := ParseArguments("/", "q", args)
		durable = r.IntN(4) > 0
		if err == nil && a.CheckFlags("/", "q", durable, false, false) == nil {
			return durable, args
		}
	}
}

func runSeed(t *testing.T, seed uint64, rules Rules, durable bool, args message.Table) {
	p := &modelRunner{fixture: newFixtureWithRules(t, rules, durable, args), r: rand.New(rand.NewPCG(seed, 1)),
		model: newNaive(rules, args), durable: durable, args: args}
	p.run(seed)
}

func (p *modelRunner) run(seed uint64) {
	p.logStep("seed %d rules %d %v", seed, p.rules, p.args)
	if p.model.atLeastOnce {
		p.targets = []*Queue{p.queue(2, false, nil), p.queue(3, false, nil)}
	}
	p.getter = &naiveConsumer{c: p.q.NewGetter(), sink: newSink(), unacked: map[uint64]*naiveMessage{}}
	for range 300 {
		p.step()
	}
	p.drainDeadLetters()
	if live, want := p.log.liveRefs(), len(p.model.persistent())+p.q.keys.count(); p.durable && live != want {
		p.fail("%d live references in the log, want %d", live, want)
	}
	if _, u := p.model.counts(); p.q.arena.liveBytes == 0 && u == 0 && p.q.arena.allocated > smallChunkSize {
		p.fail("empty arena keeps %d bytes", p.q.arena.allocated)
	}
}

func (n *naiveQueue) persistent() (out []*naiveMessage) {
	for _, m := range n.messages {
		if m.persistent {
			out = append(out, m)
		}
	}
	return out
}
