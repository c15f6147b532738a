package mgmt

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/fault"
	"github.com/leveretmq/leveret/internal/units"
)

// This file has the endpoints of testing mode.

func (c *request) checkTestingMode() error {
	if c.broker().Faults.Injector() == nil {
		return badRequest("testing mode is off; " + broker.TestingModeAdvice)
	}
	return nil
}

// faults lists the fault rules of a virtual host with their counters. In a cluster, it adds up the counters
// of the nodes that are in testing mode; the other nodes respond with an error.
func (c *request) faults() error {
	if err := c.checkTestingMode(); err != nil {
		return err
	}
	set := c.broker().Faults.Of(c.vhost())
	if set == nil {
		return notFound()
	}
	rules, headerHits := set.Status()
	nodes := []string{c.srv.nodeName()}
	for _, peer := range c.peerResponses {
		nodes = append(nodes, peer.node)
		headerHits += countMember(peer.body, "header_hits")
		remote, _ := member(peer.body, "rules").(list)
		for _, r := range remote {
			name := stringMember(r, "name")
			if i := slices.IndexFunc(rules, func(s fault.Status) bool { return s.Name == name }); i >= 0 {
				rules[i].Matches += countMember(r, "matches")
				rules[i].Hits += countMember(r, "hits")
			}
		}
	}
	slices.Sort(nodes)
	items := list{}
	for _, r := range rules {
		var problem any
		if r.Err != nil {
			problem = r.Err.Error()
		}
		items = append(items, object{{"name", r.Name}, {"value", json.RawMessage(r.Value)}, {"matches", r.Matches},
			{"hits", r.Hits}, {"error", problem}})
	}
	return c.respond(object{{"rules", items}, {"header_hits", headerHits}, {"nodes", nodes}})
}

func countMember(o any, name string) int64 {
	n, _ := member(o, name).(int64)
	return n
}

// advanceClock moves the broker's clock forward, and responds when the timers that became due have fired.
func (c *request) advanceClock() error {
	if err := c.checkTestingMode(); err != nil {
		return err
	}
	b, err := c.readObject("ms")
	if err != nil {
		return err
	}
	ms, err := b.getQuantity("ms", units.Milliseconds)
	if limit := fault.MaxAdvance.Milliseconds(); err != nil || ms > limit {
		return badField("ms", fmt.Sprintf("must be an integer from 0 to %d, or a duration such as 1h30m", limit))
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(c.srv.shutdownCtx, cancel)() // Shutdown waits for this request
	offset, err := c.srv.opt.Node.AdvanceClock(ctx, time.Duration(ms)*time.Millisecond)
	if err != nil {
		return badRequest(err.Error())
	}
	return c.respond(object{{"now", c.broker().Now().UnixMilli()}, {"offset_ms", offset.Milliseconds()}})
}

func faultsSpec() operationSpec {
	rule := objectSchema("name:string matches:integer hits:integer error:string?", field{"value", anySchema()})
	return operationSpec{response: objectSchema("header_hits:integer", field{"rules", arraySchema(rule)},
		field{"nodes", arraySchema(typeSchema("string"))})}
}
