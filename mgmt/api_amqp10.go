package mgmt

import (
	"encoding/json"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// This file lists the sessions and links of AMQP 1.0 connections.

func sessionOf(ch *channelRow) api.AMQP10Session {
	s := ch.Session
	row := api.AMQP10Session{ChannelNumber: ch.Number, HandleMax: s.HandleMax, NextIncomingID: s.NextIncomingID,
		IncomingWindow: s.IncomingWindow, NextOutgoingID: s.NextOutgoingID,
		RemoteIncomingWindow: s.RemoteIncomingWindow, RemoteOutgoingWindow: s.RemoteOutgoingWindow,
		OutgoingUnsettledDeliveries: ch.Unacked}
	for _, l := range s.Links {
		size := json.RawMessage(`"unlimited"`)
		if l.MaxMessageSize != 0 {
			size = appendJSON(nil, l.MaxMessageSize)
		}
		if l.Incoming {
			row.IncomingLinks = append(row.IncomingLinks, api.IncomingLink{Handle: l.Handle, LinkName: l.Name,
				SndSettleMode: l.SettleMode, TargetAddress: nonZero(l.Address), MaxMessageSize: size,
				DeliveryCount: l.DeliveryCount, Credit: l.Credit, UnconfirmedMessages: l.Unsettled})
			continue
		}
		row.OutgoingLinks = append(row.OutgoingLinks, api.OutgoingLink{Handle: l.Handle, LinkName: l.Name,
			SourceAddress: l.Address, QueueName: l.Queue, SendSettled: l.SettleMode == "settled", MaxMessageSize: size,
			Filter: mapped(l.Filters, linkFilterOf), DeliveryCount: l.DeliveryCount, Credit: l.Credit,
			UnsettledDeliveries: l.Unsettled})
	}
	return row
}

func linkFilterOf(f *frontend.AMQP10Filter) api.LinkFilter {
	value := f.Value
	if t, isMap := value.(message.Table); isMap {
		value = mapped(t, func(e *message.Field) object { return object{{"key", e.Name}, {"value", e.Value}} })
	}
	filter := api.LinkFilter{Name: f.Name, Value: appendJSON(nil, value)}
	if f.Descriptor != "" {
		filter.Descriptor = appendJSON(nil, f.Descriptor)
	}
	return filter
}

// sessionRows returns the local sessions that the user may see. It asks no other node, because a session's fields do
// not include the status of its consumers.
func (c *request) sessionRows() []*channelRow {
	return slices.DeleteFunc(c.visibleRows(c.srv.opt.Clients.Channels()), func(s *channelRow) bool {
		return s.Session == nil
	})
}

func (c *request) allSessions() (all unpaged[api.ConnectionSession], _ error) {
	for _, s := range c.sessionRows() {
		v := s.Connection
		all = append(all, api.ConnectionSession{ConnectionName: v.Name, ContainerID: v.ContainerID, User: v.User,
			VHost: v.VHost, Node: c.srv.nodeName(), AMQP10Session: sessionOf(s)})
	}
	return all, nil
}

func (c *request) connectionSessions() (all unpaged[api.AMQP10Session], _ error) {
	v, err := c.findConnection()
	if err != nil {
		return nil, err
	}
	if v.Protocol != frontend.AMQP10Protocol {
		return nil, badRequest("connection does not use AMQP 1.0")
	}
	for _, s := range c.sessionRows() {
		if s.Connection.Name == v.Name {
			all = append(all, sessionOf(s))
		}
	}
	return all, nil
}

// onlyAMQP10 returns value for an AMQP 1.0 connection, and absent for any other.
func onlyAMQP10(c *frontend.ConnectionView, value any) any {
	if c.Protocol != frontend.AMQP10Protocol {
		return absent{}
	}
	return value
}
