package stomp

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

func TestLoginTimeout(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial()
		pass(4 * time.Second)
		c.Send("SEND", "", "destination:/queue/q")
		c.Expect("ERROR", "message:Illegal command")
		expectClosedAfter(t, c, 6*time.Second, 6*time.Second)
	})
}

func TestRefusedLoginIsDelayed(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, start := n.dial(), time.Now()
		c.Send("CONNECT", "", "login:guest", "passcode:wrong")
		if c.Expect("ERROR", "message:Bad CONNECT"); time.Since(start) != 3*time.Second {
			t.Errorf("refused after %v", time.Since(start))
		}
		c.ExpectClosed()

		c = n.dial() // there is no default user
		c.Send("CONNECT", "")
		if f := c.Expect("ERROR"); f.Body != "Missing login or passcode header(s)" {
			t.Errorf("got %v", f)
		}
	})
}

func TestLargeFrameBeforeLogin(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial()
		go c.WriteFrame("CONNECT", strings.Repeat("x", bufferBytes))
		c.Expect("ERROR", "message:Frame too large")
		c.ExpectClosed()
	})
}

func TestSettings(t *testing.T) {
	opt := Settings{AnonymousUser: "guest", AnonymousPassword: "guest", ImplicitConnect: true, HideServerInfo: true,
		TopicExchange: "amq.direct", NackDiscards: true}
	withNode(t, opt, func(t *testing.T, n *node) {
		c := n.dial()
		if f, err := c.Login(); err != nil || f.Get("server") != "" {
			t.Errorf("got %v, error %v", f, err)
		}
		c.Do("SUBSCRIBE", "", "id:1", "destination:/topic/k", "ack:client", "x-queue-name:q")
		for _, body := range []string{"small", strings.Repeat("x", 2*bufferBytes)} {
			n.dial().Do("SEND", body, "destination:/topic/k") // without CONNECT
			m := c.ExpectMessage(body, "destination:/exchange/amq.direct/k")
			c.Send("NACK", "", "id:"+m.Get("ack"), "requeue:true")
			c.Do("NACK", "", "id:"+c.ExpectMessage(body, "redelivered:true").Get("ack"))
		}
		c.Do("BEGIN", "", "transaction:t") // no MESSAGE precedes its receipt
		n.expectReady("q", 0)
	})
}

func TestHeartbeats(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect("heart-beat:4000,2000")
		go func() {
			for range 5 {
				<-time.After(4 * time.Second)
				_ = c.WriteString("\n") // the test fails if the connection is closed
			}
		}()
		expectClosedAfter(t, c, 28*time.Second, 30*time.Second)
		if c.Heartbeats < 14 {
			t.Errorf("got %d heart-beats, want one at least every 2 s", c.Heartbeats)
		}
	})
}

func TestConsumerTimeout(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		n.broker.SetConsumerTimeout(5 * time.Minute)
		c := n.dial().Connect()
		c.Do("SEND", "m", "destination:/queue/q")
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q", "ack:client")
		c.ExpectMessage("m")
		if f := c.Expect("ERROR", "message:precondition_failed"); !strings.Contains(f.Body, "timed out") {
			t.Errorf("got %v", f)
		}
		n.expectReady("q", 1)
	})
}

func TestCancelledByOperator(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect()
		c.Do("SEND", "m", "destination:/queue/q")
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q", "ack:client")
		c.ExpectMessage("m")
		if !n.registry.CancelConsumer(n.registry.Connections()[0].Name, channelNumber, "T_1", "test") {
			t.Fatal("the consumer was not found")
		}
		c.Expect("ERROR", "message:Server cancelled subscription", "subscription:1")
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q")
		c.ExpectMessage("m", "redelivered:true")
	})
}

func TestMessageIDsAreUniqueAndAcknowledgeable(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, ids := n.dial().Connect(), map[string]bool{}
		subscribe := []string{"id:a@@b:@", "destination:/queue/q", "ack:client-individual"}
		for range 3 {
			c.Do("SEND", "m", "destination:/queue/q")
			c.Do("SUBSCRIBE", "", subscribe...)
			ids[c.ExpectMessage("m").Get("ack")] = true
			c.Do("UNSUBSCRIBE", "", subscribe[0])
		}
		c.Do("SUBSCRIBE", "", subscribe...)
		for id := range ids {
			c.Do("ACK", "", "id:"+id)
		}
		c.Do("DISCONNECT", "")
		n.expectReady("q", 0)
	})
}

