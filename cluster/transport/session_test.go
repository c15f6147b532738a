package transport

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// eventLog records the callbacks of a Transport, each with the time elapsed since start.
type eventLog struct {
	mu      sync.Mutex // guards entries
	start   time.Time
	entries []string
}

func (d *eventLog) add(what string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.entries = append(d.entries, fmt.Sprint(what, " ", time.Since(d.start).Round(time.Second)))
}

// expect checks the events recorded since the last call.
func (d *eventLog) expect(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	if !slices.Equal(d.entries, want) {
		t.Errorf("got events %q, want %q", d.entries, want)
	}
	d.entries = nil
}

// recordEvents sets the callbacks in o to append to a new eventLog.
func recordEvents(o Options) (Options, *eventLog) {
	d := &eventLog{start: time.Now()}
	o.OnUp, o.OnDown = func(*Peer) { d.add("up") }, func(*Peer) { d.add("down") }
	o.OnSuspect, o.OnRecover = func(*Peer) { d.add("suspect") }, func(*Peer) { d.add("recover") }
	if o.Handle == nil {
		o.Handle = func(_ *Peer, _ byte, body []byte) { d.add(string(body)) }
	}
	return o, d
}

// pair is two nodes with an established session.
type pair struct {
	network  *transporttest.Net
	a, b     *Transport
	toB, toA *Peer
	atA, atB *eventLog
}

func newPair(t *testing.T, delay func() time.Duration, a, b Options) *pair {
	t.Helper()
	p := &pair{network: transporttest.New(delay)}
	a.Name, b.Name = "a", "b"
	a, p.atA = recordEvents(a)
	b, p.atB = recordEvents(b)
	p.a, p.b = open(t, p.network, "one", a), open(t, p.network, "one", b)
	p.toB, p.toA = p.a.Peer("b", "b"), p.b.Peer("a", "a")
	time.Sleep(time.Second)
	synctest.Wait()
	if len(p.atA.entries) != 1 || len(p.atB.entries) != 1 {
		t.Fatalf("no session: %q, %q", p.atA.entries, p.atB.entries)
	}
	p.atA.entries, p.atB.entries = nil, nil
	return p
}

func (p *pair) close() {
	p.a.Close()
	p.b.Close()
}

// partition blocks or unblocks both directions.
func (p *pair) partition(partitioned bool) {
	p.network.Partition("a", "b", partitioned)
	p.network.Partition("b", "a", partitioned)
}

func send(t *testing.T, to *Peer, kind byte, body string) {
	t.Helper()
	if err := to.Send(kind, appending([]byte(body))); err != nil {
		t.Errorf("send %.20q: %v", body, err)
	}
}

// A partition of 5 s delays frames. A partition of 12 s ends the session on both sides.
func TestPartitionDelaysFramesOrEndsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil, Options{}, Options{})
		defer p.close()
		p.partition(true)
		send(t, p.toB, 0, "late")
		time.Sleep(5 * time.Second)
		p.partition(false)
		time.Sleep(time.Second)
		p.atA.expect(t, "suspect 3s", "recover 6s")
		p.atB.expect(t, "suspect 3s", "recover 6s", "late 6s")
		p.partition(true)
		send(t, p.toB, 0, "lost")
		time.Sleep(12 * time.Second)
		if err := p.toB.Send(0, appending(nil)); !errors.Is(err, ErrNoSession) {
			t.Errorf("send after the session ended: %v", err)
		}
		p.partition(false)
		time.Sleep(3 * time.Second)
		send(t, p.toB, 0, "new")
		p.atA.expect(t, "suspect 9s", "down 17s", "up 19s")
		p.atB.expect(t, "suspect 9s", "down 17s", "up 19s", "new 22s")
	})
}

// When only one direction is blocked, both sides still end the session.
func TestOneWayPartitionEndsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil, Options{}, Options{})
		defer p.close()
		p.network.Partition("b", "a", true)
		time.Sleep(30 * time.Second)
		p.atA.expect(t, "suspect 3s", "down 11s")
		p.atB.expect(t, "suspect 13s", "down 21s")
	})
}

// A connection that stalls forever is replaced, and the session continues.
func TestStalledConnectionIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil, Options{}, Options{})
		defer p.close()
		p.network.Stall("a", "b")
		send(t, p.toB, 0, "x")
		time.Sleep(20 * time.Second)
		synctest.Wait()
		// only the node that redials first reports a suspect peer
		got := strings.Join(append(p.atA.entries, p.atB.entries...), " ")
		if !strings.Contains(got, "x 3s") || !strings.Contains(got, "suspect 3s recover 3s") ||
			strings.Contains(got, "down") {
			t.Errorf("got events %q", got)
		}
	})
}

