package contract_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// backendDelay is how long a delayingBackend takes for a slow request.
const backendDelay = 5 * time.Second

// delayingBackend is slow for the user "app", if a request mentions "slow" or all is set, and for every new secret.
type delayingBackend struct {
	expiringLogins
	all, denies atomic.Bool // denies refuses the slow requests
	waiting     atomic.Int32
	requests    atomic.Int32 // the slow ones
}

func (b *delayingBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	if a.User == "app" {
		return broker.NewExternalUser(a.User, nil, b), nil
	}
	return broker.NewExternalUser(a.User, nil, token{}), nil
}

func (*delayingBackend) NonBlocking() bool                           { return false }
func (*delayingBackend) ExpiresAt() time.Time                        { return time.Time{} }
func (b *delayingBackend) Renew(ctx context.Context, _ string) error { return b.decideSlowly(ctx) }

func (b *delayingBackend) Authorize(ctx context.Context, q broker.AccessRequest) error {
	if b.all.Load() || strings.Contains(q.Name+q.Key, "slow") {
		return b.decideSlowly(ctx)
	}
	return nil
}

func (b *delayingBackend) decideSlowly(ctx context.Context) error {
	b.requests.Add(1)
	b.waiting.Add(1)
	defer b.waiting.Add(-1)
	select {
	case <-time.After(backendDelay):
	case <-ctx.Done():
	}
	if b.denies.Load() {
		return errors.New("denied")
	}
	return ctx.Err()
}

// expectFirstWait checks that the backend has not yet responded to its first slow request.
func (b *delayingBackend) expectFirstWait(t *testing.T) {
	t.Helper()
	if synctest.Wait(); b.waiting.Load() != 1 || b.requests.Load() != 1 {
		t.Fatalf("%d of %d requests wait for the backend, want the first one", b.waiting.Load(), b.requests.Load())
	}
}

func withSlowBackend(
	t *testing.T, applies func(protocol) bool, test func(*testing.T, *node, protocol, *delayingBackend),
) {
	for _, p := range protocols {
		if p.piped = true; applies(p) && p.label != "line" { // the example stays minimal
			t.Run(p.label, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					backend := new(delayingBackend)
					test(t, startNodeWith(t, p, broker.Options{Auth: backend}, p), p, backend)
				})
			})
		}
	}
}

func only(label string) func(protocol) bool { return func(p protocol) bool { return p.label == label } }

func isTerse(p protocol) bool { return p.terse }

// dialBuffered is dialTCP for a client that must be able to write while the server does not read.
func (n *node) dialBuffered(label string) net.Conn {
	network := transporttest.New(func() time.Duration { return 0 })
	l := network.Listen("127.0.0.1:2")
	n.serving.Go(func() { _ = n.piped[label].Serve(l) }) // ends at the shutdown
	nc, err := network.Dialer("127.0.0.1:1")(n.t.Context(), "127.0.0.1:2")
	n.check(err)
	n.t.Cleanup(func() { nc.Close() })
	return nc
}

// connectApp logs in as the user for whom the backend can be slow.
func (n *node) connectApp(p protocol) *client {
	c := n.login(p, &client{t: n.t, nc: n.dialBuffered(p.label), events: make(chan string, 100)}, "app", "app")
	c.expect("open")
	return c
}

func (n *node) expectUnacked(want int) {
	n.t.Helper()
	synctest.Wait()
	got := 0
	for _, ch := range n.registry.Channels() {
		got += ch.Unacked
	}
	if got != want {
		n.t.Fatalf("%d messages are unacknowledged, want %d", got, want)
	}
}

