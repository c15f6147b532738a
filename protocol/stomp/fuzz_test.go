package stomp

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// FuzzConnection sends any bytes after a login. The node must not panic, must return its memory budgets, and must
// serve another client. In the input, "|" is a line feed, "$" the session, and "!" toggles an alarm.
func FuzzConnection(f *testing.F) {
	const (
		subscribe = "SUBSCRIBE|id:1|destination:/queue/q|ack:client|prefetch-count:2|receipt:s||\x00"
		send      = "SEND|destination:q|receipt:r|priority:1|k:\\c|content-length:1||m\x00"
		begin     = "BEGIN|transaction:t||\x00"
	)
	for _, seed := range []string{
		subscribe + send + send + "!ACK|id:T_1@@$@@2|receipt:a||\x00" + send + "!NACK|id:T_1@@$@@3|requeue:false||\x00",
		subscribe + send + "!!" + begin + "ACK|id:T_1@@$@@1|transaction:t||\x00" +
			"UNSUBSCRIBE|id:1||\x00COMMIT|transaction:t||\x00",
		begin + "SEND|destination:/topic/a|transaction:t|reply-to:/temp-queue/t||\x00!COMMIT|transaction:t||\x00" +
			send,
		"SUBSCRIBE|id:d|destination:/topic/#|durable:true|x-max-length:1||\x00UNSUBSCRIBE|id:d|durable:true||\x00",
		"SUBSCRIBE|destination:/exchange/amq.direct/a%2F|x-queue-name:q|x-priority:1||\x00DISCONNECT|receipt:r||\x00",
		"SUBSCRIBE|destination:s|x-queue-type:stream|ack:client|prefetch-count:1|x-stream-offset:offset=0||\x00",
		"SUBSCRIBE|destination:/amq/queue/amq.rabbitmq.reply-to||\x00" +
			"SEND|destination:q|reply-to:amq.rabbitmq.reply-to||\x00",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		withNode(t, Settings{}, func(t *testing.T, n *node) {
			c := n.dial()
			connected, err := c.Login()
			if err != nil {
				t.Fatal(err)
			}
			go io.Copy(io.Discard, c.Conn.Conn)
			expand := strings.NewReplacer("|", "\n", "$", connected.Get("session"))
			for i, part := range strings.Split(expand.Replace(input), "!") {
				n.broker.Alarms.Set(broker.DiskAlarm, i%2 == 1)
				_ = c.WriteString(part) // the server may have closed the connection
				synctest.Wait()
			}
			n.broker.Alarms.Set(broker.DiskAlarm, false)
			c.Close()
			n.dial().Connect().Do("SEND", "", "destination:/topic/t")
		})
	})
}

// FuzzMessageHeaders checks that any stored properties give well-formed headers.
func FuzzMessageHeaders(f *testing.F) {
	all := message.Properties{Flags: 0xfffc, ReplyTo: "a:\n", DeliveryMode: 2, Headers: message.Table{
		{Name: "s\n", Value: "\r\\"}, {Name: "i", Value: int32(1)}, {Name: "l", Value: int64(1)},
		{Name: "t", Value: true}}}
	f.Add(all.Append(nil))
	f.Fuzz(func(t *testing.T, props []byte) {
		b := append(appendMessageHeaders([]byte("MESSAGE\n"), props), "\n\x00"...)
		if bytes.Count(b, []byte("\n")) > wire.MaxHeaders || len(b) > wire.MaxHeadBytes {
			return
		}
		if frame, n, err := new(wire.Parser).Next(b, len(b)); frame == nil || n != len(b) || len(frame.Body) > 0 {
			t.Fatalf("%q does not parse: %v", b, err)
		}
	})
}
