package streams

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
)

const timeFormat = "15:04:05.000"

// Conn is a stream protocol connection.
type Conn = streamtest.Conn

// Chunk is one delivery to a Conn.
type Chunk = streamtest.Chunk

// Dial calls [streamtest.Dial].
func Dial(ctx context.Context, address string) (*Conn, error) { return streamtest.Dial(ctx, address) }

// Options describe a stream and the load on it.
type Options struct {
	Stream       string
	SegmentBytes int
	MaxBytes     int // the retention limit; 0 keeps everything
	Replicas     int // 0 is the broker's default
	BodyBytes    int
	Rate         int  // the most messages per second, of all publishers together
	Sendfile     bool // the readers accept batches that the node has not verified
}

// Declare declares the stream.
func (o Options) Declare(ch *amqp.Channel) error {
	arguments := amqp.Table{"x-queue-type": "stream", "x-stream-max-segment-size-bytes": o.SegmentBytes}
	if o.MaxBytes > 0 {
		arguments["x-max-length-bytes"] = o.MaxBytes
	}
	if o.Replicas > 0 {
		arguments["x-initial-cluster-size"] = o.Replicas
	}
	_, err := ch.QueueDeclare(o.Stream, true, false, false, false, arguments)
	return err
}

// retained returns how many of the newest messages retention must keep.
func (o Options) retained() int {
	const maxOverhead = 128 // of a stored message
	if o.MaxBytes == 0 {
		return math.MaxInt32
	}
	return (o.MaxBytes - 2*o.SegmentBytes) / (o.BodyBytes + maxOverhead)
}

// Node holds the addresses of one node.
type Node struct {
	Name    string
	URL     string // of AMQP 0-9-1
	Address string // of the stream protocol; "" if the node does not serve it
}

// Load runs these clients on a stream that was empty when the Load was created:
//
//   - on each node, a publisher and a reader for each protocol
//   - a named publisher, which sends unconfirmed messages again through another node
//   - a client that stores offsets
//
// Clients reconnect after any error. The test fails when one of these rules is broken:
//
//   - Every confirmed message is read, intact.
//   - An offset names the same message for all readers, at all times.
//   - A subscription gets consecutive offsets. It skips only what retention was allowed to remove.
//   - No message is stored twice, and each publisher's messages are stored in order. Only those of an
//     AMQP publisher may have gaps.
//   - The sequence of the named publisher and a stored offset never go back.
//
// Only the test's goroutine may call the methods.
type Load struct {
	Options
	t       testing.TB
	nodes   []Node
	cancel  context.CancelFunc
	clients sync.WaitGroup

	mu sync.Mutex // guards the following, and the fields of the tasks and publishers
	ledger
	tasks    []*task
	named    *publisher
	tracking tracking
	paused   bool
	limit    int // publishers wait once maxEnd has reached it
	verified int // the end of the stream at the last Verify
	passes   int // counts the calls of Verify
	failed   bool
}

// task is the state of a client that outlives its connections.
type task struct {
	description string
	node        int    // the index of its node, or anyNode
	isReader    bool   // its progress is an offset
	progress    uint64 // the next offset of a reader; counts the successes of another client
	sessions    int    // counts the subscriptions of a reader
	lastErr     error
}

const anyNode = -1

// NewLoad returns a Load without clients. The caller declares the stream.
func NewLoad(t testing.TB, o Options) *Load {
	l := &Load{Options: o, t: t, cancel: func() {}, limit: math.MaxInt}
	l.tracking.inDoubt = map[uint64]bool{}
	l.named = l.addPublisher("the named publisher", false)
	return l
}

