package browser

import (
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// startShop starts a broker with the topology of a small online shop. Its queues trigger the
// findings that seeShopFindings lists.
func startShop(t *testing.T) *node {
	t.Helper()
	n := start(t)
	n.callAPI("PUT", "vhosts/billing", `{"description":"invoices and payments"}`)
	for name, kind := range map[string]string{"orders": "topic", "payments": "direct", "dead-letters": "direct",
		"events": "fanout", "nowhere": "fanout", "by-country": "headers"} {
		n.DurableExchange(name, kind, nil)
	}
	n.DurableExchange("reminders", "x-delayed-message",
		amqp.Table{"x-delayed-type": "topic"})
	for name, arguments := range map[string]amqp.Table{
		"orders.created": {"x-queue-type": "quorum"}, "orders.search-index": nil, "emails.send": nil,
		"reports.nightly": nil, "orders.invoice.failed": nil,
		"orders.invoice": {"x-dead-letter-exchange": "dead-letters", "x-dead-letter-routing-key": "orders.invoice",
			"x-max-priority": 5},
		"payments.capture": {"x-queue-type": "quorum"}, "payments.refund": {"x-queue-type": "quorum"},
		"audit.log":  {"x-queue-type": "stream"},
		"thumbnails": {"x-max-length": 50}, "imports": {"x-max-length": 20, "x-overflow": "reject-publish"},
		"audit.alerts": {"x-dead-letter-exchange": "nowhere"},
	} {
		n.Declare(name, true, arguments)
	}
	for _, b := range [][3]string{
		{"orders.invoice.failed", "orders.invoice", "dead-letters"}, {"orders.created", "order.created.#", "orders"},
		{"orders.search-index", "order.#", "orders"},
		{"orders.invoice", "order.paid.#", "orders"}, {"payments.capture", "capture", "payments"},
		{"audit.log", "", "events"}, {"emails.send", "#", "reminders"},
	} {
		n.Bind(b[0], b[1], b[2])
	}
	n.must(n.QueueBind("emails.send", "", "by-country", false, amqp.Table{"x-match": "all", "country": "NL"}))
	n.callAPI("PUT", "policies/%2F/limit-reports", `{"pattern":"^reports",
		"definition":{"max-length":100000,"overflow":"reject-publish"},"apply-to":"queues","priority":1}`)
	n.callAPI("PUT", "operator-policies/%2F/most",
		`{"pattern":"^orders","definition":{"max-length":1000000},"apply-to":"queues"}`)
	n.callAPI("PUT", "vhost-limits/billing/max-connections", `{"value":100}`)
	n.addUser("shop-api", "", "^$", "^(orders|events)$", ".*")
	n.callAPI("PUT", "topic-permissions/%2F/shop-api", `{"exchange":"orders","write":"^order","read":"^$"}`)

	n.publishOrders("payments.capture", 30)
	client.Take(t, n.consume("payment-worker-1", "payments.capture", 20), 20) // never acknowledged
	n.awaitSlowConsumer("payments.capture")
	n.publishOrders("emails.send", 1200)
	n.publishOrders("thumbnails", 60)
	n.publishOrders("imports", 20)
	n.publishOrders("reports.nightly", 6)
	n.publishOrders("payments.refund", 1)
	n.publishOrders("orders.invoice", 900)
	for range 5 {
		n.must(n.Pull("orders.invoice").Reject(false))
		n.Send("payments", "chargeback", amqp.Publishing{})
		n.Send("reminders", "cart.left", amqp.Publishing{Headers: amqp.Table{"x-delay": 9_000_000}})
	}
	n.callAPI("PUT", "leveret/queues/%2F/reports.nightly/pause", "")
	n.runShopTraffic()
	return n
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// publishOrders publishes realistic JSON messages to a queue.
func (n *node) publishOrders(queue string, count int) {
	n.t.Helper()
	for i := range count {
		body, err := json.Marshal(map[string]any{"order": 508_500 + i, "customer": map[string]any{"id": 7 * i,
			"name": []string{"Ada Lovelace", "Søren Kierkegaard", "田中 花子"}[i%3]},
			"lines":   []any{map[string]any{"sku": fmt.Sprintf("HB-%d", i%90), "qty": 1 + i%4, "price": "23.90"}},
			"express": i%2 == 0})
		n.must(err)
		n.Send("", queue, amqp.Publishing{ContentType: "application/json", DeliveryMode: amqp.Persistent,
			AppId: "shop-api", MessageId: fmt.Sprintf("%x", 0xacdc0000+i), Headers: amqp.Table{"tenant": "eu-1"},
			Body: body})
	}
	n.Ready(queue) // a round trip, so that the broker has processed the publishes
}

// runShopTraffic publishes and consumes until the test ends. Some consumers keep up, some handle
// five messages a second, and one requeues every message.
func (n *node) runShopTraffic() {
	shop, done := n.namedChannel("shop-api"), make(chan struct{})
	send := func(exchange, key string) { // fails if the test is ending
		_ = shop.PublishWithContext(n.t.Context(), exchange, key, false, false,
			amqp.Publishing{Body: []byte(`{"order": 1}`)})
	}
	fast := []<-chan amqp.Delivery{n.consume("search-indexer", "orders.search-index", 100),
		n.consume("crm", "orders.created", 100)}
	slow := []<-chan amqp.Delivery{n.consume("invoice-worker-1", "orders.invoice", 10),
		n.consume("resizer", "thumbnails", 1), n.consume("importer", "imports", 1)}
	refunds := n.consume("refund-worker", "payments.refund", 1)
	var all sync.WaitGroup
	all.Go(func() {
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			send("orders", "order.created.eu")
			for range 2 {
				send("", "thumbnails")
				send("", "imports")
			}
			for _, deliveries := range fast {
				for d := tryReceive(deliveries); d != nil; d = tryReceive(deliveries) {
					_ = d.Ack(false)
				}
			}
			for _, deliveries := range slow {
				if d := tryReceive(deliveries); d != nil {
					_ = d.Ack(false)
				}
			}
			if d := tryReceive(refunds); d != nil {
				_ = d.Reject(true)
			}
		}
	})
	n.t.Cleanup(func() {
		close(done)
		all.Wait()
	})
}

// tryReceive returns the next delivery without blocking, or nil.
func tryReceive(deliveries <-chan amqp.Delivery) *amqp.Delivery {
	select {
	case d, open := <-deliveries:
		if open {
			return &d
		}
	default:
	}
	return nil
}
