package links

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// shovel makes v, which is from or to, move the queue src of from to the queue dest of to. options replace keys of the
// definition, and a nil value removes one.
func (v *vhost) shovel(from, to *vhost, options object) {
	v.t.Helper()
	value := object{"src-uri": from.uri(), "src-queue": "src", "dest-uri": to.uri(), "dest-queue": "dest",
		"reconnect-delay": 1}
	if v == from {
		value["src-uri"] = "amqp:///" + v.name
	} else {
		value["dest-uri"] = "amqp:///" + v.name
	}
	maps.Copy(value, options)
	maps.DeleteFunc(value, func(_ string, v any) bool { return v == nil })
	v.put("parameters/shovel", "s", object{"value": value})
}

// leveretSide returns the one of two virtual hosts that is on Leveret.
func leveretSide(a, b *vhost) *vhost {
	if a.broker.rabbit == nil {
		return a
	}
	return b
}

// eachSide runs test in both directions, with the shovel on either broker. The queues src and dest exist.
func eachSide(t *testing.T, b brokers, args amqp.Table, test func(t *testing.T, from, to, owner *vhost)) {
	for _, mode := range []string{"pull", "push"} {
		t.Run(mode, func(t *testing.T) {
			each(t, b.mixed(), func(t *testing.T, from, to *vhost) {
				from.ch.Declare("src", true, nil)
				to.ch.Declare("dest", true, args)
				test(t, from, to, map[string]*vhost{"pull": to, "push": from}[mode])
			})
		})
	}
}

// everyType has a field of each type that RabbitMQ accepts.
var everyType = message.Table{
	{Name: "bool", Value: true}, {Name: "int8", Value: int8(math.MinInt8)}, {Name: "uint8", Value: uint8(math.MaxUint8)},
	{Name: "int16", Value: int16(math.MinInt16)}, {Name: "uint16", Value: uint16(math.MaxUint16)},
	{Name: "int32", Value: int32(math.MinInt32)}, {Name: "uint32", Value: uint32(math.MaxUint32)},
	{Name: "int64", Value: int64(math.MinInt64)}, {Name: "float32", Value: float32(0.1)}, {Name: "float64", Value: 0.1},
	{Name: "decimal", Value: message.Decimal{Scale: 2, Value: 314}}, {Name: "string", Value: "é\x00\xff"},
	{Name: "bytes", Value: []byte{0, 0xff}}, {Name: "timestamp", Value: message.Timestamp(1 << 33)},
	{Name: "void", Value: nil}, {Name: "empty table", Value: message.Table{}}, {Name: "empty array", Value: message.Array{}},
	{Name: "nested", Value: message.Array{uint16(1), nil, message.Table{{Name: "inner", Value: message.Array{uint32(2)}}}}},
}

// intactMessages returns messages for the queue src that use every property, and bodies around and above the frame
// size.
func intactMessages() []msg {
	all := []msg{
		{key: "src"},
		{key: "src", props: message.Properties{Flags: message.FlagContentType | message.FlagPriority}}, // present but empty
		{key: "src", body: []byte("every property"), props: message.Properties{Flags: 0xfffc &^ message.FlagUserID,
			ContentType: "text/plain", ContentEncoding: "identity", Headers: everyType, DeliveryMode: 2, Priority: 200,
			CorrelationID: "c", ReplyTo: "r", Expiration: "600000", MessageID: "m", Timestamp: 1_700_000_000, Type: "t",
			AppID: "a", ClusterID: "x"}},
		persistent("", "src", "large header").withHeaders(message.Table{{Name: "h", Value: strings.Repeat("h", 100_000)}}),
	}
	const framePayload = 131072 - 8
	random := rand.NewChaCha8([32]byte{})
	// The last bodies together exceed the 16 MiB that a link buffers.
	for _, size := range []int{framePayload, framePayload + 1, 2 * framePayload, 9 << 20, 9 << 20} {
		m := persistent("", "src", "")
		m.body = make([]byte, size)
		_, _ = random.Read(m.body) // never fails
		all = append(all, m)
	}
	return all
}

func testShovelKeepsMessagesIntact(t *testing.T, b brokers) {
	sent := intactMessages()
	eachSide(t, b, nil, func(t *testing.T, from, to, owner *vhost) {
		from.publish(sent...)
		owner.shovel(from, to, nil)
		for i, got := range to.consume("dest").take(len(sent)) {
			want := sent[i]
			if want.key = "dest"; owner.broker.rabbit != nil { // RabbitMQ's shovel adds an empty table
				got.props.Flags |= message.FlagHeaders
				want.props.Flags |= message.FlagHeaders
			}
			if got.String() != want.String() || !bytes.Equal(got.body, want.body) {
				t.Errorf("message %d has %d bytes, want %d:\n%.2000s\nwant:\n%.2000s", i, len(got.body),
					len(want.body), got, want)
			}
		}
	})
}

