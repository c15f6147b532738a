package server_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// These tests follow the properties of an MQTT message from its publisher to a subscriber.

// connectSession opens or resumes an MQTT 5.0 session that outlives its connection.
func connectSession(t *testing.T, s *server.Server, clientID string) *mqtttest.Client {
	t.Helper()
	return mqtttest.Dial(t, s.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{ClientID: clientID,
		Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 3600)}})
}

// publishRepeated publishes server.RepeatedProperties, followed by more.
func publishRepeated(c *mqtttest.Client, topic string, more ...mqtttest.Property) {
	c.Publish(mqtttest.Packet{Topic: topic, QoS: 1, Payload: "body",
		Properties: slices.Concat(server.RepeatedProperties, more)})
}

func expectRepeated(t *testing.T, what string, c *mqtttest.Client, more ...mqtttest.Property) {
	t.Helper()
	want := slices.Concat(server.RepeatedProperties, more)
	if got := c.Receive(); !bytes.Equal(got.Properties.Encode(), want.Encode()) || got.Payload != "body" {
		t.Errorf("%s: got %v, want the properties %v", what, got, want)
	}
}

func bindToTopic(t *testing.T, c *server.NativeClient, name, key string) {
	t.Helper()
	done := make(chan error, 1)
	c.BindQueue(&broker.QueueBind{Queue: name, Exchange: "amq.topic", RoutingKey: key}, func(err error) { done <- err })
	testkit.Check(t, <-done)
}

func awaitReadyMessage(t *testing.T, c *server.NativeClient, name string) {
	t.Helper()
	await(t, name+" has a ready message", func() bool {
		ready := make(chan bool, 1)
		c.DeclareQueue(&broker.QueueDeclare{Queue: name, Passive: true},
			func(q broker.QueueInfo, err error) { ready <- err == nil && q.Messages > 0 })
		return <-ready
	})
}

// checkMQTTPaths declares through owner, publishes through from and subscribes through to.
func checkMQTTPaths(t *testing.T, owner, from, to *server.Server) {
	c, publisher := server.NewNativeClient(t, owner), connectSession(t, from, "publisher")
	subscriber := connectSession(t, to, "subscriber")
	subscriber.Subscribe("out/#", 1)
	redrive := func(name string) {
		t.Helper()
		awaitReadyMessage(t, c, name)
		_, err := server.NewNativeClient(t, owner).Redrive(name, // the job closes the session
			broker.RedriveOptions{Exchange: new("amq.topic"), RoutingKey: new("out.redriven")})
		testkit.Check(t, err)
	}
	// Dead-lettering removes the interval.
	expiry := mqtttest.Int(mqtttest.MessageExpiry, 3600)
	for _, kind := range []string{"classic", "quorum"} {
		c.Declare(kind, "x-queue-type", kind, "x-dead-letter-exchange", "amq.topic",
			"x-dead-letter-routing-key", "out."+kind)
		c.Declare(kind+".dead", "x-queue-type", kind)
		bindToTopic(t, c, kind, "in."+kind)
		bindToTopic(t, c, kind+".dead", "out."+kind)
		publishRepeated(publisher, "in/"+kind, expiry)
		c.Receive(kind, (*queue.Batch).Discard)
		expectRepeated(t, kind+", dead-lettered", subscriber)
		redrive(kind + ".dead")
		expectRepeated(t, kind+", redriven", subscriber)
	}

	bindNewExchange(t, c, "delayed", "x-delayed-message", message.Table{{Name: "x-delayed-type", Value: "fanout"}},
		func() {})
	done := make(chan error, 1)
	c.BindExchange(&broker.ExchangeBind{Source: "amq.topic", Destination: "delayed", RoutingKey: "in.delayed"},
		func(err error) { done <- err })
	testkit.Check(t, <-done)
	publishRepeated(publisher, "in/delayed", mqtttest.User("x-delay", "1"))
	redrive("delayed")
	expectRepeated(t, "delayed", subscriber, mqtttest.User("x-delay", "1"))
}

