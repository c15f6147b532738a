package streamproto_test

import (
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memorylog"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// slowDisk is a message store whose syncs and free space the test controls.
type slowDisk struct {
	*memorylog.LeaderLog
	backlogged, full, tiny atomic.Bool
	waits                  atomic.Int64 // calls of Wait

	mu      sync.Mutex // guards the following fields
	frozen  bool
	waiting []interface{ OnDurable(uint64) }
}

func startSlowNode(t *testing.T) (*node, *slowDisk) {
	d := &slowDisk{LeaderLog: memorylog.New().Lead()}
	return startNodeWith(t, broker.Options{Log: d}, streamproto.Options{}), d
}

func (d *slowDisk) Durable() uint64           { return 0 }
func (d *slowDisk) TrySyncInline(uint64) bool { return false }
func (d *slowDisk) Backlogged() bool          { return d.backlogged.Load() }
func (d *slowDisk) Admit(int) bool            { return true }
func (d *slowDisk) ThrottleMove(int) bool     { return false }
func (d *slowDisk) Reserve(int) bool          { return !d.full.Load() }
func (d *slowDisk) Release(int)               {}
func (d *slowDisk) CanFit(int) bool           { return !d.tiny.Load() }

func (d *slowDisk) Wait(_ int, stop <-chan struct{}) error {
	d.waits.Add(1)
	<-stop
	return nil
}

func (d *slowDisk) Notify(_ uint64, w interface{ OnDurable(uint64) }) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.frozen {
		d.waiting = append(d.waiting, w)
	}
	return !d.frozen
}

// freeze stops or resumes syncing.
func (d *slowDisk) freeze(frozen bool) {
	d.mu.Lock()
	waiting := d.waiting
	d.frozen, d.waiting = frozen, nil
	d.mu.Unlock()
	for _, w := range waiting {
		w.OnDurable(1 << 63)
	}
}

func TestUnconfirmedBytesAreLimited(t *testing.T) {
	t.Parallel()
	t.Run("per connection", func(t *testing.T) { testUnconfirmedBytes(t, 0, 80) })
	t.Run("in total", func(t *testing.T) { testUnconfirmedBytes(t, 32<<20, 20) })
}

func testUnconfirmedBytes(t *testing.T, watermark int64, limit uint64) {
	t.Parallel()
	n, disk := startSlowNode(t)
	n.broker.Budgets.SetWatermark(watermark)
	var frames []byte
	var ids []uint64
	for id := range uint64(200) {
		frames, ids = append(frames, publishFrame(0, id, strings.Repeat("x", 100<<10)).End()...), append(ids, id)
	}
	c := dial(t, n.addr)
	c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
	c.open("/", 1).is(wire.OK)
	c.declare(0, "", "s").is(wire.OK)
	disk.freeze(true)
	written := make(chan error, 1)
	go func() {
		_, err := c.nc.Write(frames)
		written <- err
	}()
	published := func() uint64 { return n.view(c).Stream.Publishers[0].Published }
	testkit.Eventually(t, "the limit is reached", func() bool { return published() >= limit })
	c.next(wire.Heartbeat) // gives the server time to read more than it should
	if got := published(); got > limit+5 || len(c.backlog) > 0 {
		t.Errorf("the server has read %d messages of 100 KiB and sent %v, but has synced none", got, c.backlog)
	}
	disk.freeze(false)
	c.expectConfirms(0, ids...)
	testkit.Check(t, <-written)
	n.broker.Budgets.SetWatermark(1)
	testkit.Eventually(t, "the count is 0", func() bool { return !n.broker.Budgets.Unconfirmed.Exhausted() })
}

func TestPublishersWaitForDisk(t *testing.T) {
	t.Parallel()
	n, disk := startSlowNode(t)
	c := n.connect()
	c.declare(0, "", "s").is(wire.OK)
	published := func() uint64 { return n.view(c).Stream.Publishers[0].Published }
	disk.backlogged.Store(true)
	c.publish(0, 1, "a")
	c.send(publishFrame(0, 2, "b"))
	testkit.Eventually(t, "the reader keeps waiting", func() bool { return disk.waits.Load() > 2 })
	testkit.Equal(t, "messages read during the backlog", published(), 1)
	disk.backlogged.Store(false)
	c.expectConfirms(0, 2)

	large := strings.Repeat("x", 1<<20)
	disk.full.Store(true)
	c.send(publishFrame(0, 3, large))
	testkit.Eventually(t, "the publisher is blocked", func() bool { return n.view(c).State == "blocked" })
	testkit.Equal(t, "messages read while the disk is full", published(), 2)
	disk.full.Store(false)
	c.expectConfirms(0, 3)
	disk.tiny.Store(true)
	c.send(publishFrame(0, 4, large))
	c.expectPublishError(wire.PreconditionFailed, 4)
}

// TestNoAllocationPerMessage publishes frames of one message, which the server must merge, and reads
// them back. The count includes the broker's and the client's allocations.
func TestNoAllocationPerMessage(t *testing.T) {
	const messages = 50_000
	c := startNode(t).connect()
	c.declare(0, "", "s").is(wire.OK)
	frames := slices.Repeat(publishFrame(0, 0, strings.Repeat("x", 128)).End(), messages)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c.write(frames)
	c.expectConfirms(0, make([]uint64, messages)...)
	c.subscribe(0, "s", first, 60_000).is(wire.OK)
	for received := 0; received < messages; {
		f := c.next(wire.Deliver)
		f.Uint8()
		received += int(f.Chunk().Records)
	}
	runtime.ReadMemStats(&after)
	if n := after.Mallocs - before.Mallocs; n > messages/4 {
		t.Errorf("%d allocations for %d messages", n, messages)
	}
}

// A socket that is closed with unread input resets the connection, which can discard its last confirms.
func TestForcedCloseOfPublisherDoesNotReset(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	c := n.connect()
	c.declare(0, "", "s").is(wire.OK)
	n.broker.Alarms.Set(broker.DiskAlarm, true)
	c.send(publishFrame(0, 1, "blocked"))
	testkit.Eventually(t, "the publisher is blocked", func() bool { return n.view(c).State == "blocked" })
	c.send(publishFrame(0, 2, "unread"))
	n.registry.CloseConnections("test")
	_, err := io.Copy(io.Discard, c.nc)
	testkit.Check(t, err)
}
