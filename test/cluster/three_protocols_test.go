package cluster

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	amqp10 "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/message"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// mixedMessage is what every protocol must show at an offset.
type mixedMessage struct {
	offset           int64
	key, color, body string // color is an ordinary header
}

// mixedStream is the partition mixed-1 of a super stream. AMQP 0-9-1 publishes to it through the
// exchange, the stream protocol by its name, and Kafka as partition 1 of the topic.
type mixedStream struct {
	t        *testing.T
	nodes    []*node
	seeds    []string
	messages []mixedMessage
}

const (
	mixedTopic, mixedPartition, mixedName = "mixed", 1, "mixed-1"
	mixedPatience                         = 2 * time.Minute
)

// TestThreeProtocolsShareStream writes one stream with three protocols and every codec. Each protocol must
// then read the same message at each offset, from any starting offset, also after a failover and a restart.
func TestThreeProtocolsShareStream(t *testing.T) {
	testcluster.NeedProcesses(t, "a client library that opens its own sockets")
	nodes := prepareCluster(t, 3, fixedLeaders+kafkaConfig)
	s := &mixedStream{t: t, nodes: nodes, seeds: listenForKafka(nodes...)}
	for _, n := range nodes {
		n.appendConfig("stream.advertised_host = " + n.ClientIP() + "\n")
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	nodes[0].put("stream/super-streams/%2F/"+mixedTopic, `{"partitions":2}`)
	nodes[0].awaitPartitions(mixedTopic, 3)
	s.write()
	s.read()

	leader := s.leader()
	leader.Kill()
	s.write()
	s.read()

	leader.Start()
	for _, n := range nodes {
		n.Stop()
	}
	launchCluster(t, nodes)
	nodes[0].awaitPartitions(mixedTopic, 3)
	s.read()
}

func (s *mixedStream) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// leader waits until all running nodes name the same running node as the stream's leader.
func (s *mixedStream) leader() (leader *node) {
	s.t.Helper()
	eventually(s.t, mixedName+" has a leader", func() bool {
		for i, n := range s.nodes {
			disagrees := func(other *node) bool {
				return other.Alive() && other.queueInfo(mixedName).Leader != n.name(i)
			}
			if leader = n; n.Alive() && !slices.ContainsFunc(s.nodes, disagrees) {
				return true
			}
		}
		return false
	})
	return leader
}

// follower returns a running node that does not lead the stream.
func (s *mixedStream) follower() *node {
	leader := s.leader()
	return s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool { return n != leader && n.Alive() })]
}

// next returns further messages. Their bodies are compressible, or franz-go would not use its codec.
func (s *mixedStream) next(count int) []mixedMessage {
	for range count {
		i := len(s.messages)
		s.messages = append(s.messages,
			mixedMessage{int64(i), fmt.Sprint("key", i), fmt.Sprint("color", i), fmt.Sprint(i, strings.Repeat(" body", 40+i))})
	}
	return s.messages[len(s.messages)-count:]
}

func (s *mixedStream) connectStreamClient(n *node) *stream.Environment {
	s.t.Helper()
	env, err := stream.NewEnvironment(stream.NewEnvironmentOptions().SetRPCTimeout(mixedPatience).
		SetUri("rabbitmq-stream://guest:guest@" + n.streamAddress() + "/%2f"))
	s.check(err)
	return env
}

func (s *mixedStream) write() {
	n := s.follower()
	ch, env := n.open(), s.connectStreamClient(n)
	defer ch.Close()
	s.check(ch.Confirm(false))
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, 1))
	var c stream.Compression
	kafkaCodecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(),
		kgo.Lz4Compression(), kgo.ZstdCompression()}
	s.publishEntries(env, stream.NewProducerOptions())
	for i, codec := range []stream.Compression{c.None(), c.Gzip(), c.Snappy(), c.Lz4(), c.Zstd()} {
		m := s.next(1)[0]
		ch.Send(mixedTopic, fmt.Sprint(mixedPartition),
			amqp.Publishing{Body: []byte(m.body), Headers: amqp.Table{"x-kafka-key": m.key, "color": m.color}})
		if !receiveMixed(s.t, confirms).Ack {
			s.t.Fatalf("the broker has refused the message for offset %d", m.offset)
		}
		s.produce(kafkaCodecs[i], uint8(i))
		s.publishEntries(env, stream.NewProducerOptions().SetSubEntrySize(2).SetCompression(codec))
	}
	s.check(env.Close())
}

func (s *mixedStream) publishEntries(env *stream.Environment, o *stream.ProducerOptions) {
	producer, err := env.NewProducer(mixedName, o.SetConfirmationTimeOut(mixedPatience))
	s.check(err)
	confirms := producer.NotifyPublishConfirmation()
	var batch []message.StreamMessage
	for _, m := range s.next(3) {
		encoded := amqp10.NewMessage([]byte(m.body))
		encoded.Annotations = amqp10.Annotations{"x-kafka-key": m.key}
		encoded.ApplicationProperties = map[string]any{"color": m.color}
		batch = append(batch, encoded)
	}
	s.check(producer.BatchSend(batch))
	for confirmed := 0; confirmed < len(batch); {
		for _, status := range receiveMixed(s.t, confirms) {
			if confirmed++; !status.IsConfirmed() {
				s.t.Fatalf("%v: not confirmed: %v", o.Compression, status.GetError())
			}
		}
	}
	s.check(producer.Close())
}

