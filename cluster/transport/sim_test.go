package transport_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit"
)

var (
	seeds = flag.Int("seeds", 0, "how many simulations TestSim runs; the default depends on -short")
	seed  = flag.Uint64("seed", 0, "the first seed of TestSim")
)

// Frame kinds of the simulation, one for each delivery class.
const (
	kindBounded = iota
	kindReliable
	kindLossy
	kindUrgent
)

var classes = map[byte]transport.DeliveryClass{
	kindBounded:  transport.Bounded,
	kindReliable: transport.Reliable,
	kindLossy:    transport.Lossy,
	kindUrgent:   transport.Urgent,
}

// node is one of the two simulated nodes. It checks and records its callbacks.
type node struct {
	t         *testing.T
	name      string
	transport *transport.Transport
	peer      *transport.Peer

	mu                sync.Mutex // guards the following
	sessions          uint64     // number of sessions started
	up                bool
	suspect           bool
	sent              [4]uint64 // frames in this session, by counterIndex
	received          [4]uint64 // likewise
	remoteSession     uint64    // the peer's session count, from its frames in this session
	lastRemoteSession uint64    // the peer's session count in the last frame
	history           []string
}

func (n *node) note(format string, args ...any) {
	prefix := fmt.Sprintf("%s %s ", time.Now().Format("05.000"), n.name)
	n.history = append(n.history, prefix+fmt.Sprintf(format, args...))
}

func (n *node) fail(format string, args ...any) {
	n.note("FAILED: "+format, args...)
	n.t.Errorf(n.name+": "+format, args...)
}

func (n *node) onUp(*transport.Peer) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.up {
		n.fail("OnUp during a session")
	}
	n.sessions++
	n.up, n.suspect, n.remoteSession, n.sent, n.received = true, false, 0, [4]uint64{}, [4]uint64{}
	n.note("up %d", n.sessions)
}

func (n *node) onDown(*transport.Peer) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.up {
		n.fail("OnDown without a session")
	}
	n.up = false
	n.note("down %d: sent %v, received %v in the peer's session %d", n.sessions, n.sent, n.received, n.remoteSession)
}

func (n *node) onSuspect(suspect bool) func(*transport.Peer) {
	return func(*transport.Peer) {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.suspect == suspect || !n.up {
			n.fail("suspect=%t was reported twice, or without a session", suspect)
		}
		n.suspect = suspect
		n.note("suspect %t", suspect)
	}
}

// handle checks a frame. Its body is the sender's session count, a sequence number, and padding
// that repeats the low byte of that number.
func (n *node) handle(_ *transport.Peer, kind byte, body []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	session, seq := binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	if bytes.Count(body[16:], []byte{byte(seq)}) != len(body)-16 {
		n.fail("frame %d is corrupt", seq)
	}
	switch {
	case !n.up:
		n.fail("a frame arrived outside a session")
	case n.remoteSession == 0 && session <= n.lastRemoteSession:
		n.fail("a frame of the peer's session %d arrived in a later session", session)
	case n.remoteSession != 0 && n.remoteSession != session:
		n.fail("frames of the peer's sessions %d and %d arrived in one session", n.remoteSession, session)
	}
	n.remoteSession, n.lastRemoteSession = session, session
	index := counterIndex(kind)
	if seq <= n.received[index] || index == kindBounded && seq != n.received[index]+1 {
		n.fail("frame %d of kind %d arrived after %d", seq, kind, n.received[index])
	}
	n.received[index] = seq
}

func counterIndex(kind byte) byte {
	if kind == kindReliable {
		return kindBounded
	}
	return kind
}

// send sends one frame of the given kind.
func (n *node) send(kind byte, size int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.up { // Send may already work, but onUp has not run
		return
	}
	index := counterIndex(kind)
	seq := n.sent[index] + 1
	err := n.peer.Send(kind, func(dst []byte) []byte {
		dst = binary.BigEndian.AppendUint64(dst, n.sessions)
		dst = binary.BigEndian.AppendUint64(dst, seq)
		return append(dst, bytes.Repeat([]byte{byte(seq)}, size)...)
	})
	if err == nil {
		n.sent[index] = seq
	} else if errors.Is(err, transport.ErrFull) && kind == kindReliable {
		n.fail("a Reliable frame was rejected")
	}
}

