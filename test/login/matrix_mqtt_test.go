package login_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

const mqttNotAuthorized = 0x87

type mqttPacket = mqtttest.Packet

// mqttActor is an actor with the transport of its operation.
type mqttActor struct {
	*actor
	transport
}

// connect logs in to v, and returns nil if that is refused. The client ID is "c" unless p has one.
func (a mqttActor) connect(p mqttPacket) *mqtttest.Client {
	if p.UserName, p.Password = "v:"+a.name, a.password; p.ClientID == "" {
		p.ClientID = "c"
	}
	c := mqtttest.New(a.t, a.dial(a.t, a.m.entry, nil), mqtttest.V5)
	if !a.granted(c.TryConnect(p).Code) {
		c.ExpectClose()
		return nil
	}
	return c
}

// admin connects as the administrator.
func (a mqttActor) admin(p mqttPacket) *mqtttest.Client {
	return mqttActor{&actor{a.t, a.m, administrator}, overMQTT}.connect(p)
}

// granted reports whether a reason code means success. The only other code that is expected is a refusal.
func (a mqttActor) granted(code byte) bool {
	if code >= 0x80 && code != mqttNotAuthorized {
		a.t.Errorf("MQTT reason code 0x%02X", code)
	}
	return code < 0x80
}

// finish sends packets, and then DISCONNECT with code. It waits for the close, which follows the end of the session and
// the will, and reports whether the broker has refused nothing. c may be nil.
func (a mqttActor) finish(c *mqtttest.Client, code byte, packets ...mqttPacket) (allowed bool) {
	if c == nil {
		return false
	}
	c.Send(append(packets, mqttPacket{Type: mqtttest.Disconnect, Code: code})...)
	return !slices.ContainsFunc(c.ExpectClose(), func(p mqttPacket) bool {
		return slices.ContainsFunc(append(p.Codes, p.Code), func(code byte) bool { return !a.granted(code) })
	})
}

// retain sets the retained message of the topic "kept", which has no binding. An empty payload deletes it.
func (a mqttActor) retain(payload string) {
	c := a.admin(mqttPacket{ClientID: "admin", CleanStart: true})
	c.Publish(mqttPacket{Topic: "kept", Payload: payload, QoS: 1, Retain: true})
	c.Disconnect()
}

// retained returns the retained message of the topic "kept", or "" if there is none.
func (a mqttActor) retained() string {
	c := a.admin(mqttPacket{ClientID: "admin", CleanStart: true})
	c.Subscribe("kept", 0)
	c.Publish(mqttPacket{Topic: "kept"}) // follows the retained message
	payload := c.Receive().Payload
	c.Disconnect()
	a.awaitTemporaryQueues()
	return payload
}

func mqttOperation(via transport, name string, changes bool, needs string, run func(a mqttActor) bool) operation {
	op := newOperation(via.title+": "+name, changes, needs)
	op.run = func(a *actor) bool { return run(mqttActor{a, via}) }
	return op
}

var (
	cleanSession      = mqttPacket{CleanStart: true}
	persistentSession = mqttPacket{Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 3600)}}
)

