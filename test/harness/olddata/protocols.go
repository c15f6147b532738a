package olddata

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/streams"
)

func protocolFeatures() []feature {
	return []feature{queueKind("stream").amqp10(), streamProtocol(), kafkaProducer(), kafkaGroup(), limitedTopic(),
		mqttSession(mqtttest.V311), mqttSession(mqtttest.V5), mqttGroup(), mqttRetained(), mqttWills(),
		stompSubscription()}
}

// amqp091 stores a binding, and messages with all properties.
func (k queueKind) amqp091() feature {
	want := amqp.Publishing{ContentType: "text/plain", ContentEncoding: "identity", Priority: 3, CorrelationId: "c",
		ReplyTo: "r", Expiration: fmt.Sprint(hour), MessageId: "id", Timestamp: time.Unix(1e9, 0), Type: "t",
		UserId: "guest", AppId: "a", Headers: amqp.Table{"nested": amqp.Table{"list": []any{int64(1), "two", true}}}}
	return feature{"amqp091", func(s *session) {
		k.declare(s, nil, nil)
		s.Bind(s.name, s.name, "amq.direct")
	}, func(s *session) { s.publish("amq.direct", s.body("m"), want) }, func(s *session) {
		for _, d := range s.expect(s.name, s.bodies("m")...) {
			s.equal("route", d.Exchange+" "+d.RoutingKey, "amq.direct "+s.name)
			s.equal("properties", amqp.Publishing{ContentType: d.ContentType, ContentEncoding: d.ContentEncoding,
				Priority: d.Priority, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, Expiration: d.Expiration,
				MessageId: d.MessageId, Timestamp: d.Timestamp, Type: d.Type, UserId: d.UserId, AppId: d.AppId,
				Headers: amqp.Table{"nested": d.Headers["nested"]}}, want)
		}
	}}
}

// amqp10 stores envelopes. The bare message must stay the same byte for byte.
func (k queueKind) amqp10() feature {
	message := func(body string) amqp10test.Message {
		return amqp10test.Message{Annotations: amqp10test.Fields{"x-note": "annotation of " + body}, ID: body,
			Subject: "subject", GroupID: "group", Body: body}
	}
	begin := func(s *session) *amqp10test.Session {
		c, err := amqp10test.Dial(s.node.AMQP, amqp10test.Guest)
		s.must(err)
		s.t.Cleanup(c.Close)
		return c.Begin()
	}
	return feature{"amqp10", k.with(nil), func(s *session) {
		l, err := begin(s).Sender("/queues/" + s.name)
		s.must(err)
		s.must(l.Publish(message(s.body("m"))))
	}, func(s *session) {
		l, err := begin(s).Receiver("/queues/" + s.name)
		s.must(err)
		l.Grant(s.round)
		for _, body := range s.bodies("m") {
			d, err := l.Receive()
			s.must(err)
			s.equal("bare message", string(d.Bare), string(message(body).Bare()))
			s.equal("has its annotation", bytes.Contains(d.Encoded(), []byte("annotation of "+body)), true)
		}
	}}
}

func (s *session) context() context.Context {
	ctx, cancel := context.WithTimeout(s.t.Context(), client.Timeout)
	s.t.Cleanup(cancel)
	return ctx
}

// streamProtocol stores the sequence of a named producer and the offset of a consumer. Both count the rounds.
func streamProtocol() feature {
	dial := func(s *session) *streams.Conn {
		c, err := streams.Dial(s.context(), s.node.Stream)
		s.must(err)
		s.t.Cleanup(c.Close)
		c.SetTimeout(client.Timeout)
		return c
	}
	expectState := func(s *session, c *streams.Conn, rounds int) {
		sequence, err := c.Sequence(s.name, "producer")
		s.must(err)
		s.equal("sequence", sequence, uint64(rounds))
		offset, err := c.Offset(s.name, "consumer")
		s.must(err)
		s.equal("stored offset", offset, uint64(rounds))
	}
	return feature{"stream", queueKind("stream").with(nil), func(s *session) {
		c := dial(s)
		expectState(s, c, s.round)
		s.must(c.StoreOffset(s.name, "consumer", uint64(s.round+1)))
		s.must(c.DeclarePublisher(s.name, "producer"))
		for i, body := range append(s.bodies("duplicate"), s.body("m")) {
			s.must(c.Publish(uint64(i+1), []byte(body)))
			_, err := c.Confirm()
			s.must(err)
		}
		expectState(s, c, s.round+1)
	}, func(s *session) {
		c := dial(s)
		s.must(c.Subscribe(0, s.name, 0))
		var got []string
		for len(got) < s.round {
			chunk, err := c.Next()
			s.must(err)
			s.expectOffset(int64(chunk.Offset), len(got))
			for _, body := range chunk.Bodies {
				got = append(got, string(body))
			}
		}
		s.equal("messages", got, s.bodies("m"))
	}}
}

