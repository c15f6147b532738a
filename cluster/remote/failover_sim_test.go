package remote

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// world simulates a queue that fails over repeatedly while clients on three nodes use it. One
// goroutine runs all steps, in an order that the seed determines. The leaders share a log, whose
// uncommitted suffix may be lost in a crash.
type world struct {
	*sharedLog
	t         *testing.T
	rng       *rand.Rand
	args      queue.Arguments
	leader    *leadership // nil while the queue has no leader
	nodes     []*clientNode
	now       time.Time
	messages  map[uint64]*simMessage
	next      uint64
	elections int
	active    *simConsumer // with a single active consumer, the one that got the last message

	linkCredit   bool // the consumers have link credit; see failover_credit_test.go
	soleConsumer bool // only one consumer ever attaches, and there is no basic.get
}

// simMessage is a message as the clients have observed it.
type simMessage struct {
	confirmed    bool
	nacked       bool // the publish was nacked
	holder       *simConsumer
	id           uint64 // of the delivery to holder
	acked        bool
	ackCommitted bool // the leader has acknowledged the ack
	mayRedeliver bool // the session of the holder's node ended, so a redelivery is allowed
	deliveries   int
}

// clientNode is a node with clients of the queue.
type clientNode struct {
	w          *world
	number     int
	client     *LeaderClient
	q          *queue.Queue
	server     *Server
	toLeader   [][]byte // frames in flight to the leader
	fromLeader []*frame // frames in flight from the leader
	consumers  []*simConsumer
	getter     *queue.Consumer
	getSink    *simConsumer // tracks the deliveries to getter
	pendingOps int          // operations without a result yet
}

// frame is a frame from the leader to a LeaderClient.
type frame struct {
	body        []byte
	commitIndex int // index that must be committed first; -1 means the next append
}

// Send implements Sender for the LeaderClient.
func (n *clientNode) Send(kind byte, encode func([]byte) []byte) error {
	n.toLeader = append(n.toLeader, encode([]byte{kind}))
	return nil
}

// leaderSender is the Sender of the leader's Server for one node.
type leaderSender struct {
	leader *leadership
	n      *clientNode
}

func (v leaderSender) Send(kind byte, encode func([]byte) []byte) error {
	f := &frame{body: encode([]byte{kind})}
	if v.leader != v.n.w.leader {
		return nil
	}
	if v.n.fromLeader = append(v.n.fromLeader, f); NeedsCommit(kind) {
		f.commitIndex = -1
		v.leader.heldFrames = append(v.leader.heldFrames, f)
	}
	return nil
}

func newWorld(t *testing.T, seed uint64, args message.Table) *world {
	a, err := queue.ParseArguments("/", "q", args)
	if err != nil {
		t.Fatal(err)
	}
	w := &world{sharedLog: newSharedLog(), t: t, rng: rand.New(rand.NewPCG(seed, 3)), args: a,
		now: time.Unix(1e9, 0), messages: map[uint64]*simMessage{}}
	for i := range 3 {
		n := &clientNode{w: w, number: i, client: NewLeaderClient(7, "/", "q", new(NodeState))}
		n.q = queue.NewProxy(queue.Options{ID: 7, VHost: "/", Name: "q", Arguments: a, Clock: testkit.SystemClock{}},
			n.client.Remote())
		w.nodes = append(w.nodes, n)
		n.newGetter()
	}
	return w
}

// step performs one random action.
func (w *world) step() {
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	switch w.rng.IntN(40) {
	case 0:
		if w.leader != nil && w.rng.IntN(2) == 0 {
			w.crash()
		}
	case 1, 2:
		if w.leader == nil {
			w.electLeader()
		}
	case 3:
		if w.rng.IntN(4) == 0 {
			n.endSession()
		}
	case 4, 5:
		n.attach()
	case 6:
		n.removeConsumer()
	case 7, 8, 9, 10:
		n.publish()
	case 11, 12, 13, 14, 15:
		n.settle(w.rng.IntN(4))
	case 16, 17:
		n.get()
	case 18:
		n.touch()
	case 19:
		w.now = w.now.Add(time.Second)
		n.client.expireAt(w.now)
	case 20, 21, 22, 23, 24, 25:
		w.commit(1 + w.rng.IntN(5))
	default:
		n.exchangeFrames(1 + w.rng.IntN(8))
	}
}

