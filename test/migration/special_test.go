package migration

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// oddName needs escaping in a URL, and is too long for the name of its shovel.
var oddName = "a/b c%2F?#@\"" + strings.Repeat("é", 121)

const streamLength = 2500 // more than a shovel's prefetch limit

// specialQueues are the queues of TestMigrationUnderLoad that each need some care.
type specialQueues struct {
	t         *testing.T
	consumers *client.Channel // has the single active and the exclusive consumer
	holder    *client.Channel // has an unacknowledged message of the queue "held", but no consumer
	large     []byte
}

// fullMessage has every property, and a header of every field type.
func fullMessage() amqp.Publishing {
	at := time.Unix(1_700_000_000, 0)
	return amqp.Publishing{
		Headers: amqp.Table{"bool": true, "int8": int8(-8), "uint8": uint8(200), "int16": int16(-16), "uint16": uint16(60000),
			"int32": int32(-32), "uint32": uint32(4e9), "int64": int64(-1 << 60), "float": float32(1.5), "double": 2.25,
			"decimal": amqp.Decimal{Scale: 2, Value: 314}, "string": "é\x00\xff", "bytes": []byte{0, 255}, "timestamp": at,
			"void": nil, "array": []any{int8(1), "two", []any{nil}}, "table": amqp.Table{"inner": amqp.Table{"n": int16(1)}},
			"CC": []any{"no such queue"}},
		ContentType: "text/plain", ContentEncoding: "identity", DeliveryMode: amqp.Persistent, Priority: 3, CorrelationId: "c",
		ReplyTo: "r", Expiration: "86400000", MessageId: "m", Timestamp: at, Type: "t", UserId: "guest", AppId: "a",
		Body: []byte("full"),
	}
}

func startSpecialQueues(t *testing.T, url string) *specialQueues {
	s := &specialQueues{t: t, consumers: client.Open(t, url), holder: client.Open(t, url), large: make([]byte, 15<<20)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(s.large) // never fails
	c := client.Open(t, url)
	c.Temporary("amq.fanout", "")
	for name, arguments := range map[string]amqp.Table{
		"full": nil, "held": nil, "sole": nil, oddName: nil, "priorities": {"x-max-priority": 9},
		"log":    {"x-queue-type": "stream"},
		"active": {"x-queue-type": "quorum", "x-single-active-consumer": true},
	} {
		c.Declare(name, true, arguments)
	}
	c.Send("", "full", fullMessage())
	c.Send("", "full", amqp.Publishing{Body: s.large})
	c.Send("", "full", amqp.Publishing{})
	for _, priority := range []uint8{1, 9, 0, 5} {
		c.Send("", "priorities", amqp.Publishing{Priority: priority, Body: []byte{'0' + priority}})
	}
	for _, name := range []string{"held", "sole", "active", oddName} {
		c.Publish(name, amqp.Persistent, "1", "2", "3")
	}
	c.Publish("log", amqp.Persistent, make([]string, streamLength)...)
	s.holder.Pull("held")
	s.consumers.Prefetch(1)
	s.consumers.Deliveries("active", false)
	if _, err := s.consumers.Consume("sole", "", false, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *specialQueues) stopConsumers() { s.consumers.Close() }

// check checks the queues on the broker that they were migrated to.
func (s *specialQueues) check(url string) {
	t, c := s.t, client.Open(s.t, url)
	for name, want := range map[string]string{
		"held": "2 3 1", "sole": "1 2 3", oddName: "1 2 3", "priorities": "9 5 1 0",
	} {
		all := c.Drain(name)
		if got := client.Bodies(all); got != want {
			t.Errorf("queue %s has %q, want %q", name, got, want)
		}
		for _, d := range all {
			if name == "priorities" && d.Priority != d.Body[0]-'0' {
				t.Errorf("message %s has the priority %d", d.Body, d.Priority)
			}
		}
	}
	for name, want := range map[string]int{"active": 3, "log": streamLength} {
		if n, _ := c.Ready(name); n != want {
			t.Errorf("queue %s has %d messages, want %d", name, n, want)
		}
	}
	all := c.Drain("full")
	if len(all) != 3 || !bytes.Equal(all[1].Body, s.large) || len(all[2].Body) != 0 {
		t.Fatalf("queue full has %d messages, want 3 with a short, a large and an empty body", len(all))
	}
	d := all[0]
	got := amqp.Publishing{Headers: d.Headers, ContentType: d.ContentType, ContentEncoding: d.ContentEncoding,
		DeliveryMode: d.DeliveryMode, Priority: d.Priority, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo,
		Expiration: d.Expiration, MessageId: d.MessageId, Timestamp: d.Timestamp, Type: d.Type, UserId: d.UserId,
		AppId: d.AppId, Body: d.Body}
	if want := fullMessage(); !reflect.DeepEqual(got, want) {
		t.Errorf("the message has changed:\n got %#v\nwant %#v", got, want)
	}
}