func (s *session) kafka(options ...kgo.Opt) *kgo.Client {
	s.t.Helper()
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(s.node.Kafka), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	s.must(err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *session) createTopic(partitions int32, configs map[string]*string) {
	s.t.Helper()
	_, err := kadm.NewClient(s.kafka()).CreateTopic(s.context(), partitions, -1, configs, s.name)
	s.must(err)
}

// expectOffset checks the offset of the message of a round.
func (s *session) expectOffset(offset int64, round int) {
	s.t.Helper()
	if s.node.Restored && round > 0 {
		s.equal(fmt.Sprint("offset ", offset, " follows a jump"), offset >= stream.MinJump, true)
	} else {
		s.equal("offset", offset, int64(round))
	}
}

// expectRecords requires the record of each round at its offset.
func (s *session) expectRecords() (all []*kgo.Record) {
	s.t.Helper()
	for c := s.kafka(kgo.ConsumeTopics(s.name)); len(all) < s.round; {
		fetches := c.PollFetches(s.context())
		s.must(fetches.Err())
		all = append(all, fetches.Records()...)
	}
	s.equal("records", len(all), s.round)
	for i, r := range all {
		s.expectOffset(r.Offset, i)
		s.equal("value", string(r.Value), s.bodies("m")[i])
	}
	return all
}

// produce sends a batch to the leader of partition 0, and returns its offset. Like any Kafka client, it follows the
// retriable errors of a partition whose leader is being elected.
func (s *session) produce(c *kgo.Client, batch []byte) (offset int64) {
	s.t.Helper()
	s.await("the partition has a leader", func() bool {
		topics, err := kadm.NewClient(c).ListTopics(s.context(), s.name)
		s.must(err)
		partition, ok := topics[s.name].Partitions[0]
		if !ok || partition.Leader < 0 {
			return false
		}
		leader := c.Broker(int(partition.Leader))
		response, err := kafkaload.ProduceRequest(s.name, 0, batch).RequestWith(s.context(), leader)
		s.must(err)
		p := response.Topics[0].Partitions[0]
		if offset, err = p.BaseOffset, kerr.ErrorForCode(p.ErrorCode); !kerr.IsRetriable(err) {
			s.must(err)
		}
		return err == nil
	})
	return offset
}

// kafkaProducer stores the state of an idempotent producer, which repeats its last batch in each round.
func kafkaProducer() feature {
	var id int64
	return feature{"kafka-producer", func(s *session) {
		s.createTopic(1, nil)
		response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(s.context(), s.kafka())
		s.must(err)
		s.must(kerr.ErrorForCode(response.ErrorCode))
		id = response.ProducerID
	}, func(s *session) {
		for c, i := s.kafka(), max(s.round-1, 0); i <= s.round; i++ {
			s.expectOffset(s.produce(c, kafkaload.Batch(id, int32(i), fmt.Append(nil, "m", i))), i)
		}
	}, func(s *session) { s.expectRecords() }}
}

// limitedTopic has a configuration, which data format 7 stores on the exchange.
func limitedTopic() feature {
	config := map[string]*string{"retention.ms": new("86400000"), "retention.bytes": new("1000000"),
		"max.message.bytes": new("1000")}
	return feature{"limited-topic", func(s *session) { s.createTopic(1, config) }, func(s *session) {
		s.must(s.kafka().ProduceSync(s.context(), &kgo.Record{Topic: s.name, Value: []byte(s.body("m"))}).FirstErr())
	}, func(s *session) {
		s.expectRecords()
		c := s.kafka(kgo.ProducerBatchCompression(kgo.NoCompression()))
		err := c.ProduceSync(s.context(), &kgo.Record{Topic: s.name, Value: make([]byte, 1000)}).FirstErr()
		s.equal("a large batch is refused", errors.Is(err, kerr.MessageTooLarge), true)
		topics, err := kadm.NewClient(c).DescribeTopicConfigs(s.context(), s.name)
		s.must(err)
		set := map[string]*string{}
		for _, e := range topics[0].Configs {
			if e.Source == kmsg.ConfigSourceDynamicTopicConfig {
				set[e.Key] = e.Value
			}
		}
		s.equal("the configuration is unchanged", reflect.DeepEqual(set, config), true)
	}}
}

// kafkaGroup stores records with keys and headers in the second partition of a topic, and a group's offset there.
func kafkaGroup() feature {
	headers, created := []kgo.RecordHeader{{Key: "name", Value: []byte("value")}}, time.Now().UnixMilli()
	commit := func(s *session, c *kgo.Client, offset int) {
		var offsets kadm.Offsets
		offsets.Add(kadm.Offset{Topic: s.name, Partition: 1, At: int64(offset), LeaderEpoch: -1, Metadata: "note"})
		s.must(kadm.NewClient(c).CommitAllOffsets(s.context(), s.name, offsets))
	}
	return feature{"kafka-group", func(s *session) { s.createTopic(2, nil) }, func(s *session) {
		c := s.kafka()
		if s.round > 0 {
			offsets, err := kadm.NewClient(c).FetchOffsets(s.context(), s.name)
			s.must(errors.Join(err, offsets.Error()))
			o, _ := offsets.Lookup(s.name, 1)
			s.equal("committed offset", []any{o.At, o.Metadata}, []any{int64(s.round), "note"})
		}
		s.must(c.ProduceSync(s.context(), &kgo.Record{Topic: s.name, Partition: 1, Key: []byte("key"),
			Value: []byte(s.body("m")), Headers: headers, Timestamp: time.UnixMilli(created)}).FirstErr())
		commit(s, c, s.round+1)
	}, func(s *session) {
		for _, r := range s.expectRecords() {
			s.equal("record", []any{r.Partition, string(r.Key), r.Headers, r.Timestamp.UnixMilli()},
				[]any{int32(1), "key", headers, created})
		}
	}}
}

func (s *session) mqtt(v mqtttest.Version, p mqtttest.Packet) *mqtttest.Client {
	s.t.Helper()
	p.UserName, p.Password = "guest", "guest"
	return mqtttest.Dial(s.t, s.node.MQTT, v).Connect(p)
}

func (s *session) cleanMQTT(id string) *mqtttest.Client {
	s.t.Helper()
	return s.mqtt(mqtttest.V5, mqtttest.Packet{ClientID: id, CleanStart: true})
}

func persistentSession(id string) mqtttest.Packet {
	return mqtttest.Packet{ClientID: id, Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 7200)}}
}

