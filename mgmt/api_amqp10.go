package mgmt

import (
	"slices"

	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
)

// This file lists the sessions and links of AMQP 1.0 connections.

var sessionColumns = []column[*channelRow]{
	{"channel_number", func(s *channelRow) any { return int(s.Number) }},
	{"handle_max", func(s *channelRow) any { return int64(s.Session.HandleMax) }},
	{"next_incoming_id", func(s *channelRow) any { return int64(s.Session.NextIncomingID) }},
	{"incoming_window", func(s *channelRow) any { return int64(s.Session.IncomingWindow) }},
	{"next_outgoing_id", func(s *channelRow) any { return int64(s.Session.NextOutgoingID) }},
	{"remote_incoming_window", func(s *channelRow) any { return int64(s.Session.RemoteIncomingWindow) }},
	{"remote_outgoing_window", func(s *channelRow) any { return int64(s.Session.RemoteOutgoingWindow) }},
	{"outgoing_unsettled_deliveries", func(s *channelRow) any { return s.Unacked }},
	{"incoming_links", func(s *channelRow) any { return linkObjects(s.Session, true, incomingLink) }},
	{"outgoing_links", func(s *channelRow) any { return linkObjects(s.Session, false, outgoingLink) }},
}

// allSessionsColumns adds the fields that tell the sessions of several connections apart.
var allSessionsColumns = slices.Concat([]column[*channelRow]{
	{"connection_name", func(s *channelRow) any { return s.Connection.Name }},
	{"container_id", func(s *channelRow) any { return s.Connection.ContainerID }},
	{"user", func(s *channelRow) any { return s.Connection.User }},
	{"vhost", func(s *channelRow) any { return s.Connection.VHost }},
	{"node", func(s *channelRow) any { return s.c.srv.nodeName() }},
}, sessionColumns)

func linkObjects(
	s *frontend.AMQP10SessionView, incoming bool, describe func(*frontend.AMQP10LinkView) object,
) []object {
	all := []object{}
	for i := range s.Links {
		if l := &s.Links[i]; l.Incoming == incoming {
			all = append(all, describe(l))
		}
	}
	return all
}

func incomingLink(l *frontend.AMQP10LinkView) object {
	var address any // null for the anonymous terminus
	if l.Address != "" {
		address = l.Address
	}
	return object{{"handle", int64(l.Handle)}, {"link_name", l.Name}, {"snd_settle_mode", l.SettleMode},
		{"target_address", address}, {"max_message_size", linkSizeLimit(l)}, {"delivery_count", int64(l.DeliveryCount)},
		{"credit", int64(l.Credit)}, {"unconfirmed_messages", l.Unsettled}}
}

func outgoingLink(l *frontend.AMQP10LinkView) object {
	filters := []object{}
	for _, f := range l.Filters {
		filters = append(filters, filterObject(f))
	}
	return object{{"handle", int64(l.Handle)}, {"link_name", l.Name}, {"source_address", l.Address},
		{"queue_name", l.Queue}, {"send_settled", l.SettleMode == "settled"}, {"max_message_size", linkSizeLimit(l)},
		{"filter", filters}, {"delivery_count", int64(l.DeliveryCount)}, {"credit", int64(l.Credit)},
		{"unsettled_deliveries", l.Unsettled}}
}

func linkSizeLimit(l *frontend.AMQP10LinkView) any {
	if l.MaxMessageSize == 0 {
		return "unlimited"
	}
	return l.MaxMessageSize
}

// filterObject describes a filter. As in RabbitMQ, a map is a list of keys and values.
func filterObject(f frontend.AMQP10Filter) object {
	if f.Descriptor == "" {
		f.Descriptor = nil
	}
	if t, isMap := f.Value.(message.Table); isMap {
		pairs := []object{}
		for _, e := range t {
			pairs = append(pairs, object{{"key", e.Name}, {"value", e.Value}})
		}
		f.Value = pairs
	}
	return object{{"name", f.Name}, {"descriptor", f.Descriptor}, {"value", f.Value}}
}

// sessionRows returns the local sessions that the user may see. It asks no other node, because a session's fields do
// not include the status of its consumers.
func (c *request) sessionRows() []*channelRow {
	return slices.DeleteFunc(c.visibleRows(c.srv.opt.Clients.Channels()), func(s *channelRow) bool {
		return s.Session == nil
	})
}

func (c *request) allSessions() error { return respondRows(c, allSessionsColumns, c.sessionRows()) }

func (c *request) connectionSessions() error {
	v, err := c.findConnection()
	if err != nil {
		return err
	}
	if v.Protocol != frontend.AMQP10Protocol {
		return badRequest("connection does not use AMQP 1.0")
	}
	return respondRows(c, sessionColumns, slices.DeleteFunc(c.sessionRows(), func(s *channelRow) bool {
		return s.Connection.Name != v.Name
	}))
}

// sessionsSchema describes a list of sessions whose entries have the given fields in addition to sessionColumns.
func sessionsSchema(fields string) object {
	const common = "handle:integer link_name:string delivery_count:integer credit:integer "
	sizeLimit := field{"max_message_size", object{{"type", list{"integer", "string"}}}}
	filter := objectSchema("name:string", field{"descriptor", anySchema()}, field{"value", anySchema()})
	incoming := objectSchema(common+"snd_settle_mode:string target_address:string? unconfirmed_messages:integer",
		sizeLimit)
	outgoing := objectSchema(common+"source_address:string queue_name:string send_settled:boolean "+
		"unsettled_deliveries:integer", sizeLimit, field{"filter", arraySchema(filter)})
	return arraySchema(objectSchema(fields+" channel_number:integer handle_max:integer next_incoming_id:integer "+
		"incoming_window:integer next_outgoing_id:integer remote_incoming_window:integer remote_outgoing_window:integer "+
		"outgoing_unsettled_deliveries:integer",
		field{"incoming_links", arraySchema(incoming)}, field{"outgoing_links", arraySchema(outgoing)}))
}

// onlyAMQP10 returns value for an AMQP 1.0 connection, and absent for any other.
func onlyAMQP10(c *frontend.ConnectionView, value any) any {
	if c.Protocol != frontend.AMQP10Protocol {
		return absent{}
	}
	return value
}
