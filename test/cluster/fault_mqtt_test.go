package cluster

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// The plugins and settings that the MQTT and STOMP workloads need.
const (
	messagingPlugins = "rabbitmq_mqtt,rabbitmq_stomp"
	messagingConfig  = "mqtt.listeners.tcp.default = 0.0.0.0:1883\nmqtt.durable_queue_type = quorum\n" +
		"stomp.listeners.tcp.default = 0.0.0.0:61613\n"
)

// mqttWorkload describes the clients of a workload that uses MQTT with QoS 1.
type mqttWorkload struct {
	topic, filter string
	subscribers   []mqttSubscriber
}

// mqttSubscriber is a client with a persistent session. It subscribes once, before the first fault.
type mqttSubscriber struct {
	id      string
	version mqtttest.Version
}

// mqttWorkloads returns a persistent session and a shared subscription, both on quorum queues. The rules of load
// apply, with PUBACK as the confirm and DUP as the flag, except for the rules on acknowledgements and order. No packet
// proves that a PUBACK has reached the queue, and a connection that a subscriber has left may still hold messages.
func mqttWorkloads() []workload {
	const shared = "$share/load.group/load/shared"
	hash := sha256.Sum256([]byte(shared))
	all := []workload{
		{queue: "mqtt-subscription-load.sessionqos1", mqtt: &mqttWorkload{"load/session", "load/session/#",
			[]mqttSubscriber{{"load.session", mqtttest.V311}}}},
		{queue: fmt.Sprintf("mqtt-share-load.group-%x", hash[:16]), mqtt: &mqttWorkload{"load/shared", shared,
			[]mqttSubscriber{{"load.member0", mqtttest.V5}, {"load.member1", mqtttest.V5}}}},
	}
	for i := range all {
		all[i].replicas, all[i].available = 3, true
	}
	return all
}

