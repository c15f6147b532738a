package remote

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// windowLeader is the leader's side of one consumer's window, and the consumer's Sink.
type windowLeader struct {
	t       *testing.T
	client  *LeaderClient
	c       *queue.Consumer
	window  int64 // bytes that the leader may still send
	updates int
	lastID  uint64
	stalled bool // the consumer accepts nothing
}

func newWindowLeader(t *testing.T, node *NodeState) *windowLeader {
	w := &windowLeader{t: t, client: NewLeaderClient(7, "/", "q", node), window: windowSize}
	w.client.Connect(w)
	q := queue.NewProxy(queue.Options{ID: 7, VHost: "/", Name: "q", Clock: testkit.SystemClock{}}, w.client.Remote())
	q.AttachAsync(queue.ConsumerOptions{Sink: w}, func(c *queue.Consumer, _ error) { w.c = c })
	w.handle(msgAttachResult, appendAttachResult(nil, 1, nil))
	w.c.Start()
	return w
}

func (w *windowLeader) handle(kind byte, body []byte) {
	if err := w.client.Handle(1, kind, body); err != nil {
		w.t.Fatal(err)
	}
}

// Send implements Sender.
func (w *windowLeader) Send(kind byte, encode func([]byte) []byte) error {
	switch p := newParser(encode(nil)); kind {
	case msgWindowUpdate:
		_, credit := p.Uvarint(), p.Uvarint()
		w.window, w.updates = w.window+int64(credit), w.updates+1
	case msgReattach:
		_, _, _, buffered := p.attachRequest(), p.Uvarint(), p.Uvarint(), p.Uvarint()
		w.window = windowSize - int64(buffered)
	}
	return nil
}

func (w *windowLeader) Deliver(ds []queue.Delivery) int {
	if w.stalled {
		return 0
	}
	return len(ds)
}

func (*windowLeader) Cancelled()  {}
func (*windowLeader) Admit() bool { return true }

// rounds sends as much as the window allows at the start of each of n rounds, and returns the bytes
// of the last round.
func (w *windowLeader) rounds(n int, interval time.Duration) (sent int64) {
	body := make([]byte, 16<<10)
	for range n {
		time.Sleep(interval)
		synctest.Wait()
		allowed := w.window
		for sent = 0; sent < allowed; {
			w.lastID++
			d := &queue.Delivery{ID: w.lastID, Content: queue.Content{Body: body}}
			sent, w.window = sent+windowCost(d), w.window-windowCost(d)
			w.handle(msgDeliver, binary.AppendUvarint(appendDelivery([]byte{1}, d), w.lastID))
		}
	}
	return sent
}

// expectInitialWindow checks that the leader may send no more than to a new consumer, and enough to
// get another update.
func (w *windowLeader) expectInitialWindow(when string) {
	w.t.Helper()
	synctest.Wait()
	if used := w.client.node.windows.used.Load(); w.window > windowSize || w.window <= windowSize-minWindowUpdate ||
		used != 0 {
		w.t.Errorf("%s, the window is %d bytes, and %d bytes of the budget are in use", when, w.window, used)
	}
}

func TestWindowFollowsTheConsumersSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWindowLeader(t, new(NodeState))
		w.rounds(20, time.Second)
		w.expectInitialWindow("with a slow consumer")
		if w.updates*3 > int(w.lastID) {
			t.Errorf("%d deliveries caused %d window updates", w.lastID, w.updates)
		}
		sent := w.rounds(10, 30*time.Millisecond)
		if sent < maxWindowSize-minWindowUpdate || sent > maxWindowSize+1<<15 {
			t.Errorf("a fast consumer gets %d bytes per round, want %d", sent, maxWindowSize)
		}
		time.Sleep(3 * shrinkPeriod)
		w.expectInitialWindow("after the consumer became idle")
	})
}

// The next leader must deduct what is buffered, or each failover would enlarge the window.
func TestWindowOfAStalledConsumerAcrossFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWindowLeader(t, new(NodeState))
		w.rounds(10, 30*time.Millisecond)
		w.stalled = true
		w.rounds(1, 0)
		w.client.Connect(w)
		w.handle(msgReattachResult, appendReattachResult(nil, 1, nil, nil))
		if w.window > 0 {
			t.Errorf("the next leader may send %d bytes to a consumer that has not read the earlier ones", w.window)
		}
		w.stalled = false
		w.c.Resume()
		time.Sleep(3 * shrinkPeriod)
		w.expectInitialWindow("after the consumer read its buffer")
	})
}

func TestWindowsShareABudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := new(NodeState)
		node.windows.used.Store(maxWindowGrowth - windowSize)
		first, second := newWindowLeader(t, node), newWindowLeader(t, node)
		first.rounds(10, 30*time.Millisecond)
		second.rounds(10, 30*time.Millisecond)
		if first.window <= windowSize || first.window > 2*windowSize || second.window > windowSize {
			t.Errorf("a budget for one doubling gave windows of %d and %d bytes", first.window, second.window)
		}
		first.c.Release()
		if second.rounds(10, 30*time.Millisecond); second.window <= windowSize {
			t.Error("the budget of a released consumer is not available to others")
		}
		second.client.QueueDeleted()
		if used := node.windows.used.Load(); used != maxWindowGrowth-windowSize {
			t.Errorf("%d bytes of the budget were not released", used-maxWindowGrowth+windowSize)
		}
	})
}
