package mgmt

import (
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/consumerwait"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/mgmt/api"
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
func (c *request) faults() (*api.Faults, error) {
	if err := c.checkTestingMode(); err != nil {
		return nil, err
	}
	set := c.broker().Faults.Of(c.vhost())
	if set == nil {
		return nil, notFound()
	}
	rules, headerHits := set.Status()
	all := &api.Faults{HeaderHits: headerHits, Nodes: []string{c.srv.nodeName()}}
	for _, r := range rules {
		all.Rules = append(all.Rules,
			api.FaultRule{Name: r.Name, Value: r.Value, Matches: r.Matches, Hits: r.Hits, Error: errorText(r.Err)})
	}
	for node, remote := range peerResults[api.Faults](c) {
		all.Nodes, all.HeaderHits = append(all.Nodes, node), all.HeaderHits+remote.HeaderHits
		for _, r := range remote.Rules {
			if i := slices.IndexFunc(rules, func(s fault.Status) bool { return s.Name == r.Name }); i >= 0 {
				all.Rules[i].Matches += r.Matches
				all.Rules[i].Hits += r.Hits
			}
		}
	}
	slices.Sort(all.Nodes)
	return all, nil
}

// advanceClock moves the broker's clock forward, and responds when the timers that became due have fired.
func (c *request) advanceClock(in *api.ClockAdvance) (*api.Clock, error) {
	if err := c.checkTestingMode(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(c.srv.shutdownCtx, cancel)() // Shutdown waits for this request
	wait := consumerwait.Default
	if in.WaitMillis != nil {
		wait = time.Duration(*in.WaitMillis) * time.Millisecond
	}
	offset, err := c.srv.opt.Node.AdvanceClock(ctx, time.Duration(in.Millis)*time.Millisecond, wait)
	if err != nil {
		return nil, badRequest(err.Error())
	}
	return &api.Clock{Now: c.broker().Now().UnixMilli(), OffsetMillis: offset.Milliseconds()}, nil
}
