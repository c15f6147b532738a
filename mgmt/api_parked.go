package mgmt

import (
	"cmp"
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
func (c *request) purgeParkedDelayed() error { return c.checkAndPurgeParked(c.purgeLocalParked) }

func (c *request) purgeLocalParked() error {
	return c.respondChange(fromAMQPError(c.broker().PurgeParkedDelayed(c.vhost(), c.exchangeName())))
}

// checkAndPurgeParked calls purge. The node that the client has asked counts and records it for the whole cluster.
func (c *request) checkAndPurgeParked(purge func() error) error {
	if err := c.checkExchangeAccess(broker.Write); err != nil {
		return err
	}
	if c.peer != nil {
		return purge()
	}
	n, unknown, _ := c.countParkedDelayed() // it has no error
	if err := c.checkSeen(func() (int, string, error) { return n, unknown, nil }); err != nil {
		return err
	}
	err := purge()
	if n > 0 {
		c.audit(broker.MessagesDiscarded, "", n, "exchange", c.exchangeName(), "from", queue.StateParked, "error", err)
	}
	return err
}

// parkedExchangeFindings is the finding parked_messages for exchanges. Package diagnose has it for queues.
func (d *diagnosis) parkedExchangeFindings() (all []diagnose.Finding) {
	for _, p := range d.broker.Views.ParkedBacklogs() {
		if !p.IsExchange {
			continue
		}
		f := diagnose.Parked(&p).In(p.VHost)
		f.Exchange, f.Delayed = cmp.Or(p.Name, defaultExchange), true
		all = append(all, f)
	}
	return all
}

// idleBacklogFindings names what can be deleted to clear the disk alarm. They are findings of their own, because only
// the users of a virtual host may see the names of its queues.
func (d *diagnosis) idleBacklogFindings() (all []diagnose.Finding) {
	if !slices.Contains(d.broker.Alarms.Raised(), broker.DiskAlarm) {
		return nil
	}
	for _, b := range d.broker.Views.IdleBacklogs() {
		f := diagnose.New("idle_backlog", "backlog", b.Text, "messages", b.Messages, "bytes", b.Bytes,
			"command", b.Command).In(b.VHost)
		f.Messages = b.Messages
		all = append(all, f)
	}
	return all
}
