package crash

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/test/harness"
)

func beginAMQP10(t *testing.T, b *harness.Broker) *amqp10test.Session {
	t.Helper()
	c, err := amqp10test.Dial(b.Address(), amqp10test.Guest)
	testkit.Check(t, err)
	t.Cleanup(c.Close)
	return c.Begin()
}

// expectBare receives messages on a new link, and compares their bare messages byte for byte.
func expectBare(t *testing.T, s *amqp10test.Session, queue string, outcome uint64, want []amqp10test.Message) {
	t.Helper()
	l, err := s.Receiver("/queues/" + queue)
	testkit.Check(t, err)
	l.Grant(len(want))
	for _, m := range want {
		d, err := l.Receive()
		if err != nil || !bytes.Equal(d.Bare, m.Bare()) {
			t.Fatalf("%s: received %.300q, %v, want %.300q", queue, d.Bare, err, m.Bare())
		}
		l.Settle(d, outcome)
	}
}

// TestAMQP10BareMessage kills the broker while accepted messages are in each type of queue and in a delayed message
// exchange. Both the restarted broker and a restored backup must deliver them unchanged, and again as dead letters.
func TestAMQP10BareMessage(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	t.Parallel()
	broker := harness.Start(t)
	c := client.Open(t, broker.URL())
	c.DurableExchange("later", "x-delayed-message", amqp.Table{"x-delayed-type": "fanout"})
	for _, kind := range []string{"classic", "quorum"} {
		c.Declare(kind+".dead", true, nil)
		c.Declare(kind, true,
			amqp.Table{"x-queue-type": kind, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": kind + ".dead"})
	}
	c.Declare("stream", true, amqp.Table{"x-queue-type": "stream"})
	c.Declare("delayed", true, nil)
	c.Bind("delayed", "", "later")
	messages := []amqp10test.Message{{ID: "empty"}, {ID: "small", Subject: "subject", GroupID: "group", Body: "body"},
		{ID: "several frames", Body: strings.Repeat("0123456789", 100_000)}}
	delayed := messages[1]
	delayed.Annotations = amqp10test.Fields{"x-delay": 2000}
	s := beginAMQP10(t, broker)
	for _, address := range []string{"/queues/classic", "/queues/quorum", "/queues/stream"} {
		l, err := s.Sender(address)
		testkit.Check(t, errors.Join(err, l.Publish(messages...)))
	}
	l, err := s.Sender("/exchanges/later")
	testkit.Check(t, errors.Join(err, l.Publish(delayed)))
	broker.Kill()

	broker.Start()
	file, dir := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "restored")
	for _, words := range [][]string{{"backup", file, "--data-dir", broker.Dir()}, {"restore", file, "--data-dir", dir}} {
		if code, text := runCtl(t, words...); code != 0 {
			t.Fatalf("%s: %d, %s", words[0], code, text)
		}
	}
	for _, b := range []*harness.Broker{broker, harness.StartWith(t, harness.Options{Dir: dir})} {
		s := beginAMQP10(t, b)
		for _, kind := range []string{"classic", "quorum"} {
			expectBare(t, s, kind, wire.Rejected, messages)
			expectBare(t, s, kind+".dead", wire.Accepted, messages)
		}
		expectBare(t, s, "stream", wire.Accepted, messages)
		expectBare(t, s, "delayed", wire.Accepted, []amqp10test.Message{delayed})
	}
}
