package shovels

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

const aToDirect = `"src-queue":"a","dest-exchange":"amq.direct"`

func (n *node) bind(queue, exchange string, keys ...string) {
	for _, key := range keys {
		n.ch.Bind(queue, key, exchange)
	}
}

func (n *node) awaitHeld(want int) {
	n.t.Helper()
	n.eventually(fmt.Sprint(want, " held messages"), func() bool {
		s := n.await("blocked", "cannot route")
		return s.Held == want && s.Pending == want
	})
}

func TestOtherKeysPassUnroutableMessages(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		for _, name := range []string{"a", "b", "late"} {
			n.declare(name, nil)
		}
		n.bind("a", "amq.fanout", "")
		n.bind("b", "amq.direct", "bound")
		n.send("amq.fanout", "unbound", numbered(0, 3)...)
		n.send("amq.fanout", "bound", numbered(0, 50)...)
		n.send("amq.fanout", "unbound", numbered(3, 5)...)
		n.shovel(uri, uri, aToDirect+`,"src-prefetch-count":10,"reconnect-delay":0`)
		n.expectOnly("b", 0, 50)
		n.awaitHeld(5)
		n.await("blocked", "exchange 'amq.direct' cannot route a message with the routing key 'unbound'")
		if text := n.call("GET", "leveret/attention", ""); !strings.Contains(text, "link_blocked") ||
			!strings.Contains(text, "dest-unroutable") {
			t.Errorf("no finding explains the held messages: %s", text)
		}
		n.bind("late", "amq.direct", "unbound")
		n.expectOnly("late", 0, 5)
		if s := n.await("running", ""); s != (status{State: "running", Forwarded: 55}) {
			t.Errorf("the status is %+v", s)
		}
		if got := strings.Count(n.log.String(), "shovel is blocked"); got != 1 {
			t.Errorf("the log has %d warnings, want 1", got)
		}
	})
}

func TestUnroutableMessageDuplicatesNoOtherOfItsKey(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.declare("a", nil)
		n.declare("b", nil)
		wanted := amqp.Table{"kind": "wanted"}
		n.check(n.ch.QueueBind("b", "", "amq.headers", false, wanted))
		all := numbered(0, 5)
		for i := range 4 {
			all[i].Headers = wanted
		}
		n.send("", "a", all...)
		n.shovel(uri, uri, `"src-queue":"a","dest-exchange":"amq.headers"`)
		n.awaitHeld(1)
		n.expectOnly("b", 0, 4)
	})
}

func TestUnroutableMessageDuplicatesNoOtherWithItsBody(t *testing.T) {
	for exchange, wanted := range map[string]amqp.Table{"amq.headers": {"kind": "b"}, "amq.direct": {"CC": []any{"b"}}} {
		forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
			n.declare("a", nil)
			n.declare("b", nil)
			n.declare("late", nil)
			n.bind("a", "amq.fanout", "")
			n.check(n.ch.QueueBind("b", "b", exchange, false, amqp.Table{"kind": "b"}))
			all := slices.Repeat([]amqp.Publishing{{Headers: wanted}}, 10)
			all[0].Headers = nil
			n.send("amq.fanout", "k", all...)
			n.shovel(uri, uri, `"src-queue":"a","dest-exchange":"`+exchange+`"`)
			time.Sleep(time.Minute)
			n.awaitHeld(1)
			n.bind("late", exchange, "k")
			n.eventually("an idle shovel", func() bool { return n.await("running", "").Pending == 0 })
			if b, late := n.ready("b"), n.ready("late"); b != 9 || late != 1 {
				t.Errorf("%s: %d routable and %d held messages arrived, want 9 and 1", exchange, b, late)
			}
		})
	}
}

func TestHistoryStoresEachMessageOnce(t *testing.T) {
	for _, exchange := range []string{"history", "amq.fanout"} {
		forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
			n.declare("a", nil)
			n.declare("b", nil)
			n.ch.DurableExchange("history", "x-recent-history", nil)
			n.check(n.ch.ExchangeBind("history", "", "amq.fanout", false, nil))
			all := numbered(0, 6)
			all[5].Headers = amqp.Table{"x-recent-history-no-store": true}
			n.send("", "a", all...)
			n.shovel(uri, uri, `"src-queue":"a","dest-exchange":"`+exchange+`"`)
			time.Sleep(time.Minute)
			n.awaitHeld(1)
			n.bind("b", "history", "")
			n.expectOnly("b", 0, 6)
		})
	}
}

func TestUnroutableMessagesAreDroppedOnRequest(t *testing.T) {
	for _, key := range []string{`"dest-unroutable":"drop"`, `"ack-mode":"on-publish"`} {
		forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
			n.declare("a", nil)
			n.send("", "a", numbered(0, 3)...)
			n.shovel(uri, uri, aToDirect+","+key)
			n.eventually("3 dropped messages", func() bool {
				s := n.await("running", "")
				return s.Unroutable == 3 && s.Pending == 0
			})
		})
	}
}

func TestUnroutableMessagesOutlastTheDeliveryLimit(t *testing.T) {
	for name, keys := range map[string]string{"Leveret": "", "RabbitMQ": likeRabbitMQ} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			from, n := start(t, shortConsumerTimeout), start(t)
			from.declare("a", deliveryLimit(1))
			from.send("", "a", numbered(0, 3)...)
			n.shovel(from.uri(), "amqp://", aToDirect+keys)
			for range 4 {
				time.Sleep(20 * time.Second)
				n.awaitHeld(3)
				n.call("DELETE", "shovels/vhost/%2F/s/restart", "")
			}
			from.awaitReady("a", 3)
			n.declare("b", nil)
			n.bind("b", "amq.direct", "a")
			n.expectOnly("b", 0, 3)
			from.awaitReady("a", 0)
		})
	}
}

func TestCorrectedShovelForwardsWhatItHeld(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		n := start(t)
		n.declare("a", deliveryLimit(0))
		n.declare("b", nil)
		n.bind("b", "amq.direct", "right")
		n.send("", "a", numbered(0, 3)...)
		n.shovel("amqp://", "amqp://", aToDirect+`,"dest-exchange-key":"wrong"`)
		n.awaitHeld(3)
		n.call("PUT", "leveret/links/shovel/%2F/s/edit", `{"changes":{"dest-exchange-key":"right"}}`)
		n.expectOnly("b", 0, 3)
	})
}

func TestStaticShovelHoldsUnroutableMessages(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		n := start(t, func(o *server.Options) {
			o.Links.StaticShovels = []server.StaticShovel{{Name: "s",
				Definition: json.RawMessage(`{"src-uri":"amqp://","dest-uri":"amqp://",` + aToDirect + `}`)}}
		})
		n.declare("a", nil)
		n.send("", "a", numbered(0, 3)...)
		n.awaitHeld(3)
	})
}

func TestStoredShovelToItsOwnQueueDoesNotRun(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		inDir := func(o *server.Options) { o.DataDir = dir }
		n, body := start(t, inDir), shovelBody("amqp://", "amqp://", `"src-queue":"a","dest-queue":"a"`)
		if code, text := n.callAs("guest", "PUT", "parameters/shovel/%2F/s", body); code != 400 {
			t.Errorf("got %d %s, want a refusal", code, text)
		}
		n.call("POST", "definitions", `{"parameters":[{"component":"shovel","vhost":"/","name":"s",`+body[1:]+`]}`)
		n.stop()
		start(t, inDir).await("stopped", "are the same")
	})
}