// When connections break and are re-established immediately, no frame is lost or duplicated and the
// session continues. The peer may become suspect, because a reset can also break a dial.
func TestSessionSurvivesConnectionResets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil, Options{}, Options{})
		defer p.close()
		for n := range 10 {
			p.network.Reset("a", "b")
			send(t, p.toB, 0, "x")
			if n%2 == 0 {
				p.network.Reset("b", "a")
			}
			send(t, p.toA, 0, "y")
			time.Sleep(40 * time.Millisecond)
		}
		synctest.Wait()
		for _, d := range []*eventLog{p.atA, p.atB} {
			d.entries = slices.DeleteFunc(d.entries,
				func(what string) bool { return what == "suspect 1s" || what == "recover 1s" })
		}
		p.atA.expect(t, slices.Repeat([]string{"y 1s"}, 10)...)
		p.atB.expect(t, slices.Repeat([]string{"x 1s"}, 10)...)
	})
}

// A stopped process closes its port, so its peers report it as down without waiting for a timeout.
func TestStoppedPeerIsDownImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil, Options{}, Options{})
		defer p.close()
		p.b.Close()
		p.atB.expect(t) // Close does not call OnDown
		p.atA.expect(t, "down 1s")
		if err := p.toA.Send(0, appending(nil)); !errors.Is(err, ErrNoSession) {
			t.Errorf("send after Close: %v", err)
		}
		o, restarted := recordEvents(Options{Name: "b", Incarnation: 2000})
		b := open(t, p.network, "one", o)
		defer b.Close()
		time.Sleep(time.Second)
		restarted.expect(t, "up 0s") // the new b does not know a, but a dials it
		p.atA.expect(t, "up 1s")
	})
}

// The follower rejects a negotiation that a newer connection or the end of the session has
// overtaken.
func TestFollowerRejectsStaleNegotiation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := open(t, transporttest.New(nil), "one", Options{Name: "b"})
		defer b.Close()
		peer := b.Peer("a", "")
		follow := func(session, connSeq uint64, meanwhile func()) error {
			ours, theirs := net.Pipe()
			result := make(chan error)
			c := newConn(ours)
			c.Hello, c.localIncarnation = Hello{Name: "a", Incarnation: 7}, b.Incarnation()
			go func() { result <- peer.negotiateAsFollower(c) }() // exits after the reply below
			if _, _, _, err := peer.readNegotiation(&Conn{Conn: theirs}); err != nil {
				t.Error(err)
			}
			meanwhile()
			theirs.Write(appendNegotiation(session, 0, connSeq)) // a failure shows up in result
			return <-result
		}
		noop := func() {}
		if err := follow(1, 5, noop); err != nil {
			t.Errorf("the first connection: %v", err)
		}
		if err := follow(1, 4, noop); !errors.Is(err, errSuperseded) {
			t.Errorf("an earlier connection: %v", err)
		}
		ended := func() {
			peer.mu.Lock()
			defer peer.mu.Unlock()
			peer.latest, peer.epoch = nil, peer.epoch+1
		}
		if err := follow(1, 6, ended); !errors.Is(err, errSuperseded) {
			t.Errorf("the session has ended meanwhile: %v", err)
		}
		if err := follow(2, 7, noop); err != nil {
			t.Errorf("the next session: %v", err)
		}
	})
}

// Drop ends the session, and only the other node redials.
func TestDropEndsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forgotten := false
		p := newPair(t, nil, Options{Admit: func(Hello) error {
			if forgotten {
				return errors.New("forgotten")
			}
			return nil
		}}, Options{})
		defer p.close()
		forgotten = true
		p.toB.Drop()
		time.Sleep(time.Minute)
		p.atA.expect(t, "down 1s")
		p.atB.expect(t, "down 1s")
	})
}