func TestSlowBackendDelaysNoOtherWork(t *testing.T) {
	withSlowBackend(t, always, func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c, consumes := n.connectApp(p), p.label != "kafka" // a Fetch would hold up the connection by itself
		if consumes {
			c.consume("q")
		}
		if c.useAside == nil {
			c.useAside = c.consume
		}
		c.useAside("slow")
		backend.expectFirstWait(t)
		publisher := c
		if p.terse { // a publish must follow an earlier subscription
			publisher = n.connect(p, "guest")
		}
		switch publisher.publish("q", "m"); {
		case !consumes:
			c.expect("confirm 1")
		case p.terse:
			c.expect("message 1 m")
		default:
			c.expect("confirm 1", "message 1 m")
		}
		c.ack(1)
		n.expectUnacked(0)
		backend.expectFirstWait(t)
	})
}

func TestSlowDecisionsApply(t *testing.T) {
	withSlowBackend(t, always, func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		backend.all.Store(true)
		for i, want := range []string{"confirm 1", "confirm 2", "error 403"} {
			backend.denies.Store(i == 2)
			c.publish("q", "m")
			c.expect(want)
			<-time.After(5 * time.Second) // the decisions expire
		}
		if got := n.declareQueue().Messages; got != 2 {
			t.Errorf("the queue has %d messages, want 2", got)
		}
	})
}

// A client that forwards messages publishes the copy before it acknowledges the original.
func TestAckFollowsPublishThatWaitsForBackend(t *testing.T) {
	withSlowBackend(t, isTerse, func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		c.consume("q")
		synctest.Wait()
		n.connect(p, "guest").publish("q", "original")
		c.expect("message 1 original")
		backend.all.Store(true)
		c.publish("nowhere", "copy")
		c.ack(1)
		n.expectUnacked(1)
		c.expect("confirm 1")
		n.expectUnacked(0)
	})
}

func TestPublishThatWaitsForBackendOutlivesSocket(t *testing.T) {
	applies := func(p protocol) bool { return p.terse || p.label == "stream" }
	withSlowBackend(t, applies, func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		backend.all.Store(true)
		c.publish("q", "first")
		c.publish("q", "second")
		<-time.After(backendDelay - time.Second) // a stream connection keeps its frames only briefly
		c.nc.Close()
		<-time.After(3 * backendDelay)
		if got := n.declareQueue().Messages; got != 2 {
			t.Errorf("the queue has %d messages, want 2", got)
		}
	})
}

func TestFramesThatWaitForBackendAreBounded(t *testing.T) {
	applies := func(p protocol) bool { return p.terse && !p.web || p.label == "stream" }
	withSlowBackend(t, applies, func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		const messages, size = 100, 32 << 10
		n.broker.SetMaxMessageSize(2 * size)
		c := n.connect(p, "app")
		backend.all.Store(true)
		var sent atomic.Int32
		go func() { // ends when the backend has responded
			for ; sent.Load() < messages; sent.Add(1) {
				c.publish("q", strings.Repeat("x", size))
			}
		}()
		if backend.expectFirstWait(t); sent.Load() > messages/2 {
			t.Errorf("%d messages were read", sent.Load())
		}
		for i := range messages {
			c.expect(fmt.Sprint("confirm ", i+1))
		}
	})
}

func TestAMQPSlowSecretAndCCKeys(t *testing.T) {
	withSlowBackend(t, only("amqp091"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		conn, err := amqp091.Open(n.dialBuffered(p.label),
			amqp091.Config{SASL: []amqp091.Authentication{&amqp091.PlainAuth{Username: "app"}}, Vhost: "/"})
		n.check(err)
		renewed := make(chan error, 1)
		go func() { renewed <- conn.UpdateSecret("new", "test") }()
		synctest.Wait()
		ch, err := conn.Channel()
		backend.expectFirstWait(t)
		n.check(errors.Join(err, <-renewed, ch.Confirm(false)))
		for _, denied := range []bool{false, true} {
			backend.denies.Store(denied)
			confirm, err := ch.PublishWithDeferredConfirm("amq.topic", "q", false, false, amqp091.Publishing{
				Headers: amqp091.Table{"BCC": []any{fmt.Sprint("slow.", denied)}}, Body: []byte("m")})
			if n.check(err); confirm.Wait() == denied || n.declareQueue().Messages != 1 {
				t.Errorf("denied: %t, confirmed: %t, queue %+v", denied, confirm.Acked(), n.declareQueue())
			}
		}
	})
}

