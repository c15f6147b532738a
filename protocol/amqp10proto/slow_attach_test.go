package amqp10proto

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// slowBackend is an authorization backend that allows everything, but takes 5 s for the queue "a".
type slowBackend struct{}

func (b slowBackend) Login(context.Context, broker.LoginAttempt) (*broker.User, error) {
	return broker.NewExternalUser("guest", nil, b), nil
}

func (slowBackend) Authorize(_ context.Context, q broker.AccessRequest) error {
	if q.Name == "a" && q.Permission == "read" {
		<-time.After(5 * time.Second)
	}
	return nil
}

func (slowBackend) NonBlocking() bool                   { return true } // keeps the broker from sharing a request
func (slowBackend) ExpiresAt() (never time.Time)        { return never }
func (slowBackend) Renew(context.Context, string) error { return nil }
func (slowBackend) ClearCache()                         {}
func (slowBackend) Close()                              {}

func TestSlowAttachesDelayNoOtherLink(t *testing.T) {
	withBackend(t, slowBackend{}, func(n *testNode) {
		n.publish("/queues/a", 10)
		n.publish("/queues/b", 10)
		c := n.connect(1 << 20)
		frames := [][]byte{beginFrame(0, 100)}
		for handle, queue := range []string{"missing", "a", "a", "b"} {
			frames = append(frames, receiverFrame(uint32(handle), wire.Terminus{Address: "/queues/" + queue}, 0))
		}
		for handle := range uint32(4) {
			frames = append(frames, creditFrame(100, handle, 1))
		}
		// The client answers the refusal of link 0, changes the credit of link 1 and gives up on link 2.
		got := c.exchange(append(frames, detachFrame(0), creditFrame(100, 1, 2), detachFrame(2))...)
		handlesAfter := func(d time.Duration) (handles []uint32) {
			<-time.After(d)
			for _, transfer := range n.transfers(append(got, c.exchange()...)) {
				handles = append(handles, transfer.Handle)
			}
			got = nil
			return handles
		}
		if handles := handlesAfter(time.Second); !slices.Equal(handles, []uint32{3}) {
			n.t.Errorf("during the slow attaches, the links %v got a message, want link 3", handles)
		}
		if handles := handlesAfter(time.Minute); !slices.Equal(handles, []uint32{1, 1}) {
			n.t.Errorf("after the slow attaches, the links %v got a message, want link 1 twice", handles)
		}
		if info := n.declare(&broker.QueueDeclare{Queue: "a", Passive: true}); info.Consumers != 1 {
			n.t.Errorf("the queue has %d consumers, want 1", info.Consumers)
		}
	})
}

// A client that reconnects after close must find the names of its exclusive queues free.
func TestCloseDuringSlowAttachDeletesExclusiveQueues(t *testing.T) {
	withBackend(t, slowBackend{}, func(n *testNode) {
		c := n.connect(1 << 20)
		got := c.exchange(beginFrame(0, 100),
			receiverFrame(0, wire.Terminus{Dynamic: true, Capabilities: []string{temporaryCapability}}, 0))
		var attach wire.Attach
		n.must(attach.Parse(got[1].Body))
		source, invalid := wire.ParseSource(attach.Source)
		if invalid != nil {
			n.t.Fatal(invalid)
		}
		c.exchange(receiverFrame(1, wire.Terminus{Address: "/queues/a"}, 0), wire.AppendClose(nil, nil))
		<-time.After(2 * slowAttach)
		if got := c.exchange(); len(got) == 0 || wire.Code(got[len(got)-1].Body) != wire.CodeClose {
			n.t.Fatalf("got %v, want the reply to close", got)
		}
		_, err := waitFor(func(reply func(broker.QueueInfo, error)) {
			n.session.DeclareQueue(&broker.QueueDeclare{Queue: strings.TrimPrefix(source.Address, "/queues/"),
				Passive: true}, reply)
		})
		if e, ok := errors.AsType[*message.Error](err); !ok || e.Code != message.NotFound {
			n.t.Errorf("declaring the exclusive queue: got %v, want 404", err)
		}
		<-time.After(time.Minute) // the attach ends
	})
}

func TestDeferredFramesCountInBudget(t *testing.T) {
	withBackend(t, slowBackend{}, func(n *testNode) {
		n.broker.Budgets.SetWatermark(8 * frameOverhead)
		n.connect(1<<20).exchange(beginFrame(0, 100), receiverFrame(0, wire.Terminus{Address: "/queues/a"}, 0),
			creditFrame(100, 0, 1))
		if !n.broker.Budgets.BlockedPublishes.Exhausted() {
			n.t.Error("a frame that waits for an attach does not count in the budget")
		}
		<-time.After(time.Minute) // the attach ends
	})
}