// Start starts the clients, which run until Stop or the end of the test. Either all nodes serve the
// stream protocol, or none does.
func (l *Load) Start(nodes ...Node) {
	ctx, cancel := context.WithCancel(context.Background())
	l.nodes, l.cancel, l.tasks = nodes, cancel, nil
	l.t.Cleanup(l.Stop)
	from := uint64(len(l.offsets))
	start := func(k task, session func(context.Context, *task, Node) error) {
		l.tasks = append(l.tasks, &k)
		l.clients.Go(func() { l.run(ctx, &k, nodes, session) })
	}
	for i, n := range nodes {
		start(task{description: "the AMQP publisher on " + n.Name, node: i}, l.publishAMQP)
		start(task{description: "the AMQP reader on " + n.Name, node: i, isReader: true, progress: from}, l.readAMQP)
		if n.Address != "" {
			start(task{description: "the stream publisher on " + n.Name, node: i}, l.publishUnnamed)
			start(task{description: "the stream reader on " + n.Name, node: i, isReader: true, progress: from}, l.readForever)
		}
	}
	if nodes[0].Address != "" {
		start(task{description: "the named publisher", node: anyNode}, l.publishNamed)
		start(task{description: "the client that stores offsets", node: anyNode}, l.storeOffsets)
	}
}

// Stop disconnects the clients and waits for them.
func (l *Load) Stop() {
	l.cancel()
	l.clients.Wait()
}

// run repeats a client's session until ctx ends.
func (l *Load) run(ctx context.Context, k *task, nodes []Node, session func(context.Context, *task, Node) error) {
	for again := true; again; again = sleep(ctx, 100*time.Millisecond) {
		node := k.node
		if node == anyNode {
			node = rand.IntN(len(nodes))
		}
		connected, disconnect := context.WithCancel(ctx)
		err := session(connected, k, nodes[node])
		disconnect()
		l.mu.Lock()
		k.lastErr = fmt.Errorf("%s at %s: %w", nodes[node].Name, time.Now().Format(timeFormat), err)
		if errors.Is(err, streamtest.ErrMalformed) || errors.As(err, new(violation)) {
			l.fail(fmt.Errorf("%s: %w", k.description, k.lastErr))
		}
		l.mu.Unlock()
	}
}

// violation is an error that no fault excuses.
type violation struct{ error }

func violationf(format string, arguments ...any) error {
	return violation{fmt.Errorf(format, arguments...)}
}

// fail reports the first violation, of which the later ones are mostly consequences. l.mu must be held.
func (l *Load) fail(err error) {
	if !l.failed {
		l.failed = true
		l.t.Errorf("stream %s: %v", l.Stream, err)
	}
}

// sleep waits, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// await polls check with l.mu held until it succeeds. It ends the test after a violation or a timeout.
func (l *Load) await(check func() error) {
	l.t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		l.mu.Lock()
		err, failed := check(), l.failed
		l.mu.Unlock()
		switch {
		case failed:
			l.t.FailNow()
		case err == nil:
			return
		case time.Since(began) > client.Timeout:
			l.t.Fatalf("%s timed out waiting for stream %s: %v", time.Now().Format(timeFormat), l.Stream, err)
		}
	}
}

// AwaitProgress waits until each client on the nodes with other indexes than the given ones has got a
// new confirm or message. Without exceptions, it also waits for the clients that move between nodes.
func (l *Load) AwaitProgress(except ...int) {
	l.t.Helper()
	before := map[*task]uint64{}
	l.await(func() (err error) {
		for _, k := range l.tasks {
			if _, known := before[k]; !known {
				before[k] = k.progress
			}
			if k.progress == before[k] && !slices.Contains(except, k.node) && (k.node != anyNode || len(except) == 0) {
				err = errors.Join(err, fmt.Errorf("%s makes no progress; its last error: %v", k.description, k.lastErr))
			}
		}
		return err
	})
}

// End returns the offset after the newest message that was read.
func (l *Load) End() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.offsets)
}

// AwaitMessages waits until count further messages were read.
func (l *Load) AwaitMessages(count int) {
	l.t.Helper()
	for want := l.End() + count; l.End() < want; {
		before := l.End()
		l.await(func() error {
			if len(l.offsets) == before {
				return fmt.Errorf("the stream stays at offset %d", before)
			}
			return nil
		})
	}
}