func TestCountLimits(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect()
		var frames strings.Builder
		for i := range maxSubscriptions {
			fmt.Fprintf(&frames, "SUBSCRIBE\nid:%d\ndestination:q%d\n\n\x00", i, i%100)
			fmt.Fprintf(&frames, "BEGIN\ntransaction:%d\n\n\x00", i%maxTransactions)
		}
		if err := c.WriteString(frames.String()); err != nil {
			t.Fatal(err)
		}
		c.Send("BEGIN", "", "transaction:more")
		c.Expect("ERROR", "message:Too many transactions")
		c.Send("SUBSCRIBE", "", "id:more", "destination:q")
		c.Expect("ERROR", "message:Too many subscriptions")
		c.Send("SEND", "", "destination:q", "reply-to:/temp-queue/t")
		c.Expect("ERROR", "message:Too many subscriptions")
		c.Do("UNSUBSCRIBE", "", "id:0")
		c.Do("SUBSCRIBE", "", "id:more", "destination:q")
	})
}

func TestTransactionIsAtomic(t *testing.T) {
	for name, spoil := range map[string][]string{
		"missing exchange": {"SEND", "destination:/exchange/missing"},
		"missing queue":    {"SEND", "destination:/amq/queue/missing"},
		"invalid property": {"SEND", "destination:/queue/out", "expiration:never"},
		"repeated ACK":     {"ACK"},
		"refused frame":    {"SEND", "destination:/nonsense/out"},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, Settings{}, func(t *testing.T, n *node) {
				c := n.dial().Connect()
				c.Do("SEND", "m", "destination:/queue/in")
				c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/in", "ack:client")
				id := "id:" + c.ExpectMessage("m").Get("ack")
				c.Do("BEGIN", "", "transaction:t")
				c.Send("SEND", "copy", "transaction:t", "destination:/queue/out", "receipt:never")
				c.Send("ACK", "", "transaction:t", id)
				c.Send(spoil[0], "", append(spoil[1:], "transaction:t", id)...)
				if name == "refused frame" {
					c.Expect("ERROR", "message:Unknown destination")
				}
				c.Send("COMMIT", "", "transaction:t", "receipt:never")
				c.Expect("ERROR")
				c.ExpectClosed()
				n.expectReady("in", 1)
				n.expectReady("out", 0)
			})
		})
	}
}

func TestSendToMissingQueue(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, id := consumeOne(n)
		c.Do("SEND", "", "destination:/queue/out")
		c.Do("SEND", "no subscriber", "destination:/topic/news")
		c.Do("SEND", "the requester has left", "destination:/reply-queue/missing")
		if err := c.WriteString(stomptest.NewFrame("SEND", "1", "destination:/amq/queue/out", "receipt:stored").Encode() +
			stomptest.NewFrame("SEND", "2", "destination:/amq/queue/missing", "receipt:never").Encode() +
			stomptest.NewFrame("ACK", "", id).Encode()); err != nil {
			t.Fatal(err)
		}
		c.Expect("RECEIPT", "receipt-id:stored")
		if f := c.Expect("ERROR", "message:not_found"); !strings.Contains(f.Body, "no queue 'missing'") {
			t.Errorf("got %v", f)
		}
		c.ExpectClosed()
		n.expectReady("in", 1)
		n.expectReady("out", 2)
	})
}

func TestRefusedCommitRequeues(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		if _, err := n.broker.Import(t.Context(), []byte(`{"policies": [{"vhost": "/", "name": "full", "pattern": "out",
			"definition": {"max-length": 0, "overflow": "reject-publish"}}]}`)); err != nil {
			t.Fatal(err)
		}
		c, id := consumeOne(n)
		c.Do("BEGIN", "", "transaction:t")
		c.Send("ACK", "", "transaction:t", id)
		c.Send("SEND", "copy", "transaction:t", "destination:/queue/out")
		c.Send("COMMIT", "", "transaction:t", "receipt:never")
		c.Expect("ERROR", "message:precondition_failed")
		c.ExpectClosed()
		n.expectReady("in", 1)
	})
}
