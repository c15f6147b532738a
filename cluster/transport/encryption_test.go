package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// wiretap records both directions of the connections that it dials.
type wiretap struct{ logBuffer }

type tappedConn struct {
	net.Conn
	tap *wiretap
}

func (c tappedConn) Read(b []byte) (int, error) { return io.TeeReader(c.Conn, c.tap).Read(b) }
func (c tappedConn) Write(b []byte) (int, error) {
	c.tap.Write(b)
	return c.Conn.Write(b)
}

func (w *wiretap) saw(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return bytes.Contains(w.text.Bytes(), []byte(text))
}

// open starts a member that speaks no protocol above maxProtocol, and that repeats what it reads on streams.
func (w *wiretap) open(t *testing.T, network *transporttest.Net, maxProtocol byte, o Options) *Transport {
	o.Dial = func(ctx context.Context, to string) (net.Conn, error) {
		c, err := network.Dialer(o.Name)(ctx, to)
		if err != nil {
			return nil, err
		}
		return tappedConn{c, w}, nil
	}
	echo := func(c net.Conn) { io.Copy(c, c); c.Close() }
	o.ServeCLI = func(c *Conn) error { go echo(c); return nil }
	node := open(t, network, "one", o)
	t.Cleanup(func() { node.Close() })
	node.maxProtocol = maxProtocol
	for _, l := range []net.Listener{node.HTTP(), node.Gossip()} {
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go echo(c)
			}
		}()
	}
	return node
}

var streamPurposes = map[Purpose]string{ForHTTP: "by HTTP", ForGossip: "by gossip", ForCLI: "by the CLI"}

func echoes(c net.Conn, text string) bool {
	got := make([]byte, len(text))
	io.WriteString(c, text)
	io.ReadFull(c, got)
	return string(got) == text
}

// Only a connection with an older node is readable, and a relay of either version sees no more than the network.
func TestAllTrafficIsEncrypted(t *testing.T) {
	for name, c := range map[string]struct{ a, relay, b byte }{
		"current nodes": {8, 8, 8}, "an older relay": {8, 7, 8}, "an older dialer": {7, 7, 8}, "an older acceptor": {8, 7, 7},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, tap := transporttest.New(nil), new(wiretap)
				options, atB := recordEvents(Options{Name: "b"})
				a, b := tap.open(t, network, c.a, Options{Name: "a"}), tap.open(t, network, c.b, options)
				relay := tap.open(t, network, c.relay, Options{Name: "relay"})
				relay.Peer("a", "a")
				relay.Peer("b", "b")
				toB, sent := a.Peer("b", "b"), []string{"in a frame", "in a packet", "by a relay"}
				synctest.Wait()
				send(t, toB, 0, sent[0])
				a.SendPacket("b", []byte(sent[1]))
				if got := <-b.Packets(); string(got.Body) != sent[1] {
					t.Errorf("got the packet %q", got.Body)
				}
				for purpose, text := range streamPurposes {
					conn, err := a.dial(t.Context(), "b", purpose)
					if err != nil || !echoes(conn, text) {
						t.Fatalf("nothing arrived %s: %v", text, err)
					}
					conn.Close()
					sent = append(sent, text)
				}
				atB.expect(t, "up 0s", "up 0s", "in a frame 0s")
				network.Partition("a", "b", true)
				network.Partition("b", "a", true)
				send(t, toB, 0, sent[2])
				time.Sleep(5 * time.Second)
				synctest.Wait()
				if !strings.Contains(strings.Join(atB.entries, ""), sent[2]) {
					t.Errorf("nothing was relayed: %q", atB.entries)
				}
				for _, text := range sent {
					if tap.saw(text) != (min(c.a, c.b) < tlsProtocol) {
						t.Errorf("readable %s: %v", text, tap.saw(text))
					}
				}
			})
		})
	}
}

func TestRequireEncryptionEndsPlainConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, tap := transporttest.New(nil), new(wiretap)
		a, old := tap.open(t, network, 8, Options{Name: "a"}), tap.open(t, network, 7, Options{Name: "old"})
		current := tap.open(t, network, 8, Options{Name: "current"})
		toOld, toCurrent := a.Peer("old", "old"), a.Peer("current", "current")
		ends := [][2]*Transport{{a, old}, {old, a}, {a, current}, {current, a}}
		isPlain := map[*Conn]bool{}
		for _, e := range ends {
			for purpose := range streamPurposes {
				c, err := e[0].dial(t.Context(), e[1].opts.Name, purpose)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				isPlain[c] = e[0] == old || e[1] == old
			}
		}
		synctest.Wait()
		wasDirect := toOld.IsDirect()
		a.RequireEncryption()
		time.Sleep(3 * time.Second)
		if !wasDirect || toOld.IsDirect() || !toCurrent.IsDirect() {
			t.Errorf("connected to the older node: %v, then %v; to the other: %v", wasDirect, toOld.IsDirect(),
				toCurrent.IsDirect())
		}
		for c, plain := range isPlain {
			if echoes(c, "still open") == plain {
				t.Errorf("the connection to %s for purpose %d is open: %v", c.Hello.Name, c.Hello.Purpose, plain)
			}
		}
		for _, e := range ends[:2] {
			_, err := e[0].dial(t.Context(), e[1].opts.Name, ForCLI)
			if r, ok := errors.AsType[*Refusal](err); !ok || !strings.Contains(r.Text, "the version of old") {
				t.Errorf("%s got %v", e[0].opts.Name, err)
			}
		}
	})
}

// A proxy without the secret gets no connection, whether it ends TLS itself or lowers the version to avoid it.
func TestHandshakeIsEndToEnd(t *testing.T) {
	for name, c := range map[string]struct {
		version  byte
		endsTLS  bool
		connects bool
	}{"copying bytes": {8, false, true}, "ending TLS": {8, true, false}, "lowering the version": {7, false, false}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, tap := transporttest.New(nil), new(wiretap)
				a := tap.open(t, network, 8, Options{Name: "a"})
				tap.open(t, network, 8, Options{Name: "b"})
				l := network.Listen("proxy")
				defer l.Close()
				var proxy sync.WaitGroup
				defer proxy.Wait()
				proxy.Go(func() {
					near, _ := l.Accept()
					far, _ := network.Dialer("proxy")(t.Context(), "b")
					for _, way := range [][2]net.Conn{{near, far}, {far, near}} {
						_, hello, _ := readHello(way[0], MaxProtocol)
						hello[len(magic)+1] = c.version
						way[1].Write(hello)
					}
					if config, _ := automaticTLS(); c.endsTLS {
						near, far = tls.Server(near, config), tls.Client(far, config)
						near.(*tls.Conn).Handshake()
						far.(*tls.Conn).Handshake()
					}
					proxy.Go(func() { io.Copy(near, far); closeNow(near) })
					io.Copy(far, near)
					closeNow(far)
				})
				conn, err := a.dial(t.Context(), "proxy", ForHTTP)
				if err == nil {
					conn.Close()
				}
				if (err == nil) != c.connects || err != nil && !IsWrongSecret(err) {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

func TestConfiguredTLSIsTheOnlyLayer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, network, tap := newTestCA(t), transporttest.New(nil), new(wiretap)
		a := tap.open(t, network, 8, Options{Name: "a", TLS: ca.config(t, "a")})
		a.RequireEncryption()
		for name, version := range map[string]byte{"current": 8, "old": 7} {
			tap.open(t, network, version, Options{Name: name, TLS: ca.config(t, name)})
			c, err := a.dial(t.Context(), name, ForHTTP)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			secure := c.Conn.(*tls.Conn)
			if !echoes(c, "hello") || secure.NetConn() != c.socket || len(secure.ConnectionState().VerifiedChains) == 0 {
				t.Errorf("the connection to %s is not one layer with verified certificates", name)
			}
		}
	})
}

// Nodes that are at most one step of the change apart connect in both directions.
func TestSecretChangesInThreeSteps(t *testing.T) {
	steps := [][2]string{{"old", ""}, {"old", "new"}, {"new", "old"}, {"new", ""}}
	synctest.Test(t, func(t *testing.T) {
		network, tap := transporttest.New(nil), new(wiretap)
		var nodes []*Transport
		for _, s := range steps {
			nodes = append(nodes, tap.open(t, network, 8,
				Options{Name: s[0] + "+" + s[1], Secret: []byte(s[0]), AcceptedSecret: []byte(s[1])}))
		}
		for i, from := range nodes {
			for j, to := range nodes {
				if i == j {
					continue
				}
				c, err := from.dial(t.Context(), to.opts.Name, ForHTTP)
				if err == nil {
					c.Close()
				}
				accepted := steps[i][0] == steps[j][0] || steps[i][0] == steps[j][1]
				if (err == nil) != accepted || err != nil && (!IsWrongSecret(err) || max(i-j, j-i) == 1) {
					t.Errorf("%s dials %s: %v", from.opts.Name, to.opts.Name, err)
				}
			}
		}
		empty := newTransport(nodes[0].opts)
		empty.opts.Secret = nil
		if _, err := empty.dial(t.Context(), "new+", ForCLI); !IsWrongSecret(err) {
			t.Errorf("with an empty secret: %v", err)
		}
	})
}
