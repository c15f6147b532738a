package browser

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// TestBindings adds and removes a binding in the UI, and undoes both actions.
func TestBindings(t *testing.T) {
	n := start(t)
	n.Declare("orders", false, nil)
	if err := n.ExchangeDeclare("shop", "topic", false, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	routed := func() bool {
		n.Send("shop", "order.eu", amqp.Publishing{})
		ready, _ := n.Ready("orders")
		n.Drain("orders")
		return ready == 1
	}
	p := n.openUI("#/exchanges/%2F/shop")
	p.see("No bindings. Messages are unroutable")
	p.fill("Routing key", "order.eu")
	p.see("Unroutable: no binding matches")
	p.click("Bind queue")
	p.fill("Queue", "orders")
	p.fill("Routing key", "order.#")
	p.click("Bind")
	p.see("Bound shop → orders.")
	p.click("Undo: Bound shop → orders.")
	// The page may not have shown the binding yet, so its absence there does not mean that Undo has finished.
	n.awaitAPI("exchanges/%2F/shop/bindings/source", `^\[\]`)
	p.see("No bindings. Messages are unroutable")
	if routed() {
		t.Error("Undo did not remove the binding")
	}
	p.click("Bind queue")
	p.fill("Queue", "orders")
	p.fill("Routing key", "order.#")
	p.click("Bind")
	p.see("Bound shop → orders.")
	p.fill("Routing key", "order.eu.1")
	p.see("Routes to 1 queue")
	if !routed() {
		t.Error("the binding does not route to the queue")
	}
	p.click("Actions for binding to orders")
	p.click("Unbind")
	p.see("Unbound shop → orders.")
	p.seeNo("order.#")
	if routed() {
		t.Error("the binding still exists")
	}
	p.click("Undo: Unbound shop → orders.")
	n.awaitAPI("exchanges/%2F/shop/bindings/source", `"order.#"`)
	p.see("order.#")
	if !routed() {
		t.Error("Undo did not restore the binding")
	}
}

// TestUnroutableMessages checks that the overview reports unroutable messages and offers to bind a
// queue.
func TestUnroutableMessages(t *testing.T) {
	n := start(t)
	n.Declare("chargebacks", false, nil)
	for range 3 {
		n.Send("amq.direct", "chargeback", amqp.Publishing{})
	}
	n.Send("", "nobody", amqp.Publishing{})
	n.Ready("chargebacks") // a round trip, so that the broker has processed the publishes
	p := n.openUI("#/")
	p.click("View exchange")
	p.see("The default exchange routes each message to the queue named by its routing key.")
	p.see("1 message dropped")
	p.navigate("#/")
	p.see(`with routing key "chargeback" in virtual host "/" were dropped`)
	p.click("Bind queue")
	p.see("3 messages dropped")
	p.clickNear("Unroutable", "Bind queue")
	p.fill("Queue", "chargebacks")
	p.click("Bind")
	p.see("Bound amq.direct → chargebacks.")
	n.Send("amq.direct", "chargeback", amqp.Publishing{Body: []byte("at last")})
	n.wantMessages("chargebacks", "at last")
}