// testShovelHeadersMatchRabbitMQ also shows that the other headers survive when a shovel encodes them again.
func testShovelHeadersMatchRabbitMQ(t *testing.T, b brokers) {
	for name, options := range map[string]object{
		"queue": {},
		"exchange": {"dest-queue": nil, "dest-exchange": "amq.direct", "dest-exchange-key": "k",
			"dest-publish-properties": object{"app_id": "shovel", "delivery_mode": 1}},
	} {
		t.Run(name, func(t *testing.T) {
			compare(t, b, func(t *testing.T, from, to *vhost) string {
				from.ch.Declare("src", true, nil)
				to.ch.Declare("dest", true, nil)
				to.ch.Bind("dest", "k", "amq.direct")
				from.publish(persistent("", "src", "m").withHeaders(everyType))
				options := maps.Clone(options)
				maps.Copy(options, object{"dest-uri": to.uri(), "dest-add-forward-headers": true,
					"dest-add-timestamp-header": true})
				to.shovel(from, to, options)
				got := to.consume("dest").take(1)
				for i, f := range got[0].props.Headers {
					if f.Name == "x-shovelled-timestamp" {
						got[0].props.Headers[i].Value = fmt.Sprintf("%T of %d digits", f.Value, len(fmt.Sprint(f.Value)))
					}
				}
				return strings.Replace(describe(got), `shovelled-by=string("`+to.broker.name, `shovelled-by=string("OWNER`, 1)
			})
		})
	}
}

func testShovelKeepsPriorities(t *testing.T, b brokers) {
	eachSide(t, b, amqp.Table{"x-max-priority": 5}, func(t *testing.T, from, to, owner *vhost) {
		var sent []msg
		for _, priority := range []uint8{1, 5, 0, 3} {
			m := persistent("", "src", fmt.Sprint(priority))
			m.props.Flags, m.props.Priority = m.props.Flags|message.FlagPriority, priority
			sent = append(sent, m)
		}
		from.publish(sent...)
		owner.shovel(from, to, nil)
		to.awaitReady("dest", len(sent))
		to.consume("dest").expect("5", "3", "1", "0")
	})
}

func testShovelUserID(t *testing.T, b brokers) {
	each(t, b.mixed(), func(t *testing.T, from, to *vhost) {
		author := "author-" + from.name
		from.ch.Declare("src", true, nil)
		to.ch.Declare("dest", true, nil)
		publishTo(t, from.addUser(author, ""), persistent("", "src", "m").withUserID(author))
		owner := leveretSide(from, to)
		owner.shovel(from, to, nil)
		if owner == from { // RabbitMQ accepts the ID of another user only from an impersonator
			owner.awaitReason("PRECONDITION_FAILED - user_id property set to '" + author + "'")
			owner.shovel(from, to, object{"dest-uri": to.addUser("shovel-"+to.name, "impersonator")})
		}
		if got := to.consume("dest").take(1)[0]; got.props.UserID != author {
			t.Errorf("received %s, want the user ID %s", got, author)
		}
	})
}

// testReturnsCauseNoDuplicates sends messages with equal bodies to RabbitMQ. A headers exchange returns one of them,
// and an unbound x-recent-history exchange returns all, although it keeps them.
func testReturnsCauseNoDuplicates(t *testing.T, b brokers) {
	for _, kind := range []string{"headers", "x-recent-history"} {
		from, to := b.leveret.newVHost(t), b.rabbit.newVHost(t)
		from.ch.Declare("src", true, nil)
		to.ch.Declare("dest", true, nil)
		to.ch.DurableExchange("x", kind, nil)
		if kind == "headers" {
			testkit.Check(t, to.ch.QueueBind("dest", "", "x", false, amqp.Table{"routed": true}))
		}
		for i := range 5 {
			testkit.Check(t, from.ch.Channel.PublishWithContext(t.Context(), "", "src", false, false,
				amqp.Publishing{Headers: amqp.Table{"routed": i > 0, "z": 1, "a": amqp.Table{"y": 1.5, "b": "c"}}}))
		}
		from.awaitReady("src", 5)
		from.shovel(from, to, object{"dest-queue": nil, "dest-exchange": "x", "src-delete-after": 5})
		if kind == "headers" {
			from.awaitField("shovels", "link_state", "blocked")
			testkit.Check(t, to.ch.QueueBind("dest", "", "x", false, amqp.Table{"routed": false}))
		}
		await(t, "the number of shovels", 0, func() int { return len(from.list("parameters/shovel")) })
		if kind != "headers" {
			to.ch.Bind("dest", "", "x")
		}
		to.awaitReady("dest", 5)
	}
}