// exchangeFrames delivers some frames in each direction, connecting to the leader first if
// necessary.
func (n *clientNode) exchangeFrames(limit int) {
	o := n.w.leader
	if o == nil {
		return
	}
	if n.server == nil {
		n.server = NewLeaderServer(&simLeaderBackend{o, n}, leaderSender{o, n})
		n.client.Connect(n)
	}
	for range limit {
		if len(n.toLeader) > 0 {
			f := n.toLeader[0]
			n.toLeader = n.toLeader[1:]
			if err := n.server.Handle(f[0], f[1:]); err != nil {
				n.w.t.Fatalf("kind %d: %v", f[0], err)
			}
			clear(f)
		}
		if len(n.fromLeader) > 0 && n.fromLeader[0].commitIndex >= 0 && n.fromLeader[0].commitIndex <= n.w.committed {
			f := n.fromLeader[0]
			n.fromLeader = n.fromLeader[1:]
			if err := n.client.Handle(uint64(f.commitIndex), f.body[0], f.body[1:]); err != nil {
				n.w.t.Fatalf("kind %d: %v", f.body[0], err)
			}
			clear(f.body)
		}
	}
}

// endSession ends the node's session, so that the leader requeues its unacknowledged messages.
func (n *clientNode) endSession() {
	if n.server == nil {
		return
	}
	for _, m := range n.w.messages {
		if m.holder != nil && m.holder.n == n || m.acked && !m.ackCommitted {
			m.mayRedeliver = true
		}
	}
	for _, r := range n.consumers {
		r.sessionEnded = true
	}
	n.server.Close()
	n.w.leader.claimsDone(n)
	n.server, n.toLeader, n.fromLeader = nil, nil, nil
	n.client.Disconnect()
}

// drain consumes all messages and checks the final state.
func (w *world) drain() {
	if w.leader == nil {
		w.electLeader()
	}
	for range 3000 {
		for _, n := range w.nodes {
			if len(n.consumers) == 0 {
				n.attach()
			}
			for _, r := range append([]*simConsumer{n.getSink}, n.consumers...) {
				if r.c == nil || r.ended {
					continue
				}
				n.settleSome(r, 0, 1<<30)
				if l := r.link; l != nil && l.limit < l.last+10 {
					r.grant(100, false, false)
				}
				if (r.capacity < 10 || r.shared) && r != n.getSink {
					r.capacity = 100
					r.c.Resume()
				}
			}
			n.exchangeFrames(100)
		}
		w.commit(1 << 30)
		if ready, unacked, _ := w.leader.q.Counts(); ready+unacked == 0 && w.isIdle() {
			break
		}
	}
	if ready, unacked, consumers := w.leader.q.Counts(); ready+unacked > 0 || !w.isIdle() {
		w.t.Errorf("stuck with %d ready messages, %d unacknowledged and %d consumers; pending replies: %v", ready, unacked, consumers, w.pendingOps())
	}
	for _, n := range w.nodes {
		for _, r := range n.consumers {
			if r.admitted != 0 && !r.ended {
				w.t.Errorf("%d credits were leaked", r.admitted)
			}
		}
	}
	for number, m := range w.messages {
		if m.confirmed && m.deliveries == 0 {
			w.t.Errorf("message %d was confirmed but never delivered", number)
		}
	}
}

func (w *world) pendingOps() (all []int) {
	for _, n := range w.nodes {
		all = append(all, n.pendingOps)
	}
	return all
}

func (w *world) isIdle() bool {
	return !slices.ContainsFunc(w.nodes, func(n *clientNode) bool {
		return n.pendingOps > 0 || len(n.toLeader)+len(n.fromLeader) > 0
	})
}

// No message is lost, duplicated or stuck when the queue fails over.
//
//tier:slow
func TestFailoverSim(t *testing.T) {
	quorum := message.Field{Name: "x-queue-type", Value: "quorum"}
	for _, k := range []struct {
		name string
		args message.Table
	}{
		{"classic", nil},
		{"quorum", message.Table{quorum}},
		{"single active", message.Table{quorum, {Name: "x-single-active-consumer", Value: true}}},
		{"refuses", message.Table{quorum, {Name: "x-max-length", Value: int32(10)}, {Name: "x-overflow", Value: "reject-publish"}}},
	} {
		t.Run(k.name, func(t *testing.T) {
			for i := range uint64(testkit.Seeds(*seeds, 20, 6)) {
				t.Run(fmt.Sprint(*seed+i), func(t *testing.T) {
					w := newWorld(t, *seed+i, k.args)
					for range 3000 {
						if w.step(); t.Failed() {
							return
						}
					}
					w.drain()
					t.Logf("%d messages, %d leaderships", len(w.messages), w.elections)
				})
			}
		})
	}
}
