package amqp

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// TestDeepTablesAreRefusedWithAReason checks that the client learns of the nesting limit, which
// RabbitMQ does not have.
func TestDeepTablesAreRefusedWithAReason(t *testing.T) {
	deep := message.Table{{Name: "a", Value: int32(1)}}
	for range 200 {
		deep = message.Table{{Name: "t", Value: deep}, {Name: "a", Value: message.Array{int32(1)}}}
	}
	const want = "PRECONDITION_FAILED - tables are nested deeper than 128 levels"
	s := startServer(t, Options{})
	for _, k := range []struct {
		name string
		send func(c *client)
	}{
		{"arguments", func(c *client) { c.send(1, &wire.QueueDeclare{Queue: "q", Arguments: deep}) }},
		{"headers", func(c *client) {
			p := message.Properties{Flags: message.FlagHeaders, Headers: deep}
			c.write(appendPublish(nil, 1, "q", nil, p.Append(nil)...))
		}},
	} {
		c := dial(t, s).open(0).channel(1)
		k.send(c)
		_, m, err := c.receive()
		if m, ok := m.(*wire.ChannelClose); !ok || m.ReplyText != want || m.ClassID == 0 {
			t.Errorf("%s: got %+v, %v", k.name, m, err)
		}
	}
	c := dial(t, s)
	c.readStart()
	c.send(0, &wire.ConnectionStartOk{ClientProperties: deep, Mechanism: "PLAIN"})
	_, m, err := c.receive()
	if m, ok := m.(*wire.ConnectionClose); !ok || !strings.HasPrefix(m.ReplyText, want) {
		t.Errorf("client properties: got %+v, %v", m, err)
	}
}
