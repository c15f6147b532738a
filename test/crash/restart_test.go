package crash

import (
	"bytes"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// restartCase describes what a client does before a restart and must find after it. Each case uses
// its own prefix for queue and exchange names.
type restartCase struct {
	name    string
	prepare func(t *testing.T, c *client.Channel) // its connection stays open until the broker exits
	check   func(t *testing.T, c *client.Channel, killed bool)
}

// TestRestart runs all restartCases twice, with SIGTERM and with SIGKILL.
func TestRestart(t *testing.T) {
	for _, end := range []struct {
		name   string
		killed bool
	}{{"SIGTERM", false}, {"SIGKILL", true}} {
		t.Run(end.name, func(t *testing.T) {
			t.Parallel()
			broker := harness.Start(t)
			client.Open(t, broker.URL()).Declare("settled", true, nil)
			for _, r := range restartCases() {
				c := client.Open(t, broker.URL())
				r.prepare(t, c)
				// the confirm proves that all earlier writes are on disk
				c.Publish("settled", amqp.Persistent, r.name)
			}
			if end.killed {
				broker.Kill()
			} else {
				broker.Stop()
			}
			broker.Start()
			for _, r := range restartCases() {
				t.Run(r.name, func(t *testing.T) { r.check(t, client.Open(t, broker.URL()), end.killed) })
			}
		})
	}
}

func restartCases() []restartCase {
	return []restartCase{
		{"persistent and transient", prepareModes, checkModes},
		{"transient queue", prepareTransientQueue, checkTransientQueue},
		{"exchanges and bindings", prepareExchanges, checkExchanges},
		{"redelivered", prepareRedelivered, checkRedelivered},
		{"auto-delete without consumers", prepareUnusedAutoDelete, checkUnusedAutoDelete},
		{"auto-delete with a consumer", prepareUsedAutoDelete, checkUsedAutoDelete},
		{"exclusive", prepareExclusive, checkExclusive},
		{"deleted and purged", prepareDeleted, checkDeleted},
		{"acked", prepareAcked, checkAcked},
		{"fanout", prepareFanout, checkFanout},
		{"content", prepareContent, checkContent},
		{"dead-lettered", prepareDeadLettered, checkDeadLettered},
		{"stream", prepareStream, checkStreamAfterRestart},
	}
}

func prepareModes(_ *testing.T, c *client.Channel) {
	c.Declare("modes.work", true, nil)
	c.Publish("modes.work", amqp.Persistent, "p1")
	c.Publish("modes.work", amqp.Transient, "t1")
	c.Publish("modes.work", amqp.Persistent, "p2")
}

func checkModes(t *testing.T, c *client.Channel, killed bool) {
	checkQueue(t, c, "modes.work", killed, "p1 p2")
}

func prepareTransientQueue(_ *testing.T, c *client.Channel) {
	c.Declare("transient.work", false, nil)
	c.Publish("transient.work", amqp.Persistent, "gone")
}

func checkTransientQueue(t *testing.T, c *client.Channel, _ bool) {
	if _, exists := c.Ready("transient.work"); exists {
		t.Error("a transient queue survived the restart")
	}
}

func prepareExchanges(t *testing.T, c *client.Channel) {
	c.Declare("exchanges.work", true, nil)
	for _, err := range []error{
		c.ExchangeDeclare("exchanges.durable", amqp.ExchangeTopic, true, false, false, false, nil),
		c.ExchangeDeclare("exchanges.source", amqp.ExchangeFanout, true, false, false, false, nil),
		c.ExchangeDeclare("exchanges.transient", amqp.ExchangeFanout, false, false, false, false, nil),
		c.QueueBind("exchanges.work", "a.*", "exchanges.durable", false, nil),
		c.QueueBind("exchanges.work", "gone.*", "exchanges.durable", false, nil),
		c.QueueUnbind("exchanges.work", "gone.*", "exchanges.durable", nil),
		c.ExchangeBind("exchanges.durable", "", "exchanges.source", false, nil),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func checkExchanges(t *testing.T, c *client.Channel, killed bool) {
	for _, key := range []string{"a.b", "gone.b", "other"} {
		c.Send("exchanges.source", key, amqp.Publishing{Body: []byte(key)})
	}
	checkQueue(t, c, "exchanges.work", killed, "a.b")
	if err := c.ExchangeDeclarePassive("exchanges.transient", amqp.ExchangeFanout, false, false, false, false, nil); err == nil {
		t.Error("a transient exchange survived the restart")
	}
}

func prepareRedelivered(t *testing.T, c *client.Channel) {
	c.Declare("redelivered.work", true, nil)
	c.Publish("redelivered.work", amqp.Persistent, "a", "b", "c", "d", "e", "f")
	c.Prefetch(3)
	client.Take(t, c.Deliveries("redelivered.work", false), 3)
}

// checkRedelivered checks that the redelivered flags are exact after a clean shutdown, and that at
// least the delivered messages are flagged after a kill. RabbitMQ guarantees neither.
func checkRedelivered(t *testing.T, c *client.Channel, killed bool) {
	got := c.Drain("redelivered.work")
	if len(got) != 6 {
		t.Fatalf("got %q", client.Bodies(got))
	}
	if harness.External() {
		return
	}
	if text := client.Bodies(got); !killed && text != "a* b* c* d e f" {
		t.Errorf("got %q", text)
	}
	if text := client.Bodies(got[:3]); text != "a* b* c*" {
		t.Errorf("got %q first", text)
	}
}

func prepareUnusedAutoDelete(t *testing.T, c *client.Channel) {
	if _, err := c.QueueDeclare("unused.work", true, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	c.Publish("unused.work", amqp.Persistent, "kept")
}

func checkUnusedAutoDelete(t *testing.T, c *client.Channel, killed bool) {
	checkQueue(t, c, "unused.work", killed, "kept")
}

func prepareUsedAutoDelete(t *testing.T, c *client.Channel) {
	if _, err := c.QueueDeclare("used.work", true, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	client.Take(t, publishAndConsume(c, "used.work", "kept"), 1)
}

// checkUsedAutoDelete checks that a clean shutdown cancels the consumers and thereby deletes the
// queue, while a kill leaves it.
func checkUsedAutoDelete(t *testing.T, c *client.Channel, killed bool) {
	ready, exists := c.Ready("used.work")
	if exists != killed || (killed && ready != 1) {
		t.Errorf("queue exists: %v, with %d messages", exists, ready)
	}
}

func prepareExclusive(t *testing.T, c *client.Channel) {
	if _, err := c.QueueDeclare("exclusive.work", true, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	c.Publish("exclusive.work", amqp.Persistent, "gone")
}

func checkExclusive(t *testing.T, c *client.Channel, _ bool) {
	if _, exists := c.Ready("exclusive.work"); exists {
		t.Error("an exclusive queue outlived its connection")
	}
}

func prepareDeleted(t *testing.T, c *client.Channel) {
	for _, queue := range []string{"deleted.gone", "deleted.again", "deleted.purged"} {
		c.Declare(queue, true, nil)
		c.Publish(queue, amqp.Persistent, "old1", "old2")
	}
	for _, queue := range []string{"deleted.gone", "deleted.again"} {
		if _, err := c.QueueDelete(queue, false, false, false); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.QueuePurge("deleted.purged", false); err != nil {
		t.Fatal(err)
	}
	c.Declare("deleted.again", true, nil)
	c.Publish("deleted.again", amqp.Persistent, "new")
	c.Publish("deleted.purged", amqp.Persistent, "new")
}

func checkDeleted(t *testing.T, c *client.Channel, killed bool) {
	if _, exists := c.Ready("deleted.gone"); exists {
		t.Error("a deleted queue reappeared")
	}
	checkQueue(t, c, "deleted.again", killed, "new")
	checkQueue(t, c, "deleted.purged", killed, "new")
}

// prepareAcked leaves one of three messages unacknowledged.
func prepareAcked(t *testing.T, c *client.Channel) {
	c.Declare("acked.work", true, nil)
	got := client.Take(t, publishAndConsume(c, "acked.work", "one", "two", "three"), 3)
	if err := got[0].Ack(false); err != nil {
		t.Fatal(err)
	}
	if err := got[2].Reject(false); err != nil {
		t.Fatal(err)
	}
}

func checkAcked(t *testing.T, c *client.Channel, killed bool) {
	got := c.Drain("acked.work")
	if len(got) != 1 || string(got[0].Body) != "two" || (!got[0].Redelivered && !harness.External()) {
		t.Errorf("got %q, want two, redelivered", client.Bodies(got))
	}
}

func prepareFanout(t *testing.T, c *client.Channel) {
	for _, queue := range []string{"fanout.1", "fanout.2", "fanout.3"} {
		c.Declare(queue, true, nil)
		c.Bind(queue, "", "amq.fanout")
	}
	if err := c.Confirm(false); err != nil {
		t.Fatal(err)
	}
	m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("all")}
	c.PublishTo("amq.fanout", "", true, m)
	c.Drain("fanout.2")
}

func checkFanout(t *testing.T, c *client.Channel, killed bool) {
	checkQueue(t, c, "fanout.1", killed, "all")
	checkQueue(t, c, "fanout.2", killed, "")
	checkQueue(t, c, "fanout.3", killed, "all")
}

func contentMessage() amqp.Publishing {
	return amqp.Publishing{
		ContentType: "application/octet-stream", ContentEncoding: "none", DeliveryMode: amqp.Persistent, Priority: 3,
		CorrelationId: "c-1", ReplyTo: "answers", MessageId: "m-1", Timestamp: time.Unix(1700000000, 0), Type: "kind", AppId: "app",
		Headers: amqp.Table{"n": int64(7), "list": []any{"a", true}, "table": amqp.Table{"deep": "er"}},
		Body:    bytes.Repeat([]byte("content"), 300_000),
	}
}

func prepareContent(t *testing.T, c *client.Channel) {
	c.Declare("content.work", true, nil)
	c.PublishTo("", "content.work", true, contentMessage())
}

func checkContent(t *testing.T, c *client.Channel, _ bool) {
	got, sent := c.Pull("content.work"), contentMessage()
	if !bytes.Equal(got.Body, sent.Body) {
		t.Errorf("the body changed: sent %d bytes, got %d", len(sent.Body), len(got.Body))
	}
	list, _ := got.Headers["list"].([]any)
	table, _ := got.Headers["table"].(amqp.Table)
	switch {
	case got.ContentType != sent.ContentType, got.ContentEncoding != sent.ContentEncoding,
		got.Priority != sent.Priority,
		got.CorrelationId != sent.CorrelationId, got.ReplyTo != sent.ReplyTo, got.MessageId != sent.MessageId,
		!got.Timestamp.Equal(sent.Timestamp), got.Type != sent.Type, got.AppId != sent.AppId,
		got.Headers["n"] != int64(7), len(list) != 2, table["deep"] != "er", got.RoutingKey != "content.work":
		t.Errorf("the properties changed; headers: %+v", got.Headers)
	}
}

func prepareDeadLettered(t *testing.T, c *client.Channel) {
	c.Declare("dead.letters", true, nil)
	c.Declare("dead.work", true, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead.letters"})
	c.Publish("dead.work", amqp.Persistent, "rejected")
	if err := c.Pull("dead.work").Reject(false); err != nil {
		t.Fatal(err)
	}
	for n := 0; n == 0; {
		n, _ = c.Ready("dead.letters")
	}
}

func checkDeadLettered(t *testing.T, c *client.Channel, killed bool) {
	checkQueue(t, c, "dead.work", killed, "")
	got := c.Drain("dead.letters")
	if len(got) != 1 || string(got[0].Body) != "rejected" || deathReason(got[0]) != "rejected" {
		t.Errorf("dead letters: %q", client.Bodies(got))
	}
}

// checkQueue drains a queue whose messages were never delivered, and compares their bodies. After a
// kill the broker may flag them as redelivered, because it cannot know.
func checkQueue(t *testing.T, c *client.Channel, queue string, killed bool, bodies string) {
	t.Helper()
	got := c.Drain(queue)
	for n := range got {
		got[n].Redelivered = got[n].Redelivered && !killed
	}
	if text := client.Bodies(got); text != bodies {
		t.Errorf("%s holds %q, want %q", queue, text, bodies)
	}
}

// publishAndConsume publishes messages and starts a consumer with manual acknowledgements.
func publishAndConsume(c *client.Channel, queue string, bodies ...string) <-chan amqp.Delivery {
	c.Publish(queue, amqp.Persistent, bodies...)
	return c.Deliveries(queue, false)
}

// deathReason returns the reason in the newest x-death entry.
func deathReason(d amqp.Delivery) string {
	deaths, _ := d.Headers["x-death"].([]any)
	if len(deaths) == 0 {
		return ""
	}
	newest, _ := deaths[0].(amqp.Table)
	text, _ := newest["reason"].(string)
	return text
}
