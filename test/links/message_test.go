package links

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	rawclient "github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// msg is a message with typed headers. amqp091-go loses the order of headers and the presence of empty properties.
type msg struct {
	exchange, key string
	props         message.Properties
	body          []byte
}

func persistent(exchange, key, body string) msg {
	return msg{exchange, key, message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 2}, []byte(body)}
}

// numbered returns messages for a queue, whose bodies are the numbers from first up to but excluding end.
func numbered(queue string, first, end int) (all []msg) {
	for i := first; i < end; i++ {
		all = append(all, persistent("", queue, strconv.Itoa(i)))
	}
	return all
}

func (m msg) withHeaders(headers message.Table) msg {
	m.props.Flags |= message.FlagHeaders
	m.props.Headers = headers
	return m
}

func (m msg) withUserID(user string) msg {
	m.props.Flags |= message.FlagUserID
	m.props.UserID = user
	return m
}

// String shows the route, the properties, and the headers with their types.
func (m msg) String() string {
	props := m.props
	props.Headers = nil
	return fmt.Sprintf("exchange=%q key=%q body=%.40q %+v\n  headers=%s", m.exchange, m.key, m.body, props,
		typed(m.props.Headers))
}

// typed formats a field value with its type. It sorts tables, because RabbitMQ does.
func typed(v any) string {
	var parts []string
	switch v := v.(type) {
	case message.Table:
		for _, f := range slices.SortedStableFunc(slices.Values(v),
			func(a, b message.Field) int { return cmp.Compare(a.Name, b.Name) }) {
			parts = append(parts, f.Name+"="+typed(f.Value))
		}
		return "{" + strings.Join(parts, " ") + "}"
	case message.Array:
		for _, element := range v {
			parts = append(parts, typed(element))
		}
		return "[" + strings.Join(parts, " ") + "]"
	}
	return fmt.Sprintf("%T(%#v)", v, v)
}

// conn is a connection for publishing or for consuming. It implements rawclient.Handler.
type conn struct {
	*rawclient.Conn
	t       *testing.T
	changed chan struct{}

	mu        sync.Mutex // guards the following fields
	received  []msg
	confirmed map[uint64]bool
	err       error
}

func dial(t *testing.T, uri string) *conn {
	t.Helper()
	u, err := rawclient.ParseURI(uri, "/")
	testkit.Check(t, err)
	c := &conn{t: t, changed: make(chan struct{}, 1), confirmed: map[uint64]bool{}}
	c.Conn, err = rawclient.Dial(t.Context(), u, rawclient.Options{Handler: c, Name: t.Name()})
	testkit.Check(t, err)
	t.Cleanup(func() { c.Abort(rawclient.ErrClosed) })
	return c
}

func (c *conn) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

func (c *conn) WaitForSpace(int)               {}
func (c *conn) Blocked(string)                 {}
func (c *conn) Returned(_, _ []byte, _ uint32) {}

func (c *conn) ConsumerEnded(bool) { c.Failed(errors.New("the consumer was cancelled")) }

func (c *conn) Failed(err error) { c.update(func() { c.err = cmp.Or(c.err, err) }) }

func (c *conn) Deliver(d *rawclient.Delivery) {
	props, err := message.ParseProperties(d.Props)
	if err != nil {
		c.Failed(err)
	}
	exchange, key := message.SplitRoute(d.Route)
	m := msg{string(exchange), string(key), props, bytes.Clone(d.Body)}
	c.update(func() { c.received = append(c.received, m) })
}

func (c *conn) Confirmed(tag uint64, multiple, ack bool) {
	if !ack {
		c.Failed(errors.New("the broker rejected a message"))
	}
	c.update(func() {
		for c.confirmed[tag] = true; multiple && tag > 0; tag-- {
			c.confirmed[tag] = true
		}
	})
}

// wait waits until count, which runs with the mutex held, returns at least n.
func (c *conn) wait(what string, n int, count func() int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), client.Timeout)
	defer cancel()
	for {
		c.mu.Lock()
		got, err := count(), cmp.Or(c.err, ctx.Err())
		c.mu.Unlock()
		if err != nil {
			c.t.Fatalf("after %d of %d %s: %v", got, n, what, err)
		}
		if got >= n {
			return
		}
		select {
		case <-c.changed:
		case <-ctx.Done():
		}
	}
}

// publish publishes messages and waits for their confirms.
func (v *vhost) publish(all ...msg) {
	v.t.Helper()
	publishTo(v.t, v.uri(), all...)
}

func publishTo(t *testing.T, uri string, all ...msg) {
	t.Helper()
	c := dial(t, uri)
	_, err := c.Call(t.Context(), &wire.ConfirmSelect{})
	testkit.Check(t, err)
	for _, m := range all {
		testkit.Check(t, c.Publish(message.AppendRoute(nil, m.exchange, m.key), m.props.Append(nil), m.body))
	}
	c.Flush()
	c.wait("confirms", len(all), func() int { return len(c.confirmed) })
	testkit.Check(t, c.Close())
}

// consume starts a consumer with automatic acknowledgements.
func (v *vhost) consume(queue string) *conn {
	v.t.Helper()
	c := dial(v.t, v.uri())
	_, err := c.Call(v.t.Context(), &wire.BasicConsume{Queue: queue, ConsumerTag: "test", NoAck: true})
	testkit.Check(v.t, err)
	return c
}

// take returns the next n deliveries.
func (c *conn) take(n int) (all []msg) {
	c.t.Helper()
	c.wait("deliveries", n, func() int { return len(c.received) })
	c.update(func() { all, c.received = c.received[:n], c.received[n:] })
	return all
}

// expect checks the bodies of the next deliveries.
func (c *conn) expect(want ...string) {
	c.t.Helper()
	if got := bodies(c.take(len(want))); !slices.Equal(got, want) {
		c.t.Fatalf("received %q, want %q", got, want)
	}
}

// expectAtLeastOnce waits until each of the messages has been delivered. Duplicates and any order are allowed.
func (c *conn) expectAtLeastOnce(want []msg) {
	c.t.Helper()
	missing := map[string]bool{}
	for _, m := range want {
		missing[string(m.body)] = true
	}
	c.wait("distinct messages", len(want), func() int {
		for _, m := range c.received {
			delete(missing, string(m.body))
		}
		c.received = nil
		return len(want) - len(missing)
	})
}

func bodies(all []msg) (texts []string) {
	for _, m := range all {
		texts = append(texts, string(m.body))
	}
	return texts
}

func describe(all []msg) (text string) {
	for _, m := range all {
		text += "\n" + m.String()
	}
	return text
}
