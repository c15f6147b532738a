package server

import (
	"bytes"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/queue"
)

// BareMessage is an AMQP 1.0 bare message with a footer that no conversion would reproduce: it has encodings that
// are longer than necessary, a subject, and two data sections.
const BareMessage = "\x00\x80\x00\x00\x00\x00\x00\x00\x00\x73\xd0\x00\x00\x00\x13\x00\x00\x00\x04" +
	"\xb1\x00\x00\x00\x02id\x40\x40\xa1\x04subj" + // properties
	"\x00\x53\x74\xc1\x09\x02\xa1\x01k\x71\x00\x00\x00\x07" + // application-properties
	"\x00\x53\x75\xb0\x00\x00\x00\x02bo" + "\x00\x53\x75\xa0\x02dy" +
	"\x00\x53\x78\xc1\x06\x02\xa3\x01f\x54\x01" // footer

// EncodeNative returns a durable message with BareMessage and the given annotations, as keys and values.
func EncodeNative(annotations ...string) []byte {
	b, start := amqp10.Begin(amqp10.AppendDescriptor([]byte("\x00\x53\x70\xc0\x02\x01\x41"),
		amqp10.SectionMessageAnnotations))
	for pair := range slices.Chunk(annotations, 2) {
		b = amqp10.AppendString(amqp10.AppendSymbol(b, pair[0]), pair[1])
	}
	return append(amqp10.EndMap(b, start, len(annotations)/2), BareMessage...)
}

// RepeatedProperties are MQTT properties that no conversion would reproduce: their names repeat, and they are in no
// order.
var RepeatedProperties = mqtttest.Properties{mqtttest.User("k", "2"), mqtttest.Text(mqtttest.ResponseTopic, "a.b/c"),
	mqtttest.User("a", ""), mqtttest.User("k", "1"), mqtttest.Int(mqtttest.PayloadFormat, 1), mqtttest.User("k", "2")}

// NativeClient publishes and consumes AMQP 1.0 messages through a session, as a front end does.
type NativeClient struct {
	*broker.Session
	t *testing.T
}

// NewNativeClient opens a session of the user guest.
func NewNativeClient(t *testing.T, s *Server) *NativeClient {
	return newNativeClient(&node{t: t, b: s.broker})
}

func newNativeClient(n *node) *NativeClient {
	return &NativeClient{n.session(), n.t}
}