func TestMQTTPropertiesOnStandaloneNode(t *testing.T) {
	s := start(t, server.Options{MQTT: server.MQTT{Listeners: anyLoopbackPort}})
	checkMQTTPaths(t, s, s, s)
}

func TestMQTTPropertiesInCluster(t *testing.T) { testkit.RunVirtual(t, testMQTTPropertiesInCluster) }

func testMQTTPropertiesInCluster(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{DisableLeaderRebalancing: true})
	for i := range options {
		options[i].MQTT = server.MQTT{Listeners: anyLoopbackPort, QuorumQueues: true}
	}
	nodes := startTogether(t, options)
	checkMQTTPaths(t, nodes[0], nodes[1], nodes[2])

	subscriber := connectSession(t, nodes[0], "failover") // its node leads the queue
	subscriber.Subscribe("failover", 1)
	subscriber.Disconnect()
	publishRepeated(connectSession(t, nodes[1], "publisher"), "failover")
	awaitVoter(t, nodes[1])
	awaitVoter(t, nodes[2])
	testkit.Check(t, nodes[0].Shutdown(t.Context()))
	awaitReadyMessage(t, server.NewNativeClient(t, nodes[2]), "mqtt-subscription-failoverqos1")
	expectRepeated(t, "after a failover", connectSession(t, nodes[2], "failover"))
}

func TestMQTTPropertiesSurviveRestart(t *testing.T) {
	for _, quorum := range []bool{false, true} {
		o := server.Options{DataDir: t.TempDir(), MQTT: server.MQTT{Listeners: anyLoopbackPort, QuorumQueues: quorum}}
		s := start(t, o)
		subscriber := connectSession(t, s, "subscriber")
		subscriber.Subscribe("#", 1)
		subscriber.Disconnect()
		publisher := connectSession(t, s, "publisher")
		publishRepeated(publisher, "a.b/c")
		publisher.Disconnect()
		testkit.Check(t, s.Shutdown(t.Context()))
		expectRepeated(t, "after a restart", connectSession(t, start(t, o), "subscriber"))
	}
}

// An MQTT message that has expired in a queue reaches the subscribers of its dead-letter exchange, although the
// interval in its envelope has ended.
func TestExpiredMQTTMessageIsDeliveredAsDeadLetter(t *testing.T) {
	clock := servertest.NewClock(time.Now())
	s := servertest.Start(t, servertest.Options{MQTT: "127.0.0.1:0", Clock: clock})
	c, subscriber := server.NewNativeClient(t, s), connectSession(t, s, "subscriber")
	c.Declare("q", "x-dead-letter-exchange", "amq.topic", "x-dead-letter-routing-key", "out")
	bindToTopic(t, c, "q", "in")
	subscriber.Subscribe("out", 1)
	publishRepeated(connectSession(t, s, "publisher"), "in", mqtttest.Int(mqtttest.MessageExpiry, 10))
	clock.Advance(time.Minute)
	expectRepeated(t, "expired", subscriber)
}

func TestMQTTEnvelopeInHTTPAPI(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0", MQTT: server.MQTT{Listeners: anyLoopbackPort}})
	c := server.NewNativeClient(t, s)
	c.Declare("q")
	bindToTopic(t, c, "q", "in")
	publishRepeated(connectSession(t, s, "publisher"), "in")
	items := getJSON[struct {
		Items []struct {
			Protocol string
			Native   []byte
		}
	}](t, s, "/api/leveret/queues/%2F/q/messages").Items
	if len(items) != 1 || items[0].Protocol != "MQTT" || items[0].Native[0] != convert.KindMQTT ||
		!bytes.Contains(items[0].Native, server.RepeatedProperties.Encode()) {
		t.Errorf("browsed %+v", items)
	}
}
