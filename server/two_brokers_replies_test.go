package server

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestDirectReplyAcrossNodes checks direct reply-to with the requester and the replier on different
// nodes.
func TestDirectReplyAcrossNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newBrokerPair(t)
		conn, requester := a.client(t)
		repliers, replier := b.client(t)
		requester.Declare("b.requests", true, nil)
		replies := requester.Deliveries("amq.rabbitmq.reply-to", true)
		requester.PublishTo("", "b.requests", true, amqp091.Publishing{ReplyTo: "amq.rabbitmq.reply-to"})
		request, ok, err := replier.Get("b.requests", true)
		if err != nil || !ok || !strings.HasSuffix(request.ReplyTo, ".97") {
			t.Fatalf("got a request with reply-to %q, %v", request.ReplyTo, err)
		}
		reply := func(body string) {
			t.Helper()
			replier.Send("", request.ReplyTo,
				amqp091.Publishing{Body: []byte(body)})
			synctest.Wait()
		}
		expectRequester := func(want bool) {
			t.Helper()
			ch := client.OpenOn(t, repliers)
			_, err = ch.QueueDeclarePassive(request.ReplyTo, false, false, false, false, nil)
			if e := new(amqp091.Error); (err == nil) != want ||
				err != nil && !(errors.As(err, &e) && e.Code == amqp091.NotFound) {
				t.Errorf("passive declare of the reply queue returned %v", err)
			}
		}
		expectRequester(true)
		reply("1")
		b.link.Break()
		expectRequester(false)
		reply("lost")
		b.link.Heal()
		reply("2")
		for _, want := range []string{"1", "2"} {
			if d := <-replies; string(d.Body) != want {
				t.Errorf("got %q, want %s", d.Body, want)
			}
		}
		testkit.Check(t, conn.Close())
		expectRequester(false)
		// A mandatory reply to a requester that has gone is confirmed, as on a standalone node.
		replier.PublishTo("", request.ReplyTo, true, amqp091.Publishing{})
	})
}