func (s *mixedStream) kafkaClient(options ...kgo.Opt) *kgo.Client {
	var running []string
	for i, n := range s.nodes {
		if n.Alive() {
			running = append(running, s.seeds[i])
		}
	}
	return newKafkaClient(s.t, running, append(options, kgo.MetadataMinAge(50*time.Millisecond))...)
}

// produce sends one Kafka batch, and checks that the client has used the codec with the given number.
func (s *mixedStream) produce(codec kgo.CompressionCodec, number uint8) {
	ctx, cancel := context.WithTimeout(s.t.Context(), mixedPatience)
	defer cancel()
	c := s.kafkaClient(kgo.ProducerBatchCompression(codec), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer c.Close()
	var batch []*kgo.Record
	messages := s.next(3)
	for _, m := range messages {
		batch = append(batch, &kgo.Record{Topic: mixedTopic, Partition: mixedPartition, Key: []byte(m.key),
			Value: []byte(m.body), Headers: []kgo.RecordHeader{{Key: "color", Value: []byte(m.color)}}})
	}
	s.check(c.ProduceSync(ctx, batch...).FirstErr())
	for i, r := range batch {
		if r.Offset != messages[i].offset || r.Attrs.CompressionType() != number {
			s.t.Fatalf("produced offset %d with codec %d, want %d with %d", r.Offset, r.Attrs.CompressionType(),
				messages[i].offset, number)
		}
	}
}

func receiveMixed[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v, open := <-c:
		if open {
			return v
		}
		t.Fatalf("the client closed its channel of %T", v)
	case <-time.After(mixedPatience):
		t.Fatalf("timed out waiting for a %T", v)
	}
	return v
}

// read reads the stream to its end with each protocol, from each offset.
func (s *mixedStream) read() {
	n := s.follower()
	env := s.connectStreamClient(n)
	for from := range int64(len(s.messages)) {
		s.readAMQP(n, from)
		s.readEntries(env, from)
		s.readKafka(from)
	}
	s.check(env.Close())
}

func (s *mixedStream) expect(protocol string, from int64, receive func() mixedMessage) {
	s.t.Helper()
	for _, want := range s.messages[from:] {
		if got := receive(); got != want {
			s.t.Fatalf("%s from offset %d: got %+v, want %+v", protocol, from, got, want)
		}
	}
}

func (s *mixedStream) readAMQP(n *node, from int64) {
	ch := n.open()
	defer ch.Close()
	ch.Prefetch(math.MaxUint16)
	deliveries := ch.Subscribe(mixedName, "", false, amqp.Table{"x-stream-offset": from})
	s.expect("AMQP 0-9-1", from, func() mixedMessage {
		d := receiveMixed(s.t, deliveries)
		offset, _ := d.Headers["x-stream-offset"].(int64)
		return mixedMessage{offset, fmt.Sprint(d.Headers["x-kafka-key"]), fmt.Sprint(d.Headers["color"]), string(d.Body)}
	})
}

func (s *mixedStream) readEntries(env *stream.Environment, from int64) {
	received := make(chan mixedMessage, 2*len(s.messages))
	consumer, err := env.NewConsumer(mixedName, func(c stream.ConsumerContext, m *amqp10.Message) {
		received <- mixedMessage{c.Consumer.GetOffset(), fmt.Sprint(m.Annotations["x-kafka-key"]),
			fmt.Sprint(m.ApplicationProperties["color"]), string(m.GetData())}
	}, stream.NewConsumerOptions().SetCRCCheck(true).SetOffset(stream.OffsetSpecification{}.Offset(from)))
	s.check(err)
	s.expect("the stream protocol", from, func() mixedMessage { return receiveMixed(s.t, received) })
	s.check(consumer.Close())
}

func (s *mixedStream) readKafka(from int64) {
	ctx, cancel := context.WithTimeout(s.t.Context(), mixedPatience)
	defer cancel()
	c := s.kafkaClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		mixedTopic: {mixedPartition: kgo.NewOffset().At(from)}}))
	defer c.Close()
	var fetched []*kgo.Record
	s.expect("Kafka", from, func() mixedMessage {
		for len(fetched) == 0 {
			fetches := c.PollFetches(ctx)
			s.check(fetches.Err())
			fetched = fetches.Records()
		}
		r := fetched[0]
		fetched = fetched[1:]
		m := mixedMessage{offset: r.Offset, key: string(r.Key), body: string(r.Value)}
		for _, h := range r.Headers {
			if h.Key == "color" {
				m.color = string(h.Value)
			}
		}
		return m
	})
}
