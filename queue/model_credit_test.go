package queue

import (
	"math/rand/v2"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestLinkCreditAgainstModel runs the model test with consumers that have link credit.
//
//tier:slow
func TestLinkCreditAgainstModel(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 150, 30) {
		durable, args := randomArguments(rand.New(rand.NewPCG(seed, 3)))
		rules := []Rules{Rules310, Rules43}[seed%2]
		p := &modelRunner{fixture: newFixtureWithRules(t, rules, durable, args), r: rand.New(rand.NewPCG(seed, 1)),
			model: newNaive(rules, args), durable: durable, args: args, linkCredit: true}
		p.run(seed)
	}
}

// grantSome gives a random consumer a new limit, which may be lower, and sometimes drains it.
func (p *modelRunner) grantSome() {
	if len(p.model.consumers) == 0 {
		return
	}
	c := p.model.consumers[p.r.IntN(len(p.model.consumers))]
	if !c.hasLinkCredit {
		return
	}
	drain := p.r.IntN(3) == 0
	c.limit = c.last + uint64(p.r.IntN(6))
	p.logStep("grant limit=%d drain=%v", c.limit, drain)
	var replies []uint64
	c.c.Grant(c.limit, drain, func(last uint64, _ int) { replies = append(replies, last) })
	p.sched.runPageIns()
	p.check(p.model.serve())
	if len(replies) != 1 || drain && replies[0] != c.last {
		p.fail("the replies report the last deliveries %v, want one with %d", replies, c.last)
	}
	if drain {
		c.limit = c.last
	}
}