func mqttMessage(topic, body string) mqtttest.Packet {
	return mqtttest.Packet{Topic: topic, Payload: body, QoS: 1,
		Properties: mqtttest.Properties{mqtttest.User("body", body)}}
}

func (s *session) expectMQTT(c *mqtttest.Client, want mqtttest.Packet) mqtttest.Packet {
	s.t.Helper()
	p := c.Receive()
	s.equal("message", []any{p.Topic, p.Payload, p.QoS}, []any{want.Topic, want.Payload, want.QoS})
	if c.Version == mqtttest.V5 {
		s.equal("user properties", p.Properties.All(mqtttest.UserProperty), want.Properties)
	}
	return p
}

// mqttSession stores a subscription of a disconnected client, and its messages. The client then changes to QoS 2.
func mqttSession(v mqtttest.Version) feature {
	name := fmt.Sprintf("mqtt-session-%d", v)
	message := func(round int) mqtttest.Packet {
		return mqttMessage("old/"+name+"/orders", fmt.Sprint("m", round))
	}
	return feature{name, func(s *session) {
		c := s.mqtt(v, persistentSession(name))
		c.Subscribe("old/"+name+"/+", 1, mqtttest.Int(mqtttest.SubscriptionID, 7))
		c.Disconnect()
	}, func(s *session) { s.cleanMQTT("").Publish(message(s.round)) }, func(s *session) {
		c := s.mqtt(v, persistentSession(name))
		s.equal("session present", c.Connack.SessionPresent, true)
		for round := range s.round {
			if p := s.expectMQTT(c, message(round)); v == mqtttest.V5 {
				s.equal("subscription identifier", p.Properties.Get(mqtttest.SubscriptionID).Int, uint32(7))
			}
		}
		s.equal("granted QoS", c.Subscribe("old/"+name+"/+", 2), byte(2))
		s.interruptQoS2(c, name, message(0).Topic)
	}}
}

// interruptQoS2 lets a subscriber publish to itself, and reconnects before each step of both exchanges.
func (s *session) interruptQoS2(c *mqtttest.Client, id, topic string) {
	p := mqtttest.Packet{Type: mqtttest.Publish, ID: 100, QoS: 2, Topic: topic, Payload: "once"}
	c.Send(p)
	c.Expect(mqtttest.Pubrec)
	delivery := c.Expect(mqtttest.Publish)

	c = s.mqtt(c.Version, persistentSession(id))
	p.Dup, delivery.Dup = true, true
	s.equal("resent delivery", c.Expect(mqtttest.Publish), delivery)
	c.Send(p, mqtttest.Packet{Type: mqtttest.Pubrec, ID: delivery.ID})
	c.Expect(mqtttest.Pubrec)
	c.Expect(mqtttest.Pubrel)

	c = s.mqtt(c.Version, persistentSession(id))
	s.equal("resent PUBREL", c.Expect(mqtttest.Pubrel).ID, delivery.ID)
	c.Send(mqtttest.Packet{Type: mqtttest.Pubrel, ID: p.ID}, mqtttest.Packet{Type: mqtttest.Pubcomp, ID: delivery.ID})
	c.Expect(mqtttest.Pubcomp)
	p.Dup, p.Payload = false, "next"
	c.Publish(p)
	s.expectMQTT(c, p)
}

