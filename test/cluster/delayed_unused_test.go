package cluster

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func TestDelayedMessagesKeepTheirExchange(t *testing.T) {
	testcluster.Run(t, testDelayedMessagesKeepTheirExchange)
}

func testDelayedMessagesKeepTheirExchange(t *testing.T) {
	nodes := startCluster(t, 3)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const definition = `{"type":"x-delayed-message","durable":true,"auto_delete":true,` +
		`"arguments":{"x-delayed-type":"direct"}}`
	for i, n := range nodes {
		n.awaitResponse(":15672/api/leveret/checks/seen-messages", `"ok"`) // cluster version 8
		name, ch := fmt.Sprint("later", i), n.open()
		path := "/api/exchanges/%2f/" + name
		nodes[0].put("exchanges/%2f/"+name, definition)
		ch.Declare("jobs", true, nil)
		ch.Bind("jobs", "k", name)
		ch.Send(name, "k", amqp.Publishing{Body: []byte("a"), Headers: amqp.Table{"x-delay": 1000}})
		must(ch.QueueUnbind("jobs", "k", name, nil))
		for _, state := range []string{`"messages_delayed":1`, `"messages_parked":1`} {
			n.awaitResponse(":15672"+path, state)
			err := n.open().ExchangeDelete(name, true, false)
			if err == nil || !strings.Contains(err.Error(), "in use: it has delayed messages") {
				t.Fatalf("if-unused with %s: %v", state, err)
			}
		}
		ch.Bind("jobs", "k", name)
		n.awaitResponse(":15672"+path, `"messages_delayed":0`)
		expectBodies(t, ch, "jobs", "a")
		must(ch.QueueUnbind("jobs", "k", name, nil))
		eventuallySucceeds(t, func() error {
			if status := n.startRequest("GET", path, "", nil).StatusCode; status != http.StatusNotFound {
				return fmt.Errorf("the empty exchange has the status %d", status)
			}
			return nil
		})
		nodes[0].put("exchanges/%2f/"+name, definition)
		must(ch.ExchangeDelete(name, true, true)) // the declaration must not overtake it
		ch.DurableExchange(name, "fanout", nil)
		must(ch.ExchangeDeclarePassive(name, "fanout", true, false, false, false, nil))
	}
}
