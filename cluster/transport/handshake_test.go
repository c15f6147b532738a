package transport

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// logBuffer collects log output.
type logBuffer struct {
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// take returns the lines logged since the last call. It omits lines that depend on which node wins
// when two nodes dial each other.
func (l *logBuffer) take() (all []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		if !strings.Contains(line, "closed a redundant inter-node connection") {
			all = append(all, strings.TrimSuffix(line, "\n"))
		}
	}
	l.text.Reset()
	return all
}

func (l *logBuffer) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// open starts a Transport that has joined cluster, or no cluster if cluster is empty.
func open(t *testing.T, network *transporttest.Net, cluster string, o Options) *Transport {
	t.Helper()
	o.Address, o.Listener = o.Name, network.Listen(o.Name)
	if o.Dial == nil {
		o.Dial = network.Dialer(o.Name)
	}
	if o.Secret == nil {
		o.Secret = []byte("secret")
	}
	if o.Incarnation == 0 {
		o.Incarnation = 1000
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	p, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	if cluster != "" {
		if err = p.Join(cluster, 1); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// refusals lists connections that node "a" of cluster "one" refuses. Each call dials from the
// address "x" and returns when the connection has ended.
var refusals = []struct {
	name string
	log  string // expected substring of the log line
	call func(t *testing.T, network *transporttest.Net) error
	want Reason // received by the dialer, or ReasonNone
}{
	{"no data", "no handshake received", sendRaw(nil), ReasonNone},
	{"garbage", "not a Leveret inter-node handshake", sendRaw(bytes.Repeat([]byte("GET / HTTP/1.1\r\n"), 1000)),
		ReasonNone},
	{"truncated magic", "no handshake received", sendRaw([]byte(magic[:3])), ReasonNone},
	{"truncated Hello", "incomplete handshake", sendRaw((&Hello{Purpose: ForFrames, Name: "x"}).encode(MaxProtocol)[:40]),
		ReasonNone},
	{"oversized Hello", "malformed handshake", sendRaw([]byte(magic + "\x07\x07\xff\xff")), ReasonNone},
	{"malformed Hello", "malformed handshake", sendRaw([]byte(magic + "\x07\x07\x00\x05abcde")), ReasonNone},
	{"another version", "supports versions 97 to 99", sendRaw(alteredHello(len(magic), 97, 99)), ReasonNone},
	{"an older version", "this upgrade needs a full stop", sendRaw(alteredHello(len(magic), 1, 6)), ReasonNone},
	{"Hello without a proof", "incomplete handshake", sendRaw((&Hello{Purpose: ForFrames, Name: "x"}).encode(MaxProtocol)),
		ReasonNone},
	{"a wrong secret", "does not have this cluster's secret",
		dialAs("one", Options{Name: "x", Secret: []byte("other")}, ForFrames), ReasonNone},
	{"another cluster", `x belongs to cluster \"two\"`, dialAs("two", Options{Name: "x"}, ForFrames), ReasonCluster},
	{"another cluster's gossip", `x belongs to cluster \"two\"`, dialAs("two", Options{Name: "x"}, ForGossip),
		ReasonCluster},
	{"a non-member that requests frames", "level=DEBUG", dialAs("", Options{Name: "x"}, ForFrames), ReasonNotJoined},
	{"a non-member", "x is not a member", dialAs("", Options{Name: "x"}, ForHTTP), ReasonNotAllowed},
	{"the acceptor's name", "two nodes have the name a",
		dialAs("one", Options{Name: "a", Incarnation: 2000}, ForHTTP), ReasonDuplicateName},
	{"the name of a connected node", "another node named b is already connected",
		dialAs("one", Options{Name: "b", Incarnation: 2000}, ForFrames), ReasonDuplicateName},
	{"an unknown purpose", "purpose 99", dialAs("one", Options{Name: "x"}, 99), ReasonNone},
}

// alteredHello returns an encoded Hello with data written at offset at.
func alteredHello(at int, data ...byte) []byte {
	b := (&Hello{Purpose: ForFrames, Name: "x"}).encode(MaxProtocol)
	copy(b[at:], data)
	return b
}

// sendRaw returns a function that sends data and waits until the other side closes the connection.
func sendRaw(data []byte) func(*testing.T, *transporttest.Net) error {
	return func(t *testing.T, network *transporttest.Net) error {
		c, err := network.Dialer("x")(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.Write(data) // fails if the other side closes early
		io.Copy(io.Discard, c)
		return nil
	}
}

// dialAs returns a function that performs a real handshake with the given options. The dialing node
// does not listen on the test's network.
func dialAs(cluster string, o Options, purpose Purpose) func(*testing.T, *transporttest.Net) error {
	return func(t *testing.T, network *transporttest.Net) error {
		o.Dial = network.Dialer("x")
		elsewhere := transporttest.New(nil) // so that it does not take over the address of a namesake
		p := open(t, elsewhere, cluster, o)
		defer p.Close()
		c, err := p.dial(t.Context(), "a", purpose)
		if err == nil {
			io.Copy(io.Discard, c)
			c.Close()
		}
		return err
	}
}

func TestRefusedConnectionsDoNotAffectSessions(t *testing.T) {
	for _, c := range refusals {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, log := transporttest.New(nil), new(logBuffer)
				var got int // written only by one peer's readLoop
				count := func(*Peer) { got++ }
				a := open(t, network, "one", Options{Name: "a", Logger: log.logger(), OnUp: count, OnDown: count,
					OnSuspect: count, OnRecover: count})
				b := open(t, network, "one", Options{Name: "b"})
				defer a.Close()
				defer b.Close()
				a.Peer("b", "b")
				synctest.Wait()
				log.take() // discard the line about the session of a and b
				start := time.Now()
				err := c.call(t, network)
				if d := time.Since(start); d > handshakeTimeout {
					t.Errorf("it took %v", d)
				}
				r, _ := errors.AsType[*Refusal](err)
				if r == nil {
					r = &Refusal{}
				}
				if r.Reason != c.want {
					t.Errorf("the dialer got %v", err)
				}
				synctest.Wait()
				if got := log.take(); len(got) != 1 || !strings.Contains(got[0], c.log) ||
					!strings.Contains(got[0], "from=x") {
					t.Errorf("logged: %q", got)
				}
				c.call(t, network)
				synctest.Wait()
				if got := log.take(); len(got) != 0 {
					t.Errorf("logged again within a minute: %q", got)
				}
				if got != 1 || len(a.peerList()) > 2 {
					t.Errorf("the session with b was disturbed, or a refused node became a peer: %d callbacks, %d peers", got, len(a.peerList()))
				}
			})
		})
	}
}

