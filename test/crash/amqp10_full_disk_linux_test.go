package crash

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/test/harness"
)

// TestAMQP10FullDisk sends a message that is larger than a segment to a full disk. The message must be rejected, and
// the same link must be able to send it once there is space.
func TestAMQP10FullDisk(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	broker := startOnSmallDisk(t)
	client.Open(t, broker.URL()).Declare("q", true, nil)
	s := beginAMQP10(t, broker)
	l, err := s.Sender("/queues/q")
	small, large := amqp10test.Message{Body: "small"}, amqp10test.Message{Body: strings.Repeat("x", 17<<20)}
	testkit.Check(t, errors.Join(err, l.Publish(small)))
	filling := fmt.Sprintf("/proc/%d/root%s/filling", broker.PID(), broker.Dir())
	fillDisk(t, filling)
	if err := l.Publish(large); amqp10test.Condition(err) != wire.ResourceLimitExceeded {
		t.Fatalf("a large message on a full disk: %v", err)
	}
	expectBare(t, s, "q", wire.Accepted, []amqp10test.Message{small})
	testkit.Check(t, os.Remove(filling))
	testkit.Check(t, l.Publish(large))
	expectBare(t, s, "q", wire.Accepted, []amqp10test.Message{large})
}