// mqttGroup stores a session with a shared subscription and its messages, and with a subscription of QoS 0.
func mqttGroup() feature {
	const shared, live = "old/group/jobs", "old/group/live"
	return feature{"mqtt-group", func(s *session) {
		c := s.mqtt(mqtttest.V5, persistentSession(s.name))
		c.Subscribe("$share/old/"+shared, 1)
		c.Subscribe(live, 0)
		c.Disconnect()
	}, func(s *session) { s.cleanMQTT("").Publish(mqttMessage(shared, s.body("m"))) }, func(s *session) {
		c := s.mqtt(mqtttest.V5, persistentSession(s.name))
		s.equal("session present", c.Connack.SessionPresent, true)
		for _, body := range s.bodies("m") {
			s.expectMQTT(c, mqttMessage(shared, body))
		}
		p := mqtttest.Packet{Topic: live, Payload: "live"}
		s.cleanMQTT("").Publish(p)
		s.expectMQTT(c, p)
	}}
}

// mqttRetained adds one retained message in each round, and replaces another.
func mqttRetained() feature {
	retain := func(c *mqtttest.Client, topic, body string) {
		p := mqttMessage("old/retained/"+topic, body)
		p.Retain = true
		c.Publish(p)
	}
	return feature{"mqtt-retained", func(s *session) {
		c := s.cleanMQTT("")
		retain(c, "deleted", "deleted")
		retain(c, "deleted", "")
	}, func(s *session) {
		c := s.cleanMQTT("")
		retain(c, s.body("m"), s.body("m"))
		retain(c, "last", s.body("m"))
	}, func(s *session) {
		c := s.cleanMQTT("")
		c.Subscribe("old/retained/deleted", 1)
		for i, topic := range append(s.bodies("m"), "last") {
			want := mqttMessage("old/retained/"+topic, s.bodies("m")[min(i, s.round-1)])
			c.Subscribe(want.Topic, 1)
			s.equal("retain flag", s.expectMQTT(c, want).Retain, true)
		}
	}}
}

// mqttWills stores wills with a delay of an hour. A clean start ends a client's session, which makes its will due.
// Resuming the session cancels it.
func mqttWills() feature {
	leave := func(s *session, id string) {
		p, will := persistentSession(id), mqttMessage("old/wills", id)
		will.Properties = append(will.Properties, mqtttest.Int(mqtttest.WillDelay, 3600))
		p.Will = &will
		s.mqtt(mqtttest.V5, p).Close()
	}
	return feature{"mqtt-wills", func(s *session) { leave(s, "resumed") }, func(s *session) {
		leave(s, s.body("will"))
		s.await("the wills of all rounds are stored", func() bool {
			var stored struct{ Wills int }
			s.get("leveret/mqtt/retained/%2F?limit=0", &stored)
			return stored.Wills == s.round+2
		})
	}, func(s *session) {
		c := s.cleanMQTT("")
		c.Subscribe("old/wills", 1)
		s.mqtt(mqtttest.V5, persistentSession("resumed")).Disconnect()
		s.cleanMQTT("resumed")
		for _, id := range s.bodies("will") {
			s.cleanMQTT(id)
			s.expectMQTT(c, mqttMessage("old/wills", id))
		}
	}}
}

func stompSubscription() feature {
	const destination = "destination:/topic/old.stomp"
	durable := []string{destination, "id:pager", "durable:true", "auto-delete:false"}
	connect := func(s *session) *stomptest.Client { return stomptest.Dial(s.t, s.node.STOMP).Connect() }
	return feature{"stomp", func(s *session) {
		c := connect(s)
		c.Do("SUBSCRIBE", "", durable...)
		c.Do("UNSUBSCRIBE", "", "id:pager")
	}, func(s *session) {
		connect(s).Do("SEND", s.body("m"), destination, "persistent:true", "note:"+s.body("m"))
	}, func(s *session) {
		c := connect(s)
		c.Send("SUBSCRIBE", "", durable...)
		for _, body := range s.bodies("m") {
			c.ExpectMessage(body, destination, "note:"+body)
		}
	}}
}