func (c *NativeClient) must(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

// Declare declares a durable queue. args are names and values.
func (c *NativeClient) Declare(name string, args ...any) {
	c.t.Helper()
	m, done := &broker.QueueDeclare{Queue: name, Durable: true}, make(chan error, 1)
	for pair := range slices.Chunk(args, 2) {
		m.Arguments = append(m.Arguments, message.Field{Name: pair[0].(string), Value: pair[1]})
	}
	c.DeclareQueue(m, func(_ broker.QueueInfo, err error) { done <- err })
	c.must(<-done)
}

// Publish publishes a message and waits for its confirm.
func (c *NativeClient) Publish(exchange, key string, encoded []byte) {
	c.t.Helper()
	c.confirmed(func(p *broker.Publisher) []byte { return c.Add(p, exchange, key, encoded) })
}

// PublishMQTT is Publish for an MQTT message with RepeatedProperties.
func (c *NativeClient) PublishMQTT(exchange, key string) {
	c.t.Helper()
	buf, props, native, err := convert.AppendMQTTEnvelope(nil,
		&convert.MQTT{QoS: 1, Topic: []byte(key), Properties: RepeatedProperties.Encode()}, exchange)
	c.must(err)
	c.confirmed(func(p *broker.Publisher) []byte {
		c.add(p, exchange, key, queue.Content{Props: props, Native: native, Body: []byte("body")})
		return buf
	})
}

// confirmed waits for the confirm of the message that add adds. add returns the buffer that holds the envelope.
func (c *NativeClient) confirmed(add func(*broker.Publisher) []byte) {
	c.t.Helper()
	p, ready := c.NewPublisher(1, discardReturns{}), make(chan struct{}, 1)
	defer p.Close()
	p.SelectConfirms(func() {
		select {
		case ready <- struct{}{}:
		default:
		}
	})
	buf := add(p)
	p.Flush()
	clear(buf) // as a front end reuses its buffer
	for confirmed := false; ; <-ready {
		p.Confirms().Take(func(_ uint64, _, ack bool) {
			if confirmed = true; !ack {
				c.t.Error("the message was refused")
			}
		})
		if confirmed {
			return
		}
	}
}

// Add adds a message to the batch of p, and returns the buffer that holds the envelope.
func (c *NativeClient) Add(p *broker.Publisher, exchange, key string, encoded []byte) []byte {
	c.t.Helper()
	var m amqp10.Message
	c.must(m.Parse(encoded))
	buf, props, native, body, err := convert.AppendEnvelope(make([]byte, 0, 2*len(encoded)), encoded, &m)
	c.must(err)
	c.add(p, exchange, key, queue.Content{Props: props, Native: native, Body: body})
	return buf
}

func (c *NativeClient) add(p *broker.Publisher, exchange, key string, m queue.Content) {
	c.t.Helper()
	view, err := message.ScanProperties(m.Props)
	c.must(err)
	pub := message.Publish{Exchange: []byte(exchange), RoutingKey: []byte(key),
		Route: message.AppendRoute(nil, exchange, key)}
	c.must(p.PublishNative(&pub, m.Props, &view, m.Native, m.Body, nil))
}

// firstDelivery is a Sink that keeps the first delivery.
type firstDelivery chan queue.Content

func (s firstDelivery) Deliver(ds []queue.Delivery) int {
	if ds[0].ID == 1 {
		s <- ds[0].Clone()
	}
	return len(ds)
}

func (firstDelivery) Admit() bool { return true }
func (firstDelivery) Cancelled()  {}

// Receive waits for a message, and then settles it with an operation of Batch. args are consumer arguments.
func (c *NativeClient) Receive(
	name string, settle func(*queue.Batch, *queue.Consumer, uint64, uint64), args ...message.Field,
) queue.Content {
	c.t.Helper()
	sink := make(firstDelivery, 1)
	k, err := c.Consume(name, queue.ConsumerOptions{Tag: "native", Prefetch: 1, Sink: sink, Native: true,
		Arguments: args})
	c.must(err)
	defer c.Release(k)
	k.Start()
	got := <-sink
	c.Cancel(k)
	b := queue.NewBatch()
	settle(b, k, 1, 1)
	b.Commit(nil)
	return got
}

// ExpectOriginal acknowledges the next message of a queue, which must have BareMessage.
func (c *NativeClient) ExpectOriginal(name string, args ...message.Field) {
	c.t.Helper()
	c.CheckOriginal(name, c.Receive(name, (*queue.Batch).Settle, args...))
}

// CheckOriginal checks that an AMQP 1.0 consumer would get BareMessage.
func (c *NativeClient) CheckOriginal(what string, m queue.Content) {
	c.t.Helper()
	out, at, body := convert.AppendDelivery(nil,
		&convert.Stored{Route: m.Route, Props: m.Props, Native: m.Native, Body: m.Body})
	if got := slices.Concat(out[:at], body, out[at:]); !bytes.HasSuffix(got, []byte(BareMessage)) {
		c.t.Errorf("%s: got %q, want it to end with %q", what, got, BareMessage)
	}
}

// ExpectMQTT acknowledges the next message of a queue, which must have RepeatedProperties for an MQTT subscriber.
func (c *NativeClient) ExpectMQTT(name string, args ...message.Field) {
	c.t.Helper()
	var got convert.MQTT
	m := c.Receive(name, (*queue.Batch).Settle, args...)
	convert.AppendMQTTDelivery(nil, &convert.Stored{Props: m.Props, Native: m.Native}, &got, "", true, nil)
	if want := RepeatedProperties.Encode(); !bytes.Equal(got.Properties, want) {
		c.t.Errorf("%s: got the properties %q, want %q", name, got.Properties, want)
	}
}

// FromFirst is the consumer argument that reads a stream from its start.
var FromFirst = message.Field{Name: "x-stream-offset", Value: "first"}
