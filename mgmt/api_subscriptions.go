package mgmt

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/frontend"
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
func (c *request) connectionSubscriptions() error {
	v, err := c.findConnection()
	if err != nil {
		return err
	}
	if v.Subscriptions == nil {
		return badRequest("connection does not use MQTT or STOMP")
	}
	subscriptions := v.Subscriptions()
	slices.SortFunc(subscriptions, func(x, y frontend.SubscriptionView) int {
		return cmp.Or(cmp.Compare(x.Destination, y.Destination), cmp.Compare(x.ID, y.ID))
	})
	all := []object{}
	for _, s := range subscriptions {
		var qos any
		if v.MQTT != nil {
			qos = int(s.QoS)
		}
		all = append(all, object{{"destination", s.Destination}, {"queue", s.Queue}, {"id", orNull(s.ID)},
			{"ack", orNull(s.AckMode)}, {"qos", qos}, {"no_local", s.NoLocal},
			{"retain_as_published", s.RetainAsPublished}})
	}
	return c.respond(all)
}

func subscriptionsSchema() object {
	return arraySchema(objectSchema("destination:string queue:string id:string? ack:string? qos:integer? " +
		"no_local:boolean retain_as_published:boolean"))
}
