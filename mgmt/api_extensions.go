package mgmt

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
)

// The endpoints below /api/leveret are Leveret extensions. This file has the short handlers. Longer
// ones, such as browse and redrive, have their own files.

// traceRoute shows where a message would be routed, without publishing one.
func (c *request) traceRoute(in *api.RouteRequest) (*api.Route, error) {
	headers, err := parseTable("headers", in.Headers)
	if err != nil {
		return nil, err
	}
	if len(in.RoutingKey) > maxNameBytes {
		return nil, badRequest("routing_key is longer than 255 bytes")
	}
	r, ok := c.broker().TraceRoute(c.vhost(), c.exchangeName(), in.RoutingKey, headers)
	if !ok {
		return nil, notFound()
	}
	via := mapped(r.Via, func(b *meta.Binding) api.RouteBinding {
		return api.RouteBinding{Queue: b.Dest, Exchange: b.Source, RoutingKey: b.Key, PropertiesKey: propertiesKey(b)}
	})
	return &api.Route{Queues: r.Queues, Exchanges: r.Exchanges, Via: via}, nil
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
func (c *request) importReport() (report api.ImportReport, _ error) {
	raw, _ := json.Marshal(c.broker().LastImport()) // cannot fail: it has only names and numbers
	err := json.Unmarshal(raw, &report)
	return report, err
}

// unroutable lists the most recent publishes that were not routed to any queue.
func (c *request) unroutable() (rows []api.Unroutable, _ error) {
	all := c.broker().Views.Unroutable(c.vhost())
	if all == nil {
		return nil, notFound()
	}
	for _, u := range all {
		rows = append(rows, api.Unroutable{Exchange: u.Exchange, RoutingKey: u.RoutingKey, Headers: u.Headers,
			Mandatory: u.Mandatory, Count: u.Count, FirstAt: u.First.UnixMilli(), LastAt: u.Last.UnixMilli()})
	}
	for _, remote := range peerResults[[]api.Unroutable](c) {
		rows = append(rows, remote...)
	}
	if c.peerResponses != nil {
		slices.SortStableFunc(rows, func(x, y api.Unroutable) int { return cmp.Compare(y.LastAt, x.LastAt) })
	}
	return rows, nil
}

func (c *request) clearUnroutable() error {
	c.broker().Views.ClearUnroutable(c.vhost())
	return c.respondNoContent()
}