// start opens the node's Transport with a new incarnation.
func (n *node) start(network *transporttest.Net, other string) {
	incarnation, err := transport.NextIncarnation(time.Now(), 0, func(uint64) error { return nil })
	if err != nil {
		n.t.Fatal(err)
	}
	n.transport, err = transport.Open(transport.Options{
		Name: n.name, Address: n.name, Incarnation: incarnation, Secret: []byte("secret"),
		Listener: network.Listen(n.name), Dial: network.Dialer(n.name), Classes: classes, MaxQueuedBytes: 1 << 20,
		Handle: n.handle, OnUp: n.onUp, OnDown: n.onDown, OnSuspect: n.onSuspect(true), OnRecover: n.onSuspect(false),
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		n.t.Fatal(err)
	}
	if err = n.transport.Join("cluster", 1); err != nil {
		n.t.Fatal(err)
	}
	n.peer = n.transport.Peer(other, other)
}

// restart simulates a crash, which ends the session without OnDown.
func (n *node) restart(network *transporttest.Net, other string) {
	n.transport.Close()
	n.mu.Lock()
	n.up = false
	n.note("restarted")
	n.mu.Unlock()
	n.start(network, other)
}

// TestSim runs two nodes through random delays, resets, stalls, one-way and two-way partitions, and
// restarts. It checks that sequenced frames arrive exactly once and in order, that other frames
// arrive at most once, that no frame crosses into another session, and that both nodes end up in
// the same session.
func TestSim(t *testing.T) {
	for n := range testkit.Seeds(*seeds, 20, 6) {
		s := *seed + uint64(n)
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { simulate(t, rand.New(rand.NewPCG(s, 0))) })
		})
	}
}

func simulate(t *testing.T, random *rand.Rand) {
	slowest := []time.Duration{0, time.Millisecond, 100 * time.Millisecond}[random.IntN(3)]
	delays := rand.New(rand.NewPCG(random.Uint64(), 0))
	var mu sync.Mutex // guards delays
	network := transporttest.New(func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return time.Duration(delays.Int64N(int64(slowest) + 1))
	})
	a, b := &node{t: t, name: "a"}, &node{t: t, name: "b"}
	a.start(network, "b")
	b.start(network, "a")
	for range 60 {
		injectFault(random, network, a, b)
		time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
	}
	network.Partition("a", "b", false)
	network.Partition("b", "a", false)
	time.Sleep(30 * time.Second)
	for _, kind := range []byte{kindBounded, kindLossy, kindUrgent} {
		a.send(kind, 1)
		b.send(kind, 1)
	}
	time.Sleep(5 * time.Second)
	checkConverged(a, b)
	checkConverged(b, a)
	a.transport.Close()
	b.transport.Close()
	if t.Failed() {
		for _, n := range []*node{a, b} {
			for _, line := range n.history {
				t.Log(line)
			}
		}
	}
}

// injectFault sends some frames and then may apply a random fault to the network or a node.
func injectFault(random *rand.Rand, network *transporttest.Net, a, b *node) {
	if random.IntN(2) == 0 {
		a, b = b, a
	}
	for range random.IntN(100) {
		size := random.IntN(300)
		if random.IntN(100) == 0 {
			size = random.IntN(900 << 10)
		}
		a.send(byte(random.IntN(4)), size)
		b.send(byte(random.IntN(4)), random.IntN(300))
	}
	switch random.IntN(20) {
	case 0, 1:
		network.Reset(a.name, b.name)
	case 2:
		network.Reset(a.name, b.name)
		network.Reset(b.name, a.name)
	case 3:
		network.Partition(a.name, b.name, true)
	case 4:
		network.Partition(a.name, b.name, true)
		network.Partition(b.name, a.name, true)
	case 5:
		time.Sleep(time.Duration(random.IntN(15)) * time.Second)
	case 6:
		a.restart(network, b.name)
	case 7:
		network.Stall(a.name, b.name)
	case 8, 9, 10, 11, 12:
		network.Partition(a.name, b.name, false)
		network.Partition(b.name, a.name, false)
	}
}

// checkConverged compares both ends after all frames have had time to arrive.
func checkConverged(from, to *node) {
	from.mu.Lock()
	defer from.mu.Unlock()
	to.mu.Lock()
	defer to.mu.Unlock()
	switch {
	case !from.up:
		from.fail("there is no session at the end")
	case to.remoteSession != from.sessions:
		from.fail("is in session %d, but the peer last received from session %d", from.sessions, to.remoteSession)
	case to.received != from.sent: // the last of each kind
		from.fail("sent %v frames, but %v arrived", from.sent, to.received)
	}
}
