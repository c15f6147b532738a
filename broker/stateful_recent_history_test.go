package broker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// newMessage builds a message as a channel does: its route, properties and body are views into one
// buffer, which the caller may overwrite.
func newMessage(exchange, key, body string, headers message.Table) (m queue.Message, buffer []byte) {
	p := message.Properties{Headers: headers}
	if headers != nil {
		p.Flags = message.FlagHeaders
	}
	buffer = message.AppendRoute(nil, exchange, key)
	route := len(buffer)
	buffer = append(buffer, p.Append(nil)...)
	props := len(buffer)
	buffer = append(buffer, body...)
	m.Route, m.Props, m.Body, m.TTL = buffer[:route], buffer[route:props], buffer[props:], -1
	return m, buffer
}

func headersOf(m queue.Message) []byte {
	view, err := message.ScanProperties(m.Props)
	if err != nil {
		panic(err)
	}
	return view.Headers
}

func bodies(h *recentHistory) string {
	var all []string
	for _, k := range h.messages() {
		all = append(all, string(k.Body))
	}
	return strings.Join(all, " ")
}

func TestHistoryKeepsTheLast(t *testing.T) {
	for _, c := range []struct {
		args message.Table
		n    int
		want string
	}{
		{message.Table{{Name: historyLengthArg, Value: int32(3)}}, 0, ""},
		{message.Table{{Name: historyLengthArg, Value: int32(3)}}, 2, "0 1"},
		{message.Table{{Name: historyLengthArg, Value: int64(3)}}, 3, "0 1 2"},
		{message.Table{{Name: historyLengthArg, Value: int8(3)}}, 7, "4 5 6"},
		{message.Table{{Name: historyLengthArg, Value: int16(1)}}, 5, "4"},
		{nil, 22, "2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21"},
	} {
		t.Run(fmt.Sprint(c.args, c.n), func(t *testing.T) {
			h := newRecentHistory(c.args)
			for i := range c.n {
				m, buffer := newMessage("x", "k", fmt.Sprint(i), message.Table{{Name: "a", Value: "b"}})
				h.add(&m, nil, 0)
				clear(buffer)
			}
			if got := bodies(h); got != c.want {
				t.Fatalf("kept %q, want %q", got, c.want)
			}
			for _, k := range h.messages() {
				if _, key := message.SplitRoute(k.Route); string(key) != "k" || len(headersOf(k.Message)) == 0 {
					t.Fatalf("%q, %q are not copies", k.Route, k.Props)
				}
			}
		})
	}
}

func TestHistoryNoStore(t *testing.T) {
	for _, c := range []struct {
		value any
		kept  bool
	}{{true, false}, {false, true}, {"true", true}, {int32(1), true}, {nil, true}} {
		t.Run(fmt.Sprintf("%T %v", c.value, c.value), func(t *testing.T) {
			h := newRecentHistory(nil)
			m, _ := newMessage("x", "k", "m", message.Table{
				{Name: "a", Value: int32(1)}, {Name: historyNoStoreHeader, Value: c.value},
			})
			r := routingInput{}
			r.Headers = headersOf(m)
			if h.intercept(new(router), &exchangeRef{
				def: &meta.Exchange{}, vhost: newVHost("/"),
			}, r, m); (bodies(h) == "m") != c.kept {
				t.Fatalf("kept %q, want it kept: %t", bodies(h), c.kept)
			}
		})
	}
}

// When an exchange is bound, the history is replayed with all routing keys of each message,
// including those of the removed BCC header.
func TestHistoryReplaysByAllKeys(t *testing.T) {
	s := guestSession(t)
	declare(t, s, "x", "x-recent-history", nil)
	declare(t, s, "y", "direct", nil)
	for _, name := range []string{"key", "bcc", "other"} {
		declareQueue(t, s, name)
		bind(t, s, "y", name, name)
	}
	p := s.NewPublisher(1, nil)
	m, _ := newMessage("x", "key", "m", message.Table{{Name: "BCC", Value: message.Array{"bcc"}}})
	publish(t, p, m)
	p.Flush()
	if err := wait(func(reply func(error)) {
		s.BindExchange(&ExchangeBind{Source: "x", Destination: "y"}, reply)
	}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{"key": 1, "bcc": 1, "other": 0} {
		if got := readyCount(t, s, name); got != want {
			t.Errorf("queue %s has %d messages, want %d", name, got, want)
		}
	}
}
