package link

import (
	"context"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

func withHeaders(headers ...message.Field) []byte {
	return (&message.Properties{Flags: message.FlagHeaders, Headers: headers}).Append(nil)
}

func TestReturnFindsAMessageThatTheBrokerHasEdited(t *testing.T) {
	a, b := message.Field{Name: "a", Value: "1"}, message.Field{Name: "b", Value: "2"}
	var w window
	for i, props := range [][]byte{withHeaders(a, b, message.Field{Name: "BCC", Value: message.Array{"k"}}),
		withHeaders(a, b), withHeaders(a)} {
		w.items = append(w.items, item{props: props})
		w.nextUnsent(unlimited)
		w.sent(uint64(i + 1))
	}
	m := newReturnedMessage(nil, withHeaders(b, a, message.Field{Name: "x-routed-by", Value: "n"}), 0)
	w.markReturned(m.route, m.sum)
	for i, want := range []itemState{returned, returned, inFlight} {
		if got := w.items[i].state; got != want {
			t.Errorf("item %d has the state %d, want %d", i, got, want)
		}
	}
}

// refusingTransport replies to every call with err.
type refusingTransport struct {
	transport
	err   error
	calls int
}

func (t *refusingTransport) call(context.Context, ...wire.Method) (wire.Method, error) {
	t.calls++
	return nil, t.err
}

func TestFailedLookupHoldsReturns(t *testing.T) {
	e := &endpoint{transport: &refusingTransport{err: context.DeadlineExceeded}, isRabbitMQ: true,
		exchangeTypes: map[string]string{}}
	props := withHeaders(message.Field{Name: "x-delay", Value: int32(500)})
	for range 2 {
		if taken, _ := e.hasTaken(t.Context(), newReturnedMessage(message.AppendRoute(nil, "x", "k"), props, 0)); taken {
			t.Error("the message counts as delivered")
		}
	}
}

func TestRabbitMQPluginsReturnWhatTheyTake(t *testing.T) {
	ofType := func(kind string) error {
		if strings.Contains(kind, "-") {
			kind = "'" + kind + "'"
		}
		return message.Errorf(message.PreconditionFailed,
			"inequivalent arg 'type' for exchange 'x' in vhost '/': received 'fanout' but current is '%s'", kind)
	}
	forbidden := message.Errorf(message.AccessRefused, "configure access to exchange 'x' refused")
	delay := message.Field{Name: "x-delay", Value: int32(500)}
	key := message.Field{Name: "x-deduplication-header", Value: "k"}
	for _, c := range []struct {
		reply  error
		header message.Field
		taken  bool
	}{
		{ofType("x-delayed-message"), delay, true},
		{ofType("x-delayed-message"), message.Field{Name: "x-delay", Value: int32(-500)}, false},
		{ofType("x-message-deduplication"), key, true},
		{ofType("x-message-deduplication"), delay, false},
		{ofType("x-recent-history"), key, true},
		{ofType("x-recent-history"), message.Field{Name: "x-recent-history-no-store", Value: true}, false},
		{ofType("direct"), delay, false},
		{nil, delay, false},
		{forbidden, delay, true},
		{forbidden, key, false},
	} {
		rabbit := &refusingTransport{err: c.reply}
		e := &endpoint{transport: rabbit, isRabbitMQ: true, exchangeTypes: map[string]string{}}
		for range 2 {
			taken, err := e.hasTaken(t.Context(),
				newReturnedMessage(message.AppendRoute(nil, "x", "k"), withHeaders(c.header), 0))
			if taken != c.taken || err != nil || rabbit.calls != 1 {
				t.Errorf("%v, %v: got %v, %v after %d calls", c.reply, c.header, taken, err, rabbit.calls)
			}
		}
	}
}
