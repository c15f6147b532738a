package broker

import (
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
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