// withSocket calls use with a connection to a port of the node that has an AMQP URL. The end of ctx closes the
// connection, and nothing else interrupts a call that the node never answers.
func withSocket(ctx context.Context, url, port string, use func(nc net.Conn) error) error {
	host := url[strings.LastIndexByte(url, '@')+1 : strings.LastIndexByte(url, ':')]
	nc, err := testkit.Dial(host + ":" + port)
	if err != nil {
		return err
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	return use(nc)
}

// mqttConn is a connection whose methods return errors. Only an invalid packet fails the test.
type mqttConn struct {
	t              testing.TB
	nc             net.Conn
	in             *bufio.Reader
	version        mqtttest.Version
	sessionPresent bool
}

// withMQTT calls use with a new connection, if the node accepts the CONNECT.
func withMQTT(ctx context.Context, t testing.TB, url string, v mqtttest.Version, connect mqtttest.Packet,
	use func(c *mqttConn) error) error {
	return withSocket(ctx, url, "1883", func(nc net.Conn) error {
		c := &mqttConn{t: t, nc: nc, in: bufio.NewReader(nc), version: v}
		connect.Type, connect.UserName, connect.Password = mqtttest.Connect, "guest", "guest"
		ack, err := c.request(connect, mqtttest.Connack)
		if err != nil {
			return err
		}
		c.sessionPresent = ack.SessionPresent
		return use(c)
	})
}

// withCleanMQTT is withMQTT for a session that ends with its connection. Nodes with an even index get a 3.1.1
// client, and the others a 5.0 client.
func withCleanMQTT(ctx context.Context, t testing.TB, urls []string, node int, name string,
	use func(c *mqttConn) error) error {
	connect := mqtttest.Packet{ClientID: fmt.Sprint(name, node), CleanStart: true}
	return withMQTT(ctx, t, urls[node], mqtttest.V311+mqtttest.Version(node%2), connect, use)
}

func (s mqttSubscriber) connect(ctx context.Context, t testing.TB, url string, use func(c *mqttConn) error) error {
	return withMQTT(ctx, t, url, s.version, persistentConnect(s.id, 24*3600), use)
}

func (c *mqttConn) write(p mqtttest.Packet) error {
	_, err := c.nc.Write(p.Encode(c.version))
	return err
}

// read returns the next packet, which must have the given type.
func (c *mqttConn) read(want mqtttest.Type) (mqtttest.Packet, error) {
	b, err := mqtttest.ReadFrame(c.in)
	if err != nil {
		return mqtttest.Packet{}, err
	}
	p, err := mqtttest.Decode(b, c.version)
	if err == nil {
		err = mqtttest.CheckFromServer(p, c.version)
	}
	if err != nil || p.Type != want && p.Type != mqtttest.Disconnect {
		c.t.Errorf("want %v, but the node sent %v: %v", want, p, err)
	}
	if err == nil && p.Type != want {
		err = fmt.Errorf("got %v", p)
	}
	return p, err
}

// request sends a packet, and fails unless the next packet is a response that accepts it.
func (c *mqttConn) request(p mqtttest.Packet, response mqtttest.Type) (mqtttest.Packet, error) {
	if err := c.write(p); err != nil {
		return p, err
	}
	r, err := c.read(response)
	refused := r.Code >= 0x80 || r.Type == mqtttest.Connack && r.Code != 0 || len(r.Codes) > 0 && r.Codes[0] >= 0x80
	if err == nil && refused {
		err = fmt.Errorf("got %v", r)
	}
	return r, err
}

func (c *mqttConn) subscribe(filter string, qos byte) error {
	_, err := c.request(mqtttest.Packet{Type: mqtttest.Subscribe, ID: 1,
		Filters: []mqtttest.Filter{{Topic: filter, QoS: qos}}}, mqtttest.Suback)
	return err
}

// subscribeMQTT creates the sessions of a workload, and with them its queue.
func (f *faultRun) subscribeMQTT(w *mqttWorkload) {
	for i, s := range w.subscribers {
		f.await(s.id+" has subscribed", func() error {
			ctx, cancel := context.WithTimeout(f.t.Context(), 30*time.Second)
			defer cancel()
			return s.connect(ctx, f.t, f.urls[i], func(c *mqttConn) error { return c.subscribe(w.filter, 1) })
		})
	}
}

// awaitSessions waits until the queue of each session has all its replicas. A member of a shared subscription has
// such a queue too, although it holds no messages.
func (f *faultRun) awaitSessions() {
	for _, l := range f.loads {
		if l.mqtt == nil {
			continue
		}
		for _, s := range l.mqtt.subscribers {
			queue := "mqtt-subscription-" + s.id + "qos1"
			f.await("the replicas of "+queue+" agree", func() error { return f.checkReplicas(queue, l.replicas) })
		}
	}
}

// publishMQTT publishes until the connection fails. A 3.1.1 client gets no PUBACK for a refused message, and waits
// until the node closes its connection.
func (l *load) publishMQTT(ctx context.Context, node int) {
	_ = withCleanMQTT(ctx, l.t, l.urls, node, l.mqtt.topic, func(c *mqttConn) error { // the caller connects again
		l.publishBatches(ctx, node, func(channel int, numbers []int) bool {
			for i, number := range numbers {
				if c.write(mqtttest.Packet{Type: mqtttest.Publish, ID: uint16(i + 1), QoS: 1, Topic: l.mqtt.topic,
					Payload: fmt.Sprintf("%d %d:%s", channel, number, l.body(number))}) != nil {
					return false
				}
			}
			for range numbers {
				ack, err := c.read(mqtttest.Puback)
				if err != nil {
					return false
				}
				if ack.Code < 0x80 { // "no matching subscribers" is a loss, because the sessions never end
					l.recordConfirm(numbers[ack.ID-1])
				}
			}
			return true
		})
		return nil
	})
}

// untilBacklog calls consume with a context that also ends when a backlog is wanted.
func (l *load) untilBacklog(ctx context.Context, consume func(ctx context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer cancel()
		consume(ctx)
		l.consumerEnded.Store(l.now())
	}()
	for pauseFor(ctx, 50*time.Millisecond) && !l.backlog.Load() {
	}
	cancel()
	<-ended
}

// consumeMQTT resumes a session, and takes messages until the connection fails or ctx ends. It also leaves within
// two seconds, so that sessions are resumed during each fault.
func (l *load) consumeMQTT(ctx context.Context, url string, s mqttSubscriber) {
	_ = s.connect(ctx, l.t, url, func(c *mqttConn) error { // the caller connects again
		if !c.sessionPresent {
			l.t.Errorf("%s: %s got an empty session through %s", l.queue, s.id, c.nc.RemoteAddr())
		}
		defer time.AfterFunc(rand.N(2*time.Second), func() { c.nc.Close() }).Stop()
		for last := map[int]int{}; ; {
			p, err := c.read(mqtttest.Publish)
			if err != nil {
				return err
			}
			if p.Topic != l.mqtt.topic || p.QoS != 1 {
				l.t.Errorf("%s: got %v", l.queue, p)
			}
			id, body, _ := strings.Cut(p.Payload, ":")
			l.recordDelivery(&amqp.Delivery{MessageId: id, Body: []byte(body), Redelivered: p.Dup}, last)
			if err := c.write(mqtttest.Packet{Type: mqtttest.Puback, ID: p.ID}); err != nil {
				return err
			}
		}
	})
}
