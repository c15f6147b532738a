package remote

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// scriptedLink is a consumer with link credit whose leader is played by the test.
type scriptedLink struct {
	t      *testing.T
	client *LeaderClient
	c      *queue.Consumer
	full   bool
	events []string // delivery IDs and replies
}

func newScriptedLink(t *testing.T) *scriptedLink {
	client, q := newTestLeaderClient()
	l := &scriptedLink{t: t, client: client}
	client.Connect(discardSender{})
	q.AttachAsync(queue.ConsumerOptions{Credit: true, Sink: l}, func(c *queue.Consumer, _ error) { l.c = c })
	l.receive(msgAttachResult, appendAttachResult(nil, 1, nil))
	l.c.Start()
	return l
}

func (l *scriptedLink) Deliver(ds []queue.Delivery) int {
	if l.full {
		return 0
	}
	for i := range ds {
		l.events = append(l.events, fmt.Sprint(ds[i].ID))
	}
	return len(ds)
}

func (l *scriptedLink) Cancelled()  {}
func (l *scriptedLink) Admit() bool { return true }

func (l *scriptedLink) grant(name string, limit uint64, drain bool) {
	l.c.Grant(limit, drain, func(last uint64, available int) {
		l.events = append(l.events, fmt.Sprintf("%s:%d/%d", name, last, available))
	})
}

func (l *scriptedLink) receive(kind byte, body []byte) {
	l.t.Helper()
	if err := l.client.Handle(1, kind, body); err != nil {
		l.t.Fatal(err)
	}
}

// receiveDeliveries uses each delivery ID as the sequence number too.
func (l *scriptedLink) receiveDeliveries(ids ...byte) {
	for _, id := range ids {
		l.receive(msgDeliver, append(appendDelivery([]byte{1}, &queue.Delivery{ID: uint64(id)}), id))
	}
}

func (l *scriptedLink) receiveReply(number byte, drain bool) {
	l.receive(msgGrantReply, message.AppendBits([]byte{1, number, 0}, drain))
}

func (l *scriptedLink) expect(want string) {
	l.t.Helper()
	if got := fmt.Sprint(l.events); got != want {
		l.t.Fatalf("got %s, want %s", got, want)
	}
	l.events = nil
}

func TestRepliesOvertakeDeliveriesBeyondTheLimit(t *testing.T) {
	l := newScriptedLink(t)
	l.c.Grant(3, false, nil)
	l.grant("echo", 1, false)
	l.receiveDeliveries(1, 2, 3)
	l.receiveReply(2, false)
	l.expect("[1 echo:1/2]")
	l.grant("drained", 2, true)
	l.receiveReply(3, true)
	l.expect("[2 drained:2/1]")
}

func TestDrainWaitsForTheSinkAndTheNextLeader(t *testing.T) {
	l := newScriptedLink(t)
	l.full = true
	l.grant("echo", 9, false)
	l.grant("drained", 9, true)
	l.receiveDeliveries(1, 2, 3)
	l.receiveReply(1, false)
	l.receiveReply(2, true)
	l.expect("[echo:0/3]")

	l.client.Connect(discardSender{})
	l.full = false
	l.c.Resume()
	l.receive(msgReattachResult, appendReattachResult(nil, 1, nil, []uint64{1}))
	l.expect("[1 2]") // renumbered
	l.receiveDeliveries(3)
	l.receiveReply(2, true)
	l.expect("[3 drained:3/0]")
}

func TestPendingRepliesAreBoundedWithoutLeader(t *testing.T) {
	l := newScriptedLink(t)
	l.client.Disconnect()
	for i := range queue.MaxPendingReplies + 2 {
		l.grant(fmt.Sprint(i), 1, false)
	}
	l.expect("[0:0/0 1:0/0]")
}
