package broker

import (
	"errors"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// commit commits a transaction that settles nothing.
func commit(t *testing.T, p *Publisher) {
	t.Helper()
	if err := wait(func(reply func(error)) { p.Commit(func(*queue.Batch) {}, reply) }); err != nil {
		t.Fatal(err)
	}
}

// A transaction is limited to maxTransactionBytes, because no log segment could hold more.
func TestTransactionSizeLimit(t *testing.T) {
	s := guestSession(t)
	p := s.NewPublisher(1, nil)
	p.SelectTx()
	const others = 11 // the bytes of the route and the properties count too
	body := message.NewBody(make([]byte, 64<<20-others))
	publish := func() error {
		route := message.AppendRoute(nil, "", "nowhere")
		return p.Publish(&message.Publish{RoutingKey: []byte("nowhere"), Route: route},
			new(message.Properties).Append(nil), &message.PropertyView{}, body.Bytes(), body.Retain())
	}
	if err := p.Check(nil); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		for n := range maxTransactionBytes / (64 << 20) {
			if err := publish(); err != nil {
				t.Fatalf("message %d: %v", n, err)
			}
		}
		if p.tx.bytes != maxTransactionBytes {
			t.Fatalf("the transaction counts %d bytes", p.tx.bytes)
		}
		var e *message.Error
		if err := publish(); !errors.As(err, &e) || e.Code != message.PreconditionFailed {
			t.Fatalf("one too many: %v", err)
		}
		p.Rollback()
	}
}

// Open transactions share a memory budget, which counts an overhead per message. A small
// transaction still succeeds when the others have used up the budget.
func TestTransactionMemoryBudget(t *testing.T) {
	s := guestSession(t)
	const budget = 64 * 4 * txOverhead
	s.b.Budgets.SetWatermark(4 * budget)
	fill := func(p *Publisher) (n int) {
		p.SelectTx()
		for ; n < 1000; n++ {
			if err := publishTo(p, "", "nowhere"); err != nil {
				var e *message.Error
				if !errors.As(err, &e) || e.Code != message.PreconditionFailed {
					t.Fatal(err)
				}
				break
			}
		}
		return n
	}
	large, small := s.NewPublisher(1, nil), s.NewPublisher(2, nil)
	if n := fill(large); n < 200 || n > 256 {
		t.Errorf("%d messages fit into %d bytes", n, budget)
	}
	if n := fill(small); n < 3 || n > 5 {
		t.Errorf("%d messages fit beside a large transaction", n)
	}
	large.Close()
	if n := fill(small); n < 200 {
		t.Errorf("%d messages fit after the large transaction", n)
	}
	small.Rollback()
	if used := s.b.Budgets.Transactions.used.Load(); used != 0 {
		t.Errorf("%d bytes stay counted", used)
	}
}

// A transaction must copy its messages, because the socket's buffer is overwritten before the
// commit.
func TestTransactionsCopyTheirMessages(t *testing.T) {
	s := guestSession(t)
	declareQueue(t, s, "q")
	p := s.NewPublisher(1, nil)
	p.SelectTx()
	for _, body := range []string{"first", "second"} {
		m, buffer := newMessage("", "q", body, message.Table{{Name: "h", Value: body}})
		publish(t, p, m)
		for i := range buffer {
			buffer[i] = 0xEE
		}
	}
	if n := readyCount(t, s, "q"); n != 0 || p.Uncommitted() != 2 {
		t.Fatalf("%d messages arrived, %d wait; want none and 2", n, p.Uncommitted())
	}
	commit(t, p)
	headers := expectDrained(t, s, "q", "first", "second")
	if h, _ := headers["second"].Get("h"); h != "second" || p.Uncommitted() != 0 {
		t.Fatalf("headers %v, %d wait", headers, p.Uncommitted())
	}
	commit(t, p) // the second commit publishes nothing
	expectDrained(t, s, "q")
}

