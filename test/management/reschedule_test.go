package management

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/server/servertest"
)

func TestReschedule(t *testing.T) {
	clock := servertest.NewClock(time.Date(2030, 5, 1, 8, 0, 0, 0, time.UTC))
	b := startTaskNode(t, servertest.Options{Clock: clock})
	b.declareTasks(amqp.Table{"x-schedule-header": "eta"})
	const path = "/api/leveret/queues/%2F/q/messages/reschedule?id=a"
	body := strings.Repeat("large", 100_000)
	b.submit(amqp.Publishing{MessageId: "a", Body: []byte(body), Headers: amqp.Table{"eta": "2030-05-01T11:00:00+02:00"}})
	for _, at := range []string{`"2030-05-02"`, "1904000000000", `"now"`} {
		if got := fmt.Sprint(b.must(t, "POST", path, `{"at":`+at+`}`)); got != "map[held:0 rescheduled:1 unchanged:0 unindexed:0]" {
			t.Errorf("%s returned %s", at, got)
		}
		clock.Advance(2 * time.Hour)
	}
	if d := b.finish(ackTask); d.Headers["eta"] != "2030-05-01T12:00:00.000+00:00" || string(d.Body) != body {
		t.Errorf("the worker got the headers %v and %d bytes", d.Headers, len(d.Body))
	}
	b.awaitFound("a", "acked 1")
}
