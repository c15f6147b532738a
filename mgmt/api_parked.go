package mgmt

import (
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/queue"
)

// parseState returns the state that a filter selects. "dead_letter" is the former name of "parked".
func parseState(name string) string {
	if name == "dead_letter" {
		return queue.StateParked
	}
	return name
}

// parkedReasons formats the number of parked messages for each reason that has any.
func parkedReasons(s *queue.ParkedStats) object {
	o := object{}
	for reason, n := range s.Reasons() {
		o = append(o, field{reason.String(), n})
	}
	return o
}

// listParkedDelayed lists the due messages of an exchange that no queue has accepted.
func (c *request) listParkedDelayed(in *api.DelayedQuery) (*api.Counted[api.ParkedMessage], error) {
	if err := c.checkExchangeAccess(broker.Read); err != nil {
		return nil, err
	}
	parked, total, err := c.broker().ParkedDelayedMessages(c.r.Context(), c.vhost(), c.exchangeName(), in.Limit)
	if err != nil {
		return nil, fromAMQPError(err)
	}
	all := &api.Counted[api.ParkedMessage]{Total: total}
	for _, m := range parked {
		all.Items = append(all.Items, api.ParkedMessage{DueAt: m.Due.UnixMilli(), RoutingKey: m.RoutingKey,
			PayloadBytes: m.BodyBytes, Reason: m.Reason.String()})
	}
	return mergeDelayed(c, all, in.Limit, func(m api.ParkedMessage) int64 { return m.DueAt }), nil
}

// purgeParkedDelayed deletes those messages.
func (c *request) purgeParkedDelayed() error {
	if err := c.checkParkedPurge(); err != nil {
		return err
	}
	return c.respondChange(fromAMQPError(c.broker().PurgeParkedDelayed(c.vhost(), c.exchangeName())))
}

func (c *request) checkParkedPurge() error {
	if err := c.checkExchangeAccess(broker.Write); err != nil {
		return err
	}
	return c.checkSeen(c.countParkedDelayed)
}

// parkedExchangeFindings is the finding parked_messages for exchanges. Package diagnose has it for queues.
func (d *diagnosis) parkedExchangeFindings() (all []finding) {
	for _, p := range d.broker.Views.ParkedBacklogs() {
		if !p.IsExchange {
			continue
		}
		c := diagnose.Parked(&p)
		f := nodeFinding(c.Code, fmt.Sprintf("exchange %q in virtual host %q: %s", p.Name, p.VHost, c.Text), c.Fix, nil)
		for _, x := range c.Evidence {
			f.evidence = append(f.evidence, field{x.Name, x.Value})
		}
		f.queue.vhost, f.exchange, f.messages, f.immediate = p.VHost, p.Name, p.Messages, false
		if p.Name == "" {
			f.exchange = defaultExchange
		}
		all = append(all, f)
	}
	return all
}

// idleBacklogFindings names what can be deleted to clear the disk alarm. They are findings of their own, because only
// the users of a virtual host may see the names of its queues.
func (d *diagnosis) idleBacklogFindings() (all []finding) {
	if !slices.Contains(d.broker.Alarms.Raised(), broker.DiskAlarm) {
		return nil
	}
	for _, b := range d.broker.Views.IdleBacklogs() {
		f := nodeFinding("idle_backlog", fmt.Sprintf("the disk alarm is in effect, and no consumer frees the space of "+
			"%s in virtual host %q: %d messages, %d bytes", b.Text, b.VHost, b.Messages, b.Bytes),
			"if you do not need these messages, delete them with `"+b.Command+"`",
			object{{"backlog", b.Text}, {"messages", b.Messages}, {"bytes", b.Bytes}, {"command", b.Command}})
		f.queue.vhost, f.key, f.messages = b.VHost, b.Text, b.Messages
		all = append(all, f)
	}
	return all
}