// A stateful exchange records the messages of a transaction only at the commit. Other publishers
// therefore never wait for an open transaction, and a rollback leaves no state.
func TestTransactionsThroughStatefulExchanges(t *testing.T) {
	s := guestSession(t)
	declare(t, s, "x", "x-message-deduplication", message.Table{{Name: "x-cache-size", Value: int32(10)}})
	declare(t, s, "before", "fanout", nil)
	declareQueue(t, s, "q")
	bind(t, s, "x", "q", "")
	if err := wait(func(reply func(error)) {
		s.BindExchange(&ExchangeBind{Source: "before", Destination: "x"}, reply)
	}); err != nil {
		t.Fatal(err)
	}
	plain, tx := s.NewPublisher(1, nil), s.NewPublisher(2, nil)
	tx.SelectTx()
	send := func(p *Publisher, exchange, body, key string) {
		t.Helper()
		m, _ := newMessage(exchange, "", body, message.Table{{Name: "x-deduplication-header", Value: key}})
		publish(t, p, m)
		p.Flush()
	}
	for _, exchange := range []string{"x", "before"} {
		send(tx, exchange, "rolled back", "same")
		tx.Rollback()
	}
	for _, exchange := range []string{"x", "before"} {
		send(tx, exchange, "late", "same")
		send(tx, exchange, "by "+exchange, exchange)
	}
	send(plain, "x", "first", "same")
	commit(t, tx)
	expectDrained(t, s, "q", "first", "by x", "by before")
}

// A commit routes its messages without checking permissions again. The next publish must not treat
// the exchange of the last such message as checked.
func TestCommitDoesNotCachePermission(t *testing.T) {
	n := newNode(t)
	n.user("u", "/")
	c := n.client("u", "/")
	for _, x := range []string{"a", "b"} {
		n.must(c.declareExchange(ExchangeDeclare{Exchange: x, Type: "fanout"}))
	}
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	n.must(c.bind("q", "a", ""))
	p := c.NewPublisher(1, nil)
	p.SelectTx()
	n.must(publishTo(p, "b", ""))
	n.must(publishTo(p, "a", "")) // allowed when it was published
	_, err := n.Users.PutPermission(t.Context(),
		meta.Permission{User: "u", VHost: "/", Configure: ".*", Write: "^b$", Read: ".*"})
	n.must(err)
	n.must(p.Check([]byte("b")))
	commit(t, p)
	if n := readyCount(t, c.Session, "q"); n != 1 {
		t.Fatalf("%d messages arrived, want the one that was allowed", n)
	}
	expectAMQPError(t, publishTo(p, "a", ""), message.AccessRefused, "write access to exchange 'a' in vhost '/' refused for user 'u'")
}

// A node without a majority may have missed a declare, so it must not commit a message that it cannot route.
func TestUnroutableTransactionInMinority(t *testing.T) {
	for _, c := range []struct {
		name, exchange, key          string
		atPublish, atCommit, refused bool // atPublish and atCommit: the node lacks a majority then
	}{
		{"with a majority", "", "missing", false, false, false},
		{"known queue", "", "q", true, true, false},
		{"unknown queue", "", "missing", true, true, true},
		{"no binding", "amq.direct", "k", true, true, true},
		{"routed before the partition healed", "amq.direct", "k", true, false, true},
		{"routed before the node noticed the partition", "amq.direct", "k", false, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMember(t, true)
			client := m.client("guest", "/")
			m.must(client.declare(QueueDeclare{Queue: "q", Durable: true}))
			p := client.NewPublisher(1, nil)
			p.SelectTx()
			m.metaLog.minority.Store(c.atPublish)
			m.must(publishTo(p, "", "q"))
			m.must(publishTo(p, c.exchange, c.key))
			m.metaLog.minority.Store(c.atCommit)
			settled := false
			err := wait(func(reply func(error)) { p.Commit(func(*queue.Batch) { settled = true }, reply) })
			if (err != nil) != c.refused || settled == c.refused {
				t.Errorf("tx.commit returned %v; acknowledgements applied: %v", err, settled)
			}
			commit(t, p) // the next transaction starts empty
		})
	}
}