func TestKafkaRetriesGetSlowDecisions(t *testing.T) {
	withSlowBackend(t, only("kafka"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		c.publish("q", "m")
		c.expect("confirm 1")
		backend.denies.Store(true)
		c.publish("slow", "m")    // the denial for an unknown topic takes six requests
		c.expect("Kafka error 7") // REQUEST_TIMED_OUT
		c.publish("slow", "m")
		c.expect("error 403")
		backend.denies.Store(false)
		backend.all.Store(true)
		start := time.Now()
		c.useAside("q")
		if c.expect("message 1 m"); time.Since(start) < backendDelay {
			t.Error("the message preceded the permission")
		}
	})
}

// The backend is asked once for each permission, although the names of the queues are random.
func TestSTOMPSubscribesWithSlowBackend(t *testing.T) {
	withSlowBackend(t, only("stomp"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		backend.all.Store(true)
		for i, header := range []string{"", "x-queue-name:\n"} {
			fmt.Fprintf(c.nc, "SUBSCRIBE\ndestination:/topic/t\nid:%d\nreceipt:1\n%s\n\x00", i, header)
			c.expect("confirm 1")
			if got := backend.requests.Swap(0); got != 5 {
				t.Errorf("%d requests, want three for the queue and two for the exchange", got)
			}
			<-time.After(5 * time.Second) // the decisions expire
		}
	})
}

// Only PINGREQ overtakes a PUBLISH.
func TestMQTTOrderWithSlowBackend(t *testing.T) {
	withSlowBackend(t, only("mqtt"), func(t *testing.T, n *node, p protocol, _ *delayingBackend) {
		nc := n.dialBuffered(p.label)
		var all []byte
		for _, packet := range []mqtttest.Packet{
			{Type: mqtttest.Connect, CleanStart: true, UserName: "app", Password: "app"},
			{Type: mqtttest.Publish, Topic: "slow", Payload: "early"},
			{Type: mqtttest.Subscribe, ID: 1, Filters: []mqtttest.Filter{{Topic: "other"}}},
			{Type: mqtttest.Subscribe, ID: 2, Filters: []mqtttest.Filter{{Topic: "slow"}}},
			{Type: mqtttest.Publish, Topic: "slow", Payload: "late"},
			{Type: mqtttest.Pingreq},
		} {
			all = append(all, packet.Encode(mqtttest.V5)...)
		}
		nc.Write(all)
		n.expectMQTT(nc, []mqtttest.Packet{{Type: mqtttest.Connack}, {Type: mqtttest.Pingresp},
			{Type: mqtttest.Suback, ID: 1}, {Type: mqtttest.Suback, ID: 2}, {Type: mqtttest.Publish, Payload: "late"}}...)
	})
}

// The second message waits twice, for its exchange and for its routing key.
func TestAMQP10OrderWithSlowBackend(t *testing.T) {
	withSlowBackend(t, only("amqp10"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c, err := amqp10test.Open(n.dialBuffered(p.label),
			amqp10test.Options{User: "app", Password: "app", Timeout: time.Minute})
		n.check(err)
		sender, receiver := n.link(c.Begin().Sender("")), n.link(c.Begin().Receiver("/queues/q"))
		n.check(sender.Publish(amqp10test.Message{To: "/queues/q", Body: "first"}))
		backend.all.Store(true)
		go sender.Publish(amqp10test.Message{To: "/exchanges/amq.topic/q", Body: "second"},
			amqp10test.Message{To: "/queues/q", Body: "third"})
		synctest.Wait()
		n.receive(receiver, "first")
		backend.expectFirstWait(t)
		n.receive(receiver, "second")
		n.receive(receiver, "third")
	})
}

