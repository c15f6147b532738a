package contract_test

import (
	"encoding/binary"
	"io"
	"log/slog"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

func kafkaProtocol(logger *slog.Logger) protocol {
	start := func(t *testing.T, b *broker.Broker) *frontend.Acceptor {
		groups := group.NewService(b, group.Options{Logger: quiet})
		transactions := txn.NewService(b, groups, 0, quiet)
		t.Cleanup(transactions.Close)
		return kafka.New(kafka.Options{Broker: b, Groups: groups, Transactions: transactions, Logger: logger,
			Timeouts: frontend.Timeouts{RefusedLogin: silentClose(logger)}}).Acceptor
	}
	return protocol{name: frontend.KafkaProtocol, label: "kafka", dial: dialKafka, start: start, pulls: true,
		refusesImmediately: true}
}

// kafkaReplyCodes maps Kafka's error codes to the reply codes that the contract expects.
var kafkaReplyCodes = map[int16]int{
	10: 406, // MESSAGE_TOO_LARGE
	29: 403, // TOPIC_AUTHORIZATION_FAILED
	58: 403, // SASL_AUTHENTICATION_FAILED
}

// kafkaNotLeader is the error code NOT_LEADER_OR_FOLLOWER.
const kafkaNotLeader = 6

// kafkaClient uses partition 0 of the topic that has the queue's name.
type kafkaClient struct {
	*client
	password, user string

	mu      sync.Mutex     // guards pending, and orders the writes
	pending []kmsg.Request // the requests without a response

	confirms int // belongs to read
}

func dialKafka(c *client, user, password string) {
	k := &kafkaClient{client: c, user: user, password: password}
	c.publish = func(queue, body string) {
		var b records.Builder
		batch := b.Append(nil, 0, &records.Record{Value: []byte(body)})
		b.Finish(batch)
		k.send(&kmsg.ProduceRequest{Version: 8, Acks: -1, TimeoutMillis: 20_000, Topics: []kmsg.ProduceRequestTopic{
			{Topic: queue, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}})
	}
	c.consume = func(queue string) { k.fetch(queue, 0, 60_000) }
	c.useAside = func(queue string) { k.fetch(queue, 0, 500) }
	c.request = k.send
	c.ack = func(uint64) {} // the next Fetch has already moved on
	k.send(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	go k.read() // ends when the server or the test closes the socket
}

func (k *kafkaClient) send(r kmsg.Request) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.pending = append(k.pending, r)
	_, _ = k.nc.Write(new(kmsg.RequestFormatter).AppendRequest(nil, r, 0)) // read reports a failed socket
}

func (k *kafkaClient) fetch(topic string, offset int64, waitMillis int32) {
	k.send(&kmsg.FetchRequest{Version: 11, MaxWaitMillis: waitMillis, MinBytes: 1, MaxBytes: 1 << 20,
		Topics: []kmsg.FetchRequestTopic{{Topic: topic,
			Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: offset, PartitionMaxBytes: 1 << 20}}}}})
}

// read reports the responses as events. A closed socket is the protocol's only form of 320 CONNECTION_FORCED.
func (k *kafkaClient) read() {
	defer k.report("error 320")
	for {
		var head [8]byte // the size and the correlation ID
		if _, err := io.ReadFull(k.nc, head[:]); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(head[:])-4)
		if _, err := io.ReadFull(k.nc, body); err != nil {
			return
		}
		k.mu.Lock()
		request := k.pending[0]
		k.pending = k.pending[1:]
		k.mu.Unlock()
		resp := request.ResponseKind()
		if err := resp.ReadFrom(body); err != nil {
			k.report("malformed response: %v", err)
		} else if code := k.handle(request, resp); kafkaReplyCodes[code] != 0 {
			k.report("error %d", kafkaReplyCodes[code])
		} else if code != 0 {
			k.report("Kafka error %d", code)
		}
	}
}

// handle acts on a successful response, and returns the error code of any other.
func (k *kafkaClient) handle(request kmsg.Request, resp kmsg.Response) (code int16) {
	switch r := resp.(type) {
	case *kmsg.SASLHandshakeResponse:
		if code = r.ErrorCode; code == 0 {
			k.send(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte("\x00" + k.user + "\x00" + k.password)})
		}
	case *kmsg.SASLAuthenticateResponse:
		if code = r.ErrorCode; code == 0 {
			k.report("open")
		}
	case *kmsg.ProduceResponse:
		if code = r.Topics[0].Partitions[0].ErrorCode; code == 0 {
			k.confirms++
			k.report("confirm %d", k.confirms)
		}
	case *kmsg.CreateTopicsResponse:
		return k.reportDone(r.Topics[0].ErrorCode)
	case *kmsg.CreatePartitionsResponse:
		return k.reportDone(r.Topics[0].ErrorCode)
	case *kmsg.DeleteTopicsResponse:
		return k.reportDone(r.Topics[0].ErrorCode)
	case *kmsg.DeleteRecordsResponse:
		return k.reportDone(r.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.FetchResponse:
		p := r.Topics[0].Partitions[0]
		if p.ErrorCode == kafkaNotLeader { // may precede the close at a shutdown; clients retry silently
			return 0
		}
		if code = p.ErrorCode; code == 0 {
			asked := request.(*kmsg.FetchRequest)
			offset := asked.Topics[0].Partitions[0].FetchOffset
			k.fetch(r.Topics[0].Topic, k.deliver(p.RecordBatches, offset), asked.MaxWaitMillis)
		}
	}
	return code
}

// reportDone reports the success of an admin request, and returns code.
func (k *kafkaClient) reportDone(code int16) int16 {
	if code == 0 {
		k.report("done")
	}
	return code
}

// deliver reports the records from offset on, with tags that count from 1, and returns the next offset.
func (k *kafkaClient) deliver(batches []byte, offset int64) int64 {
	for len(batches) > 0 {
		b, rest, err := records.Cut(batches)
		if batches = rest; err == nil {
			err = b.Records(func(r records.Record) bool {
				if b.BaseOffset()+int64(r.OffsetDelta) == offset {
					offset++
					k.report("message %d %s", offset, r.Value)
				}
				return true
			})
		}
		if err != nil {
			k.report("malformed batch: %v", err)
			break
		}
	}
	return offset
}