// mqttPublishes precede each message with a permitted one, whose authorization must not carry over. A refused will is
// not reported to the client, so wills and retained messages count as allowed if they have an effect.
func mqttPublishes() []operation {
	const toKey, toKept = "+write:topic/unbound write:topic write:topic/key", "write:topic write:topic/kept"
	const withWill = 0x04
	publish := func(via transport, qos byte, size int) operation {
		return mqttOperation(via, fmt.Sprintf("publish %d bytes with QoS %d", size, qos), changes, toKey,
			func(a mqttActor) bool {
				p := mqttPacket{Type: mqtttest.Publish, ID: 1, QoS: qos, Topic: "key"}
				p.Payload = strings.Repeat("x", size)
				return a.finish(a.connect(cleanSession), 0, mqttPacket{Type: mqtttest.Publish, Topic: "unbound"}, p)
			})
	}
	will := func(name string, delay uint32) operation {
		return mqttOperation(overMQTT, name, changes, toKey, func(a mqttActor) bool {
			connect := persistentSession
			connect.Will = &mqttPacket{Topic: "key", QoS: 1,
				Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, delay)}}
			a.finish(a.connect(connect), withWill, mqttPacket{Type: mqtttest.Publish, Topic: "unbound"})
			a.admin(cleanSession).Disconnect() // ends the session, and with it the delay
			return a.m.state() != a.m.initial
		})
	}
	replace := func(name string, run func(a mqttActor)) operation {
		return mqttOperation(overMQTT, name, reads, toKept, func(a mqttActor) bool {
			a.retain("old")
			run(a)
			return a.retained() != "old"
		})
	}
	retain := func(payload string) func(mqttActor) {
		return func(a mqttActor) {
			if c := a.connect(cleanSession); c != nil {
				c.Send(mqttPacket{Type: mqtttest.Publish, ID: 1, QoS: 1, Retain: true, Topic: "kept", Payload: payload})
				a.granted(c.Next().Code) // PUBACK, once the message is stored, or DISCONNECT
				c.Close()
			}
		}
	}
	return []operation{
		publish(overMQTT, 0, 1), publish(overMQTT, 1, 100<<10), publish(overMQTT, 2, 1), publish(overWebMQTT, 1, 1),
		will("will", 0), will("delayed will", 600),
		replace("retain a message", retain("new")), replace("delete a retained message", retain("")),
		replace("retained will", func(a mqttActor) {
			a.finish(a.connect(mqttPacket{Will: &mqttPacket{Topic: "kept", Payload: "new", Retain: true}}), withWill)
		}),
	}
}

// useQueue returns the grants to declare, bind and consume from a queue.
func useQueue(name string) string { return fmt.Sprintf("configure:%s write:%[1]s read:%[1]s ", name) }

func mqttSubscriptions() []operation {
	request := func(filter string, qos byte) mqttPacket {
		return mqttPacket{Type: mqtttest.Subscribe, ID: 1, Filters: []mqtttest.Filter{{Topic: filter, QoS: qos}}}
	}
	subscribe := func(via transport, filter, needs string) operation {
		needs = useQueue("mqtt-subscription-cqos1") + "read:topic " + needs
		return mqttOperation(via, "subscribe to "+filter, changes, needs, func(a mqttActor) bool {
			return a.finish(a.connect(persistentSession), 0, request(filter, 1))
		})
	}
	// The administrator has created the session, so its queue must not be open to everyone who knows the client ID.
	const queue = "mqtt-subscription-storedqos1"
	stored := func(name string, changes bool, needs string, cleanStart bool, packets ...mqttPacket) operation {
		return mqttOperation(overMQTT, name, changes, needs, func(a mqttActor) bool {
			connect := persistentSession
			connect.ClientID = "stored"
			a.finish(a.admin(connect), 0, request("stored", 1))
			const binding = `"routing_key":"stored"`
			for tries := 0; tries < 500 && !strings.Contains(a.m.initial, binding); tries++ { // the other node may lag
				time.Sleep(10 * time.Millisecond)
				a.m.initial = a.m.state()
			}
			connect.CleanStart = cleanStart
			return a.finish(a.connect(connect), 0, packets...)
		})
	}
	unsubscribe := request("stored", 0)
	unsubscribe.Type = mqtttest.Unsubscribe
	return []operation{
		subscribe(overMQTT, "key/#", "+read:topic/key read:topic/key.#"),
		subscribe(overMQTT, "$share/g/key", useQueue("mqtt-share-g-*")+"read:topic/key"),
		subscribe(overWebMQTT, "key", "read:topic/key"),
		mqttOperation(overMQTT, "receive a retained message", reads,
			useQueue("mqtt-subscription-cqos0")+"read:topic read:topic/kept", func(a mqttActor) bool {
				a.retain("secret")
				c := a.connect(cleanSession)
				if c == nil {
					return false
				}
				defer a.awaitTemporaryQueues()
				c.Send(request("kept", 0))
				if !a.granted(c.Expect(mqtttest.Suback).Codes[0]) {
					return slices.ContainsFunc(c.ExpectClose(), func(p mqttPacket) bool { return p.Payload != "" })
				}
				defer c.Disconnect()
				return c.Receive().Payload == "secret"
			}),
		stored("resume a session", reads, "read:"+queue+" read:topic read:topic/stored", false),
		stored("discard a session", changes, "configure:"+queue, true),
		stored("unsubscribe", changes, "+read:"+queue+" +read:topic +read:topic/stored write:"+queue, false,
			unsubscribe),
	}
}