// The decisions have expired by the end of an alarm.
func TestMQTTPingOvertakesPublishesAfterAlarm(t *testing.T) {
	withSlowBackend(t, only("mqtt"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		nc := n.dialBuffered(p.label)
		send := func(p mqtttest.Packet) { nc.Write(p.Encode(mqtttest.V5)); synctest.Wait() }
		send(mqtttest.Packet{Type: mqtttest.Connect, CleanStart: true, UserName: "app", Password: "app"})
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		send(mqtttest.Packet{Type: mqtttest.Publish, QoS: 1, ID: 1, Topic: "slow/1"})
		send(mqtttest.Packet{Type: mqtttest.Publish, QoS: 1, ID: 2, Topic: "slow/2"})
		n.broker.Alarms.Set(broker.MemoryAlarm, false)
		backend.expectFirstWait(t)
		send(mqtttest.Packet{Type: mqtttest.Publish, QoS: 1, ID: 3, Topic: "q"})
		send(mqtttest.Packet{Type: mqtttest.Pingreq})
		n.expectMQTT(nc, []mqtttest.Packet{{Type: mqtttest.Connack}, {Type: mqtttest.Pingresp},
			{Type: mqtttest.Puback, ID: 1}, {Type: mqtttest.Puback, ID: 2}, {Type: mqtttest.Puback, ID: 3}}...)
	})
}

func TestStreamReaderContinuesAfterAlarm(t *testing.T) {
	withSlowBackend(t, only("stream"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		c.publish("q", "m")
		c.expect("confirm 1")
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		c.publish("q", "m")
		<-time.After(5 * time.Second) // the decisions expire
		backend.all.Store(true)
		n.broker.Alarms.Set(broker.MemoryAlarm, false)
		backend.expectFirstWait(t)
		c.consume("other")
		if synctest.Wait(); backend.waiting.Load() != 2 {
			t.Error("a frame for another stream waits behind the publish")
		}
	})
}

func TestKafkaGrantedPartitionIgnoresPendingDecision(t *testing.T) {
	withSlowBackend(t, only("kafka"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		c.publish("q", "m")
		c.expect("confirm 1")
		c.request(&kmsg.ProduceRequest{Version: 8, Acks: -1, TimeoutMillis: 100, Topics: []kmsg.ProduceRequestTopic{
			{Topic: "slow", Partitions: make([]kmsg.ProduceRequestTopicPartition, 1)}}})
		c.expect("Kafka error 7") // REQUEST_TIMED_OUT
		c.publish("q", "m")
		c.expect("confirm 2")
		backend.expectFirstWait(t)
	})
}

func TestKafkaAdminRequestsEndAtTheirTimeout(t *testing.T) {
	withSlowBackend(t, only("kafka"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		const timeout = 7000
		create := func(partitions int32) kmsg.Request {
			return &kmsg.CreateTopicsRequest{Version: 4, TimeoutMillis: timeout,
				Topics: []kmsg.CreateTopicsRequestTopic{
					{Topic: "slow", NumPartitions: partitions, ReplicationFactor: -1}}}
		}
		retry := func(r kmsg.Request, want string) {
			c := n.connectApp(p)
			for got := "Kafka error 7"; got != want; { // REQUEST_TIMED_OUT
				start := time.Now()
				c.request(r)
				got = <-c.events
				if time.Since(start) > timeout*time.Millisecond || got != want && got != "Kafka error 7" {
					t.Fatalf("%T: %q after %v", r, got, time.Since(start))
				}
			}
		}
		retry(create(1), "done")
		retry(&kmsg.CreatePartitionsRequest{Version: 1, TimeoutMillis: timeout,
			Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "slow", Count: 2}}}, "done")
		retry(&kmsg.DeleteRecordsRequest{Version: 1, TimeoutMillis: timeout, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "slow", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}}, "done")
		retry(&kmsg.DeleteTopicsRequest{Version: 3, TimeoutMillis: timeout, TopicNames: []string{"slow"}}, "done")
		backend.denies.Store(true)
		backend.requests.Store(0)
		if retry(create(20), "error 403"); backend.requests.Load() != 2 {
			t.Errorf("the denial took %d requests, want the two for the exchange", backend.requests.Load())
		}
	})
}

