package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// Queues expire as soon as they are restored, while other queues are still being restored.
func TestQueuesExpireWhileOthersAreRestored(t *testing.T) {
	clock := testkit.NewManualClock(clockStart)
	n := newNode(t, func(o *Options) { o.Clock = clock })
	c := n.client("guest", "/")
	for i := range 500 {
		n.must(c.declare(QueueDeclare{
			Queue: fmt.Sprint(i), Durable: true, Arguments: message.Table{{Name: "x-expires", Value: int32(1)}},
		}))
	}
	n.restart()
	clock.Advance(time.Second)
	n.FinishRestore(true)
	n.Settle()
	if queues, _ := n.Views.Count(func(string) bool { return true }); queues != 0 {
		t.Fatalf("%d queues have not expired", queues)
	}
}

// The ID in a record of an unknown queue is never reused. Otherwise a new queue would inherit these
// records at the next startup.
func TestUnknownGroupsKeepTheirIDs(t *testing.T) {
	n := newNode(t)
	free := uint64(1 << 20)
	calls := []func(id uint64) bool{
		func(id uint64) bool { return n.Recovery.ReplayRecord(1, 10, 0, id, 1, nil) },
		func(id uint64) bool { n.Recovery.ReplaySettle(id, 1, 2); return false },
		func(id uint64) bool { n.Recovery.Control(1, id, 1, 2); return false },
	}
	for i, call := range calls {
		id := free << i
		if call(id) {
			t.Fatalf("call %d: accepted a record of an unknown queue", i)
		}
		c := n.client("guest", "/")
		n.must(c.declare(QueueDeclare{Queue: fmt.Sprint(i), Durable: true}))
		q, err := c.Queue(fmt.Sprint(i), Read)
		n.must(err)
		if q.ID() <= id {
			t.Fatalf("call %d: a new queue has id %d, and %d was in use", i, q.ID(), id)
		}
	}
}

// Each script is the log of one durable queue, in order. "s3" stores message 3, "d2-4" settles
// messages 2 to 4, "c5" removes all messages up to 5, and a word with "x" is a record of another
// queue.
func TestRestoredMessages(t *testing.T) {
	for _, k := range []struct {
		script string
		want   string // sequence numbers of the live messages
	}{
		{"", ""},
		{"s1 s2 s3", "1 2 3"},
		{"s1 s2 s3 d2-2", "1 3"},
		{"s1 s2 s3 d1-2 d2-3", ""},         // settled twice
		{"s1 s2 s3 d1-1 d1-1 d1-1", "2 3"}, // settled three times
		{"s1 s2 d1-9 s10", "10"},           // settles more than was stored
		{"d1-5 s6 s7", "6 7"},              // the settled messages were in deleted segments
		{"s5 s9 s5 d9-9", "5"},             // copied forward
		{"s5 d5-5 s6 s5", "5 6"},           // never written, but the later record would win
		{"s1 s2 s3 c2", "3"},
		{"s1 s2 s3 c2 c2 d1-3", ""},
		{"s1 x2 s2 x1", "1 2"},
		// No memory is used for the lower numbers. From 2^62 on, the number would be a key.
		{"s4611686018427387902", "4611686018427387902"},
	} {
		t.Run(k.script, func(t *testing.T) {
			n := newNode(t)
			c := n.client("guest", "/")
			n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
			n.restart()
			q, err := n.client("guest", "/").Queue("q", Read)
			n.must(err)
			seqAt := map[uint64]uint64{} // sequence number by log position
			for i, word := range strings.Fields(k.script) {
				var a, b uint64
				pos := uint64(1000 + i)
				switch word[0] {
				case 's':
					fmt.Sscanf(word, "s%d", &a)
					if !n.Recovery.ReplayRecord(pos, 10, 0, q.ID(), a, nil) {
						t.Fatalf("%s: the record was not accepted", word)
					}
					seqAt[pos] = a
				case 'd':
					fmt.Sscanf(word, "d%d-%d", &a, &b)
					n.Recovery.ReplaySettle(q.ID(), a, b)
				case 'c':
					fmt.Sscanf(word, "c%d", &a)
					n.Recovery.Control(queue.ControlCut, q.ID(), a, 0)
				default:
					n.Recovery.ReplaySettle(q.ID()+1000, 1, 100)
					n.Recovery.Control(queue.ControlTombstone, q.ID()+1000, 0, 0)
				}
			}
			n.FinishRestore(true)
			var live []uint64
			n.Recovery.VisitLive(func(pos uint64, _ uint32) { live = append(live, seqAt[pos]) })
			slices.Sort(live)
			if got := strings.Trim(fmt.Sprint(live), "[]"); got != k.want {
				t.Fatalf("live are %q, want %q", got, k.want)
			}
			if ready, _, _ := q.Counts(); ready != len(live) {
				t.Fatalf("%d ready, %d live", ready, len(live))
			}
		})
	}
}

func TestUnreplayedTransactionsHoldBackReaders(t *testing.T) {
	const offsetKind, abortKind = 2, 12 // of state records
	for kind, want := range map[byte]uint64{offsetKind: 5, abortKind: 0} {
		n := newNode(t)
		n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "s", Durable: true,
			Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}}))
		q := n.vhosts["/"].queues["s"]
		n.Recovery.NoteDataLoss()
		n.Recovery.noteOrphan(q.def.ID, maxSequence+1, []byte{8, kind, 5, 0, 0, 0, 0, 0, 0, 0, 1, 'p'})
		n.Recovery.skipOrphans(q.Queue)
		if got := q.StreamStore().Decided(5); got != want {
			t.Errorf("after a record of kind %d, readers may go up to offset %d, want %d", kind, got, want)
		}
	}
}
