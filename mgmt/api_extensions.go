package mgmt

import (
	"encoding/json"
	"slices"

	"github.com/leveretmq/leveret/broker"
)

// The endpoints below /api/leveret are Leveret extensions. This file has the short handlers. Longer
// ones, such as browse and redrive, have their own files.

// traceRoute shows where a message would be routed, without publishing one.
func (c *request) traceRoute() error {
	b, err := c.readObject()
	if err != nil {
		return err
	}
	key, err := b.getString("routing_key")
	if err != nil {
		return err
	}
	headers, err := parseTable("headers", b["headers"])
	if err != nil {
		return err
	}
	if len(key) > maxNameBytes {
		return badRequest("routing_key is longer than 255 bytes")
	}
	r, ok := c.broker().TraceRoute(c.vhost(), c.exchangeName(), key, headers)
	if !ok {
		return notFound()
	}
	via := []object{}
	for i := range r.Via {
		bd := &r.Via[i]
		via = append(via, object{{"queue", bd.Dest}, {"exchange", bd.Source}, {"routing_key", bd.Key},
			{"properties_key", propertiesKey(bd)}})
	}
	return c.respond(object{{"queues", r.Queues}, {"exchanges", r.Exchanges}, {"via", via}})
}

// raiseAlarm and clearAlarm set and clear a memory or disk alarm manually.
func (c *request) raiseAlarm() error { return c.setAlarm(true) }

func (c *request) clearAlarm() error { return c.setAlarm(false) }

func (c *request) setAlarm(raised bool) error {
	switch a := broker.Alarm(c.vars["alarm"]); a {
	case broker.DiskAlarm, broker.MemoryAlarm:
		c.broker().Alarms.Force(a, raised)
		return c.respondNoContent()
	}
	return notFound()
}

// importReport responds with the result of the last definitions import.
func (c *request) importReport() error {
	raw, err := json.Marshal(c.broker().LastImport())
	if err != nil {
		return err
	}
	return c.respond(json.RawMessage(raw))
}

// unroutable lists the most recent publishes that were not routed to any queue.
func (c *request) unroutable() error {
	all := c.broker().Views.Unroutable(c.vhost())
	if all == nil {
		return notFound()
	}
	items := list{}
	for _, u := range all {
		items = append(items, object{{"exchange", u.Exchange}, {"routing_key", u.RoutingKey}, {"headers", u.Headers},
			{"mandatory", u.Mandatory},
			{"count", u.Count}, {"first_at", u.First.UnixMilli()}, {"last_at", u.Last.UnixMilli()}})
	}
	for _, t := range c.peerResponses {
		remote, _ := t.body.(list)
		items = append(items, remote...)
	}
	if c.peerResponses != nil {
		slices.SortStableFunc(items, func(x, y any) int {
			return -sortKeyOf(member(x, "last_at")).compare(sortKeyOf(member(y, "last_at")))
		})
	}
	return c.respond(items)
}

func (c *request) clearUnroutable() error {
	c.broker().Views.ClearUnroutable(c.vhost())
	return c.respondNoContent()
}