// Any number of connections that send nothing cannot keep a node from connecting.
func TestIdleConnectionsDoNotBlockHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		a := open(t, network, "one", Options{Name: "a"})
		defer a.Close()
		for range 3 * maxPendingHandshakes {
			c, err := network.Dialer("x")(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			synctest.Wait()
		}
		if n := len(a.handshakes.conns); n != maxPendingHandshakes {
			t.Errorf("%d handshakes are pending, want %d", n, maxPendingHandshakes)
		}
		b := open(t, network, "one", Options{Name: "b"})
		defer b.Close()
		b.Peer("a", "a")
		synctest.Wait()
		if b.Peer("a", "a").Hello().Name != "a" {
			t.Error("another node cannot complete its handshake")
		}
	})
}

// A node that dials its own address gets ReasonSelfDial, and nothing is logged.
func TestSelfDialIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(logBuffer)
		a := open(t, transporttest.New(nil), "", Options{Name: "a", Logger: log.logger()})
		defer a.Close()
		_, err := a.DialHTTP(t.Context(), "tcp", "a")
		if r, ok := errors.AsType[*Refusal](err); !ok || r.Reason != ReasonSelfDial {
			t.Errorf("got %v, want ReasonSelfDial", err)
		}
		if got := log.take(); got != nil {
			t.Errorf("logged: %q", got)
		}
	})
}

// Options.Admit receives the dialer's Hello and decides whether it may connect.
func TestAdmit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		var seen Hello
		a := open(t, network, "one", Options{Name: "a", DiskGeneration: func() uint64 { return 77 },
			Admit: func(hello Hello) error {
				seen = hello
				if hello.Purpose == ForHTTP {
					return nil
				}
				return &Refusal{Reason: 200, Text: "forgotten"}
			}})
		defer a.Close()
		x := open(t, network, "", Options{Name: "x", DiskGeneration: func() uint64 { return 7 },
			StorageEpoch: func() uint64 { return 8 }})
		defer x.Close()
		go func() { // exits after one connection
			c, err := a.HTTP().Accept()
			if err != nil {
				return
			}
			io.WriteString(c, c.(*Conn).Hello.Name)
			c.Close()
		}()
		c, err := x.DialHTTP(t.Context(), "tcp", "a")
		if err != nil {
			t.Fatal(err)
		}
		response, err := io.ReadAll(c)
		c.Close()
		if string(response) != "x" || err != nil {
			t.Errorf("read %q, %v", response, err)
		}
		if hello := c.(*Conn).Hello; hello.ClusterID != "one" || hello.DiskGeneration != 77 ||
			hello.NodeID != 1 || hello.Incarnation != 1000 {
			t.Errorf("Hello of a: %+v", hello)
		}
		if want := (Hello{Purpose: ForHTTP, Name: "x", Address: "x", Incarnation: 1000, DiskGeneration: 7,
			StorageEpoch: 8, Protocol: MaxProtocol}); seen != want {
			t.Errorf("Hello of x: %+v", seen)
		}
		_, err = x.DialGossip(t.Context(), "a")
		if r, ok := errors.AsType[*Refusal](err); !ok || r.Reason != 200 || r.Text != "forgotten" {
			t.Errorf("x got %v", err)
		}
	})
}

// The dialer also gives up if the handshake gets no response.
func TestHandshakeTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		mute := network.Listen("deaf")
		defer mute.Close()
		a := open(t, network, "one", Options{Name: "a"})
		defer a.Close()
		start := time.Now()
		_, err := a.DialHTTP(t.Context(), "tcp", "deaf")
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != handshakeTimeout {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
		if _, err = a.DialHTTP(t.Context(), "tcp", "nowhere"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("nowhere: %v", err)
		}
	})
}

// A node learns why another node's Admit refuses it, even if the other node dialed first.
func TestOnRefusedReportsCustomReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		a := open(t, network, "one", Options{Name: "a", Admit: func(hello Hello) error {
			if hello.DiskGeneration < 7 {
				return &Refusal{Reason: 200, Text: "too old", Known: 7}
			}
			return nil
		}})
		defer a.Close()
		var got []Refusal
		x := open(t, network, "one", Options{Name: "x", OnRefused: func(r *Refusal) { got = append(got, *r) },
			OnUp: func(*Peer) { t.Error("unexpected session") }})
		defer x.Close()
		a.Peer("x", "x")
		time.Sleep(3 * time.Second)
		x.Peer("a", "a")
		time.Sleep(3 * time.Second)
		synctest.Wait()
		if len(got) == 0 || got[0] != (Refusal{200, "too old", 7}) {
			t.Errorf("OnRefused got %v", got)
		}
	})
}