// A node with a stale clock and disk raises its incarnation. Its session with a node that had
// accepted the stale incarnation restarts.
func TestStaleIncarnationIsRaised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil, Options{Incarnation: 1 << 62}, Options{})
		defer p.close()
		p.a.Close()
		p.atB.expect(t, "down 1s")
		o, atC := recordEvents(Options{Name: "c"})
		c := open(t, p.network, "one", o)
		defer c.Close()
		var stored uint64
		o, restarted := recordEvents(Options{Name: "a", Incarnation: 5,
			StoreIncarnation: func(n uint64) error { stored = n; return nil }})
		a := open(t, p.network, "one", o)
		defer a.Close()
		a.Peer("c", "c")
		synctest.Wait()
		restarted.expect(t, "up 0s")
		atC.expect(t, "up 0s")
		a.Peer("b", "b")
		time.Sleep(5 * time.Second)
		synctest.Wait()
		slices.Sort(restarted.entries) // the events for b and c are concurrent
		restarted.expect(t, "down 0s", "up 0s", "up 0s")
		atC.expect(t, "down 0s", "up 0s")
		p.atB.expect(t, "up 1s")
		if stored <= 1<<62 || a.Incarnation() != stored || p.toA.Hello().Incarnation != stored {
			t.Errorf("stored %d, uses %d, the peer knows %d", stored, a.Incarnation(), p.toA.Hello().Incarnation)
		}
	})
}

func TestIncarnationsRise(t *testing.T) {
	var stored uint64
	store := func(n uint64) error { stored = n; return nil }
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, at := range []time.Time{now, now, now.Add(time.Second), now.Add(-time.Hour), {}} {
		last := stored
		n, err := NextIncarnation(at, stored, store)
		if err != nil || n <= last || n != stored {
			t.Errorf("after %d: %d, %v", last, n, err)
		}
	}
	if at := time.UnixMilli(int64(stored >> randomBits)); at.Sub(now) > 2*time.Second {
		t.Errorf("the incarnation is far from the clock: %v", at)
	}
	failed := errors.New("disk full")
	if _, err := NextIncarnation(now, 0, func(uint64) error { return failed }); !errors.Is(err, failed) {
		t.Errorf("an incarnation that was not stored: %v", err)
	}
}

// Queued bytes are limited, but one oversized frame is always accepted, and so are Reliable frames.
func TestMaxQueuedBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reliable, lossy = 1, 2
		sizes := []int{}
		p := newPair(t, nil, Options{MaxQueuedBytes: 1000,
			Classes: map[byte]DeliveryClass{reliable: Reliable, lossy: Lossy}},
			Options{Handle: func(_ *Peer, _ byte, body []byte) { sizes = append(sizes, len(body)) }})
		defer p.close()
		p.partition(true)
		big := string(make([]byte, 1<<20))
		send(t, p.toB, 0, big)
		for _, kind := range []byte{0, lossy} {
			err := p.toB.Send(kind, appending([]byte("more")))
			if full := kind == 0; errors.Is(err, ErrFull) != full {
				t.Errorf("kind %d: %v", kind, err)
			}
		}
		send(t, p.toB, reliable, "answer")
		time.Sleep(time.Second)
		p.partition(false)
		time.Sleep(time.Second)
		send(t, p.toB, 0, "again")
		synctest.Wait()
		if want := []int{4, 1 << 20, 6, 5}; !slices.Equal(sizes, want) {
			t.Errorf("received frames of %v bytes, want %v", sizes, want)
		}
	})
}

// While a long body is in flight on a slow connection, pings and urgent frames are sent between its
// fragments.
func TestLongBodyDoesNotBlockUrgentFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const urgent = 1
		slow := func() time.Duration { return 100 * time.Millisecond }
		var complete bool
		var urgentArrivals []time.Duration
		start := time.Now()
		p := newPair(t, slow, Options{Classes: map[byte]DeliveryClass{urgent: Urgent}},
			Options{Handle: func(_ *Peer, kind byte, body []byte) {
				if kind == urgent {
					urgentArrivals = append(urgentArrivals, time.Since(start))
					return
				}
				complete = bytes.Equal(body, filledBody(9, 16<<20))
			}})
		defer p.close()
		send(t, p.toB, 0, string(filledBody(9, 16<<20)))
		time.Sleep(3 * time.Second)
		synctest.Wait()
		if complete {
			t.Fatal("the connection is not slow")
		}
		sent := time.Since(start)
		send(t, p.toB, urgent, "!")
		time.Sleep(time.Minute)
		synctest.Wait()
		if len(urgentArrivals) != 1 || urgentArrivals[0]-sent > time.Second {
			t.Errorf("sent after %v, arrived after %v", sent, urgentArrivals)
		}
		if !complete {
			t.Error("the long body did not arrive")
		}
		p.atB.expect(t) // a never became suspect
	})
}
