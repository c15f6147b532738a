package kafka

import (
	"cmp"
	"slices"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/plain"
)

// kafkaGo is the client for segmentio/kafka-go. TestKafkaGoSuite covers the library's administration.
type kafkaGo struct {
	t       *testing.T
	address string
	dialer  *kafkago.Dialer
}

func openKafkaGo(t *testing.T, e endpoint) client {
	login := plain.Mechanism{Username: e.User, Password: e.Password}
	return kafkaGo{t, e.Address, &kafkago.Dialer{TLS: e.tls, SASLMechanism: login}}
}

func (k kafkaGo) partitions(topic string) (int, error) {
	all, err := k.dialer.LookupPartitions(limited(k.t), "tcp", k.address, topic)
	return len(all), err
}

func (k kafkaGo) produce(topic, codec string, records []record) error {
	transport := &kafkago.Transport{TLS: k.dialer.TLS, SASL: k.dialer.SASLMechanism}
	defer transport.CloseIdleConnections()
	w := &kafkago.Writer{Addr: kafkago.TCP(k.address), Topic: topic, Transport: transport, BatchSize: perPartition,
		RequiredAcks: kafkago.RequireAll, Compression: kafkago.Compression(slices.Index(allCodecs, codec)),
		Balancer: kafkago.BalancerFunc(func(m kafkago.Message, _ ...int) int { return m.Partition })}
	var all []kafkago.Message
	for _, r := range records {
		all = append(all, kafkago.Message{Partition: int(r.Partition), Key: []byte(r.Key), Value: []byte(r.Value),
			Headers: []kafkago.Header{{Key: "codec", Value: []byte(r.Header)}}})
	}
	return cmp.Or(w.WriteMessages(limited(k.t), all...), w.Close())
}

func (k kafkaGo) consume(topic, group string, count int) (records []record, err error) {
	r := kafkago.NewReader(kafkago.ReaderConfig{Brokers: []string{k.address}, Dialer: k.dialer, Topic: topic,
		GroupID: group, IsolationLevel: kafkago.ReadCommitted, MaxWait: 2 * time.Second})
	defer r.Close()
	ctx, all := limited(k.t), []kafkago.Message{}
	for range count {
		m, err := r.FetchMessage(ctx)
		if err != nil {
			return records, err
		}
		all = append(all, m)
		records = append(records,
			record{int32(m.Partition), m.Offset, string(m.Key), string(m.Value), string(m.Headers[0].Value)})
	}
	return records, r.CommitMessages(ctx, all...)
}

func (k kafkaGo) offsetAt(topic string, millis int64) (int64, error) {
	c, err := k.dialer.DialLeader(limited(k.t), "tcp", k.address, topic, 0)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return c.ReadOffset(time.UnixMilli(millis))
}