// Resubscriptions returns how often the readers on a node had to subscribe again.
func (l *Load) Resubscriptions(node int) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.tasks {
		if k.node == node && k.sessions > 1 {
			count += k.sessions - 1
		}
	}
	return count
}

// Verify pauses the publishers, and waits until the readers on the nodes with other indexes than the
// given ones have got every confirmed message. It then reads the stream again: through one of these nodes
// from the start, and through the others from where the last call ended.
func (l *Load) Verify(except ...int) {
	l.t.Helper()
	l.setPaused(true)
	defer l.setPaused(false)
	end := l.awaitReaders(except)
	l.mu.Lock()
	from := l.verified
	l.verified, l.maxEnd = end, end+len(l.tasks)*l.batch() // one batch of each publisher may be in flight
	l.passes++
	l.mu.Unlock()
	var nodes []Node
	for i, n := range l.nodes {
		if !slices.Contains(except, i) {
			nodes = append(nodes, n)
		}
	}
	for i, n := range nodes {
		if i == l.passes%len(nodes) {
			l.Read(n, 0, end)
		} else {
			l.Read(n, from, end)
		}
	}
}

// awaitReaders waits until every confirmed message was read through each node, and returns the end of the
// stream. A reader may be slow: the test fails only if no reader advances for a minute.
func (l *Load) awaitReaders(except []int) (end int) {
	l.t.Helper()
	for done, before := false, uint64(0); !done; {
		l.await(func() (err error) {
			if end = len(l.offsets); l.unread > 0 {
				err = fmt.Errorf("%d confirmed messages are lost or stuck, such as %s", l.unread, l.firstUnread())
			}
			var positions uint64
			for _, k := range l.tasks {
				if !k.isReader || slices.Contains(except, k.node) {
					continue
				}
				if positions += k.progress; k.progress < uint64(end) {
					err = errors.Join(err, fmt.Errorf("%s is stuck at offset %d of %d; its last error: %v",
						k.description, k.progress, end, k.lastErr))
				}
			}
			if done = err == nil; positions > before {
				before = positions
				return nil
			}
			return err
		})
		if !done {
			time.Sleep(20 * time.Millisecond)
		}
	}
	return end
}

func (l *Load) setPaused(paused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.paused = paused
}

// Read reads and checks the retained messages between two offsets through a node, in one subscription.
// It uses the stream protocol if the node has an Address.
func (l *Load) Read(n Node, from, end int) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), client.Timeout)
	defer cancel()
	k, read := &task{progress: uint64(from)}, l.readChunks
	if n.Address == "" {
		read = l.readDeliveries
	}
	if err := read(ctx, k, n, uint64(end)); err != nil {
		l.t.Fatalf("%s stream %s: reading from offset %d to %d through %s failed at offset %d: %v",
			time.Now().Format(timeFormat), l.Stream, from, end, n.Name, k.progress, errors.Join(err, ctx.Err()))
	}
}

// Checkpoint is a state of the stream that every later backup contains.
type Checkpoint struct {
	end    int
	offset uint64
}

// Checkpoint calls Verify and returns the verified state. Until Rewind, publishers stop before retention
// could remove the end of that state.
func (l *Load) Checkpoint() Checkpoint {
	l.t.Helper()
	l.Verify()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit = l.verified + l.retained()/2
	return Checkpoint{l.verified, l.tracking.stored}
}

// Rewind accepts the loss of everything that is newer than c. The clients must be stopped.
func (l *Load) Rewind(c Checkpoint) {
	l.truncate(c.end)
	l.numbering.Forget(int64(c.end))
	l.rewound = true
	l.verified, l.limit, l.tracking.stored = c.end, math.MaxInt, c.offset
}

// Summary counts the messages and the publishers' connections.
func (l *Load) Summary() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	sent := 0
	for _, p := range l.publishers {
		sent += len(p.flags)
	}
	return fmt.Sprintf("%-16s %8d published %8d stored, %d of them by the named publisher; %d publisher connections",
		l.Stream, sent, len(l.offsets), l.named.lastRead, len(l.publishers)-1)
}
