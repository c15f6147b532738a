package mgmt

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// This file describes MQTT and STOMP connections and their subscriptions.

// mqttDetails returns the field mqtt of a connection. The names are the columns of list_mqtt_connections.
func mqttDetails(m *frontend.MQTTView) any {
	if m == nil {
		return absent{}
	}
	var will any
	if w := m.Will; w != nil {
		will = object{{"topic", w.Topic}, {"qos", int(w.QoS)}, {"retain", w.Retain}, {"delay", int64(w.Delay)}}
	}
	return object{{"clean_sess", m.CleanStart}, {"session_expiry_interval", int64(m.SessionExpiry)},
		{"certificate_login", m.CertificateLogin}, {"exchange", m.Exchange}, {"prefetch", m.Prefetch},
		{"messages_unconfirmed", m.Unconfirmed}, {"messages_unacknowledged", m.Unacked}, {"will", will}}
}

// stompDetails returns the field stomp of a connection.
func stompDetails(s *frontend.STOMPView) any {
	if s == nil {
		return absent{}
	}
	return object{{"session_id", s.SessionID}, {"version", s.Version}, {"implicit_connect", s.Implicit}}
}

// consumerProtocol returns the protocol of a consumer, unless its other fields tell it.
func consumerProtocol(c *frontend.ConnectionView) any {
	if c.Stream != nil || strings.HasPrefix(c.Protocol, "AMQP") {
		return absent{}
	}
	return c.Protocol
}

// connectionSubscriptions lists the subscriptions of an MQTT or STOMP connection, sorted by destination.
func (c *request) connectionSubscriptions() ([]api.Subscription, error) {
	v, err := c.findConnection()
	if err != nil {
		return nil, err
	}
	if v.Subscriptions == nil {
		return nil, badRequest("connection does not use MQTT or STOMP")
	}
	subscriptions := v.Subscriptions()
	slices.SortFunc(subscriptions, func(x, y frontend.SubscriptionView) int {
		return cmp.Or(cmp.Compare(x.Destination, y.Destination), cmp.Compare(x.ID, y.ID))
	})
	return mapped(subscriptions, func(s *frontend.SubscriptionView) api.Subscription {
		return api.Subscription{Destination: s.Destination, Queue: s.Queue, ID: nonZero(s.ID), Ack: nonZero(s.AckMode),
			QoS: known(int(s.QoS), v.MQTT != nil), NoLocal: s.NoLocal, RetainAsPublished: s.RetainAsPublished}
	}), nil
}
