package endurance

import (
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
)

// useAMQP10 leaves a delivery unsettled.
func useAMQP10(v *visit) {
	c, err := amqp10test.Dial(v.address("5672"), amqp10test.Guest)
	v.check(err)
	defer c.Close()
	s := c.Begin()
	_, err = s.ReplyReceiver()
	v.check(err)
	sender, err := s.Sender("/queues/" + shared)
	v.check(err)
	for i := range v.messages {
		v.check(sender.Publish(amqp10test.Message{ID: v.key(i), Body: v.body()}))
	}
	receiver, err := s.Receiver("/queues/" + shared)
	v.check(err)
	receiver.Grant(1)
	_, err = receiver.Receive()
	v.check(err)
}

// mqtt connects with a new client ID. The session outlasts the connection by expiry seconds.
func (v *visit) mqtt(expiry uint32, will *mqtttest.Packet) *mqtttest.Client {
	return mqtttest.Dial(v, v.address("1883"), mqtttest.V5).Connect(mqtttest.Packet{ClientID: v.id, UserName: "guest",
		Password: "guest", Will: will, Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, expiry)}})
}

// abandonSession leaves subscriptions and unacknowledged messages behind.
func abandonSession(v *visit) {
	c := v.mqtt(3600, nil)
	c.Subscribe(v.id+"/#", 2)
	for range v.messages {
		c.Publish(mqtttest.Packet{Topic: v.id, QoS: byte(1 + v.number%2), Payload: v.body()})
	}
}

func topicQueue(v *visit) {
	v.declare(shared, quorum, nil)
	v.request("POST", "bindings/%2F/e/amq.topic/q/"+shared, object{"routing_key": "#"})
}

func publishQoS2(v *visit) {
	c := v.mqtt(3600, nil)
	for i := range v.messages {
		c.Publish(mqtttest.Packet{Topic: v.key(i), QoS: 2, Payload: v.body()})
	}
	c.Disconnect()
}

func (v *visit) retain(properties ...mqtttest.Property) {
	c := v.mqtt(0, nil)
	for i := range v.messages {
		c.Publish(mqtttest.Packet{Topic: v.key(i), QoS: 1, Retain: true, Payload: v.body(), Properties: properties})
	}
	c.Disconnect()
}

func retainForever(v *visit)   { v.retain() }
func retainForAnHour(v *visit) { v.retain(mqtttest.Int(mqtttest.MessageExpiry, 3600)) }
func deleteRetained(v *visit)  { v.request("DELETE", "leveret/mqtt/retained/%2F?filter=%23", nil) }

func retained(v *visit) int {
	var list struct{ Count int }
	v.get("leveret/mqtt/retained/%2F", &list)
	return list.Count
}

// leaveWill drops its connection. The will is published after a delay.
func leaveWill(v *visit) {
	v.mqtt(3600, &mqtttest.Packet{Topic: v.id, QoS: 1, Payload: v.body(),
		Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, 600)}})
}

// useSTOMP drops its connection with a subscription, a reply queue and an open transaction.
func useSTOMP(v *visit) {
	c := stomptest.Dial(v, v.address("61613")).Connect("login:guest", "passcode:guest")
	c.Do("SUBSCRIBE", "", "id:"+v.id, "destination:/topic/"+v.id)
	for range v.messages {
		c.Do("SEND", v.body(), "destination:/amq/queue/"+shared, "persistent:true", "reply-to:/temp-queue/"+v.id)
	}
	c.Do("BEGIN", "", "transaction:"+v.id)
	c.Send("SEND", v.body(), "destination:/amq/queue/"+shared, "transaction:"+v.id)
}

// useStream publishes and subscribes. A stream keeps a publisher's name and a stored offset until it is
// deleted.
func useStream(named bool) func(*visit) {
	return func(v *visit) {
		c, err := streamtest.Dial(v.context(), v.address("5552"))
		v.check(err)
		defer c.Close()
		name := ""
		if named {
			name = v.id
			v.check(c.StoreOffset(shared, name, 0))
		}
		v.check(c.DeclarePublisher(shared, name))
		for i := range v.messages {
			v.check(c.Publish(uint64(1+i), []byte(v.body())))
			_, err = c.Confirm()
			v.check(err)
		}
		v.check(c.Subscribe(0, shared, 1<<40, "name", v.id, "single-active-consumer", "true"))
	}
}

func replaceStream(v *visit) {
	v.request("DELETE", "queues/%2F/"+shared, nil)
	expiringStream(shared)(v)
}
