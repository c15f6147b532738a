package broker

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

func TestAuditEvent(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		if err := s.b.EnableEvents("/"); err != nil {
			t.Fatal(err)
		}
		declareQueue(t, s, "events")
		bind(t, s, eventExchange, "events", "audit.#")
		s.b.Audit("ann", QueuePurged, "/", "a\nb", 3, "id", strings.Repeat("ä", 999), "job", uint64(7), "to", "")
		got := received(t, s, "events")
		if keysIn(got) != "audit.queue.purged" {
			t.Fatalf("events: %s", keysIn(got))
		}
		want := message.Table{stringHeader("vhost", "/"), stringHeader("queue", "a\nb"), {Name: "messages", Value: int64(3)},
			stringHeader("id", strings.Repeat("ä", 256)+"..."), {Name: "job", Value: int64(7)},
			stringHeader("user_who_performed_action", "ann")}
		if h := got[0].props.Headers; !reflect.DeepEqual(h[:len(h)-1], want) {
			t.Errorf("headers: %v", h)
		}
	})
}

func TestAuditSumsUpRepetitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &testkit.Log{}
		b := newNode(t, func(o *Options) { o.Logger = a.Logger() }).Broker
		expect := func(part string, want int) {
			t.Helper()
			if got := strings.Count(a.String(), part); got != want {
				t.Fatalf("%d lines have %s, want %d", got, part, want)
			}
		}
		for range maxAuditLines + 5 {
			b.Audit("ann", QueuePurged, "/", "q", 2)
			b.Audit("ann", MessagesCancelled, "/", "", 1, "exchange", "x", "id", "7")
		}
		b.Audit("bob", QueuePurged, "/", "q", 2)
		expect("queue=q messages=2 by=ann", maxAuditLines)
		expect("queue=q messages=2 by=bob", 1)
		time.Sleep(auditInterval + time.Second)
		expect("queue=q messages=10 operations=5 by=ann", 1)
		expect("messages=5 exchange=x operations=5 by=ann", 1)

		for i := range maxAuditSubjects + 1 {
			b.Audit("ann", MessagesBrowsed, "/", fmt.Sprint(i), 1)
			b.Audit("ann", MessagesBrowsed, "/", fmt.Sprint(i), 3)
		}
		expect("messages=3 operations=1", maxAuditSubjects)
		b.events.summarize(true)
		expect("messages=3 operations=1", maxAuditSubjects+1)
	})
}
