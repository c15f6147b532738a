package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/upgrade"
)

// Earlier releases stored any value of x-stream-max-segment-age, on any type of queue. Such a
// definition must load, although a new declaration is refused.
func TestStoredSegmentAgeIsNotValidated(t *testing.T) {
	c := newNode(t).client("guest", "/")
	for kind, age := range map[string]any{"stream": int64(5000), "quorum": "1h", "classic": "soon"} {
		args := evidence("x-queue-type", kind, "x-stream-max-segment-age", age)
		stored, _ := upgrade.Queue(&meta.Queue{VHost: "/", Name: kind, Durable: true, Arguments: args})
		parsed, err := argumentsOf(stored)
		if err != nil || parsed.SegmentAge != 0 {
			t.Errorf("the stored %s queue has the arguments %+v and the error %v", kind, parsed, err)
		}
		if c.declare(QueueDeclare{Queue: kind, Durable: true, Arguments: args}) == nil {
			t.Errorf("a new %s queue accepts %v", kind, age)
		}
	}
}
