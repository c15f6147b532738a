package contract_test

import (
	"bufio"
	"log/slog"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// sharedPrefix makes the MQTT clients of a test compete for the messages of a topic, as consumers of a queue do.
const sharedPrefix = "$share/contract/"

func mqttPublish(id uint16, topic, body string) []byte {
	return mqtttest.Packet{Type: mqtttest.Publish, QoS: 1, ID: id, Topic: topic, Payload: body}.Encode(mqtttest.V5)
}

func mqttProtocol(web bool, logger *slog.Logger) protocol {
	p := protocol{name: "MQTT 5-0", label: "mqtt", dial: dialMQTT, terse: true, heartbeats: true, topics: true,
		overhead: len(mqttPublish(1, "q", "")) + 1} // the limit applies to the packet, whose length then has two bytes
	p.start = func(t *testing.T, b *broker.Broker) *frontend.Acceptor {
		store := state.New(state.Options{Broker: b, Logger: quiet})
		t.Cleanup(store.Close)
		s := mqtt.New(mqtt.Options{Broker: b, Logger: logger, State: store, ClientIDs: takeover.New(takeover.Options{}),
			Timeouts: frontend.Timeouts{RefusedLogin: silentClose(logger)}})
		return map[bool]*frontend.Acceptor{false: s.Acceptor, true: s.WebAcceptor}[web]
	}
	p.beginPublish = func(size int) string {
		packet := mqttPublish(1, "q", strings.Repeat("x", size))
		return string(packet[:len(packet)-size])
	}
	return p.over(web, wstest.Options{Subprotocols: []string{"mqtt"}})
}

// declareSharedSubscription creates the group of the topic "q", with an offline member, and returns its queue.
func (n *node) declareSharedSubscription() string {
	bs := n.openSession()
	defer bs.Close()
	s, _, err := session.Open(n.t.Context(), bs,
		session.Options{ClientID: "offline", Exchange: "amq.topic", Expiry: session.NeverExpires})
	n.check(err)
	n.check(s.Subscribe(n.t.Context(), []wire.Subscription{{Filter: sharedPrefix + "q", QoS: 1}})[0].Err)
	return s.Subscriptions()[0].Queue
}

// mqttReplyCode returns the reply code that the contract expects for a CONNACK or DISCONNECT, or else its reason code.
func mqttReplyCode(p mqtttest.Packet) int {
	switch code := wire.Code(p.Code); {
	case code == wire.BadUserNameOrPassword || code == wire.NotAuthorized:
		return 403
	case code == wire.ServerShuttingDown || code == wire.AdministrativeAction || code == wire.MaximumConnectTime:
		return 320
	case code == wire.QuotaExceeded:
		return 530
	case code == wire.PacketTooLarge || code == wire.TopicNameInvalid ||
		strings.Contains(p.Properties.Get(mqtttest.ReasonString).Text, "consumer timeout"):
		return 406
	}
	return int(p.Code)
}

func dialMQTT(c *client, user, password string) {
	send := func(p mqtttest.Packet) { c.nc.Write(p.Encode(mqtttest.V5)) }
	published, delivered := uint16(0), make(chan uint16, 1000)
	c.publish = func(queue, body string) {
		published++
		c.nc.Write(mqttPublish(published, queue, body))
	}
	c.consume = func(queue string) {
		send(mqtttest.Packet{Type: mqtttest.Subscribe, ID: 0xFFFF,
			Filters: []mqtttest.Filter{{Topic: sharedPrefix + queue, QoS: 1}}})
	}
	// The tests acknowledge in order.
	c.ack = func(uint64) { send(mqtttest.Packet{Type: mqtttest.Puback, ID: <-delivered}) }
	send(mqtttest.Packet{Type: mqtttest.Connect, CleanStart: true, UserName: user, Password: password,
		KeepAlive: c.keepAlive})
	go func() { // ends when the server or the test closes the socket
		defer c.nc.Close()
		for in, tag := bufio.NewReader(c.nc), 0; ; {
			b, err := mqtttest.ReadFrame(in)
			if err != nil {
				return
			}
			switch p, err := mqtttest.Decode(b, mqtttest.V5); {
			case err != nil:
				c.report("%v", err)
			case p.Code >= 0x80 && p.Type == mqtttest.Puback: // DISCONNECT follows
			case p.Code >= 0x80:
				c.report("error %d", mqttReplyCode(p))
			case p.Type == mqtttest.Connack:
				c.report("open")
			case p.Type == mqtttest.Puback:
				c.report("confirm %d", p.ID)
			case p.Type == mqtttest.Publish:
				tag++
				delivered <- p.ID
				c.report("message %d %s", tag, p.Payload)
			}
		}
	}()
}