// The alarm parks the first message after the large one has been read.
func TestMQTTLargePacketWaitsForBackendLikeAnyOther(t *testing.T) {
	withSlowBackend(t, only("mqtt"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		n.broker.SetMaxMessageSize(1 << 20)
		nc := n.dialBuffered(p.label)
		send := func(p mqtttest.Packet) { nc.Write(p.Encode(mqtttest.V5)); synctest.Wait() }
		send(mqtttest.Packet{Type: mqtttest.Connect, CleanStart: true, UserName: "app", Password: "app"})
		send(mqtttest.Packet{Type: mqtttest.Publish, QoS: 1, ID: 1, Topic: "slow"})
		send(mqtttest.Packet{Type: mqtttest.Publish, QoS: 1, ID: 2, Topic: "q", Payload: strings.Repeat("x", 200<<10)})
		send(mqtttest.Packet{Type: mqtttest.Pingreq})
		n.expectMQTT(nc, mqtttest.Packet{Type: mqtttest.Connack}, mqtttest.Packet{Type: mqtttest.Pingresp})
		backend.expectFirstWait(t)
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		<-time.After(2 * backendDelay)
		n.broker.Alarms.Set(broker.MemoryAlarm, false)
		n.expectMQTT(nc, mqtttest.Packet{Type: mqtttest.Puback, ID: 1}, mqtttest.Packet{Type: mqtttest.Puback, ID: 2})
	})
}

func TestMQTTUnfinishedLargePacketDelaysNothing(t *testing.T) {
	withSlowBackend(t, only("mqtt"), func(t *testing.T, n *node, p protocol, _ *delayingBackend) {
		n.broker.SetMaxMessageSize(1 << 20)
		nc := n.dialBuffered(p.label)
		n.check(nc.SetDeadline(time.Now().Add(30 * time.Second)))
		for _, p := range []mqtttest.Packet{
			{Type: mqtttest.Connect, CleanStart: true, UserName: "app", Password: "app", KeepAlive: 10},
			{Type: mqtttest.Publish, QoS: 1, ID: 1, Topic: "slow"},
			{Type: mqtttest.Publish, Topic: "q", Payload: strings.Repeat("x", 200<<10)},
		} {
			b := p.Encode(mqtttest.V5)
			nc.Write(b[:min(len(b), 1000)])
		}
		n.expectMQTT(nc, []mqtttest.Packet{{Type: mqtttest.Connack}, {Type: mqtttest.Puback, ID: 1},
			{Type: mqtttest.Disconnect}}...)
	})
}

// expectMQTT compares the type, ID and payload of the next packets.
func (n *node) expectMQTT(nc net.Conn, packets ...mqtttest.Packet) {
	n.t.Helper()
	in := bufio.NewReader(nc)
	for _, want := range packets {
		b, err := mqtttest.ReadFrame(in)
		n.check(err)
		if got, _ := mqtttest.Decode(b, mqtttest.V5); got.Type != want.Type || got.ID != want.ID ||
			got.Payload != want.Payload {
			n.t.Fatalf("got %v, want %v", got, want)
		}
	}
}

func TestSTOMPAckOvertakesSubscriptionAfterAlarm(t *testing.T) {
	withSlowBackend(t, only("stomp"), func(t *testing.T, n *node, p protocol, backend *delayingBackend) {
		c := n.connectApp(p)
		c.consume("q")
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		c.publish("q", "m")
		c.consume("slow")
		synctest.Wait()
		n.broker.Alarms.Set(broker.MemoryAlarm, false)
		c.expect("confirm 1", "message 1 m")
		c.ack(1)
		n.expectUnacked(0)
		backend.expectFirstWait(t)
	})
}
