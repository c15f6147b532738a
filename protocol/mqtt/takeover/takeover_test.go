package takeover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// network connects the registries of a test. The name of a node is its index.
type network struct {
	nodes    []*Registry
	handlers []http.Handler
	delay    func(to int) time.Duration // of each request and each response
	requests atomic.Int64
}

// withNetwork runs test in a synctest bubble, and then checks that the registries have no goroutines left.
func withNetwork(t *testing.T, size int, test func(t *testing.T, n *network)) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{delay: func(int) time.Duration { return time.Millisecond }}
		for i := range size {
			r := New(Options{Transport: n, Peers: func() (names []string) {
				for j := range size {
					if j != i {
						names = append(names, strconv.Itoa(j))
					}
				}
				return names
			}})
			defer r.Close()
			n.nodes, n.handlers = append(n.nodes, r), append(n.handlers, r)
		}
		test(t, n)
	})
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	n.requests.Add(1)
	to, _ := strconv.Atoi(r.Host)
	w := httptest.NewRecorder()
	for _, arrive := range []func(){func() { n.handlers[to].ServeHTTP(w, r) }, func() {}} {
		select {
		case <-time.After(n.delay(to)):
			arrive()
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	return w.Result(), nil
}

// connection is a Holder that releases its claim some time after a takeover.
type connection struct {
	closeTime  time.Duration
	claim      *Claim
	granted    chan struct{} // closed once claim is set
	takeOvers  atomic.Int32
	cleanStart atomic.Bool
	released   atomic.Bool
}

func (c *connection) TakeOver(reason Reason) {
	c.takeOvers.Add(1)
	c.cleanStart.Store(reason == CleanStart)
	time.AfterFunc(c.closeTime, func() {
		<-c.granted
		c.released.Store(true)
		c.claim.Release()
	})
}

func connect(r *Registry, id string, closeTime time.Duration) (c *connection, err error) {
	c = &connection{closeTime: closeTime, granted: make(chan struct{})}
	defer close(c.granted)
	c.claim, err = r.Claim(context.Background(), Client{VHost: "/", ID: id, CleanStart: true}, c)
	return c, err
}

func mustConnect(t *testing.T, r *Registry, id string, closeTime time.Duration) *connection {
	t.Helper()
	c, err := connect(r, id, closeTime)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestClaimWaitsForTheRelease(t *testing.T) {
	for name, to := range map[string]int{"same node": 0, "other node": 1} {
		t.Run(name, func(t *testing.T) {
			withNetwork(t, 3, func(t *testing.T, n *network) {
				old := mustConnect(t, n.nodes[0], "a", 3*responseTimeout)
				other := mustConnect(t, n.nodes[0], "b", 0)
				elsewhere := &connection{}
				if _, err := n.nodes[0].Claim(t.Context(), Client{VHost: "vhost", ID: "a"}, elsewhere); err != nil {
					t.Fatal(err)
				}
				now := mustConnect(t, n.nodes[to], "a", 0)
				if !old.released.Load() || old.takeOvers.Load() != 1 || !old.cleanStart.Load() {
					t.Errorf("the old connection: released %t, %d takeovers, clean start %t",
						old.released.Load(), old.takeOvers.Load(), old.cleanStart.Load())
				}
				if other.takeOvers.Load()+elsewhere.takeOvers.Load()+now.takeOvers.Load() != 0 {
					t.Error("a connection with another client ID or virtual host, or the new one, was closed")
				}
				now.claim.Release()
				now.claim.Release()
				if left := len(n.nodes[0].claims) + len(n.nodes[1].claims); left != 2 {
					t.Errorf("%d client IDs have claims, want 2", left)
				}
			})
		})
	}
}

func TestClaimGivesUp(t *testing.T) {
	for name, to := range map[string]int{"same node": 0, "other node": 1} {
		t.Run("on a stuck connection, "+name, func(t *testing.T) {
			withNetwork(t, 2, func(t *testing.T, n *network) {
				mustConnect(t, n.nodes[0], "a", time.Hour)
				start := time.Now()
				if mustConnect(t, n.nodes[to], "a", 0); time.Since(start) != releaseTimeout {
					t.Errorf("waited %v, want %v", time.Since(start), releaseTimeout)
				}
			})
		})
	}
	t.Run("on a slow node, which still closes its connection", func(t *testing.T) {
		withNetwork(t, 3, func(t *testing.T, n *network) {
			old := mustConnect(t, n.nodes[0], "a", 0)
			n.delay = func(to int) time.Duration { return map[int]time.Duration{0: 2 * responseTimeout}[to] }
			start := time.Now()
			if mustConnect(t, n.nodes[1], "a", 0); time.Since(start) != responseTimeout {
				t.Errorf("waited %v, want %v", time.Since(start), responseTimeout)
			}
			if <-time.After(time.Minute); !old.released.Load() {
				t.Error("the old connection is still open")
			}
		})
	})
	t.Run("when its context ends", func(t *testing.T) {
		withNetwork(t, 2, func(t *testing.T, n *network) {
			mustConnect(t, n.nodes[0], "a", time.Hour)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := n.nodes[1].Claim(ctx, Client{VHost: "/", ID: "a", CleanStart: true}, &connection{})
			if !errors.Is(err, context.DeadlineExceeded) || len(n.nodes[1].claims) != 0 {
				t.Errorf("got %v, and %d claims are left", err, len(n.nodes[1].claims))
			}
		})
	})
}

func TestLateRequestSparesALaterConnection(t *testing.T) {
	withNetwork(t, 2, func(t *testing.T, n *network) {
		n.delay = func(to int) time.Duration { return map[int]time.Duration{0: 2 * responseTimeout}[to] }
		first := mustConnect(t, n.nodes[1], "a", 0)
		second := mustConnect(t, n.nodes[0], "a", 0)
		if <-time.After(time.Minute); !first.released.Load() || second.takeOvers.Load() != 0 {
			t.Errorf("first released: %t; takeovers of the second: %d", first.released.Load(), second.takeOvers.Load())
		}
	})
}

// The second node has missed the first claim, as after a restart, and its clock is behind.
func TestNewConnectionWinsDespiteItsClock(t *testing.T) {
	withNetwork(t, 2, func(t *testing.T, n *network) {
		n.nodes[0].now = func() time.Time { return time.Now().Add(time.Hour) }
		n.handlers[1] = http.NotFoundHandler()
		old := mustConnect(t, n.nodes[0], "a", 0)
		if mustConnect(t, n.nodes[1], "a", 0); !old.released.Load() {
			t.Error("the old connection is still open")
		}
	})
}

func TestExactlyOneRacingClaimSurvives(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 300, 60) {
		withNetwork(t, 1+int(seed%3), func(t *testing.T, n *network) {
			var mu sync.Mutex // guards rng and granted
			var granted []*connection
			rng := rand.New(rand.NewPCG(seed, 0))
			random := func(limit time.Duration) time.Duration {
				mu.Lock()
				defer mu.Unlock()
				return time.Duration(rng.Int64N(int64(limit/time.Millisecond))) * time.Millisecond
			}
			n.delay = func(int) time.Duration { return random(20 * time.Millisecond) }
			for _, r := range n.nodes {
				skew := random(100 * time.Millisecond)
				r.now = func() time.Time { return time.Now().Add(skew) }
			}
			isOpen := func(c *connection) bool { return !c.released.Load() }
			var all sync.WaitGroup
			for i := range 2 + int(seed%7) {
				all.Go(func() {
					<-time.After(random(60 * time.Millisecond))
					c, err := connect(n.nodes[i%len(n.nodes)], "a", random(50*time.Millisecond))
					mu.Lock()
					defer mu.Unlock()
					switch {
					case err == nil && slices.ContainsFunc(granted, isOpen):
						t.Errorf("seed %d: a claim was granted before an earlier one was released", seed)
					case err != nil && (err != ErrLost || c.takeOvers.Load() > 0):
						t.Errorf("seed %d: got %v after %d takeovers", seed, err, c.takeOvers.Load())
					}
					if err == nil {
						granted = append(granted, c)
					}
				})
			}
			all.Wait()
			<-time.After(time.Minute)
			if open := slices.DeleteFunc(granted, func(c *connection) bool { return !isOpen(c) }); len(open) != 1 {
				t.Errorf("seed %d: %d connections survive", seed, len(open))
			}
		})
	}
}

func TestConcurrentClaimsShareRequests(t *testing.T) {
	withNetwork(t, 2, func(t *testing.T, n *network) {
		const clients = maxBatch + 100
		var old [clients]*connection
		for _, r := range n.nodes {
			var all sync.WaitGroup
			for i := range clients {
				all.Go(func() {
					c, err := connect(r, fmt.Sprint(i), time.Millisecond)
					if err != nil || old[i] != nil && !old[i].released.Load() {
						t.Errorf("client %d: got %v, or its old connection is still open", i, err)
					}
					old[i] = c
				})
			}
			all.Wait()
		}
		if got := n.requests.Load(); got > 6 {
			t.Errorf("%d claims needed %d HTTP requests, want at most 6", 2*clients, got)
		}
	})
}

func TestInvalidBatchIsRefused(t *testing.T) {
	r := New(Options{})
	defer r.Close()
	for _, size := range []int{1, requestBytes + 1, (maxBatch + 1) * requestBytes} {
		w := httptest.NewRecorder()
		r.ServeHTTP(w, httptest.NewRequest(http.MethodPost, Path, bytes.NewReader(make([]byte, size))))
		if w.Code != http.StatusBadRequest {
			t.Errorf("%d bytes: got status %d", size, w.Code)
		}
	}
}

func TestClaimsAreRepeatedAfterAPartition(t *testing.T) {
	withNetwork(t, 2, func(t *testing.T, n *network) {
		var cut atomic.Bool
		n.delay = func(int) time.Duration {
			if cut.Load() {
				return time.Hour
			}
			return time.Millisecond
		}
		old, other := mustConnect(t, n.nodes[0], "a", 0), mustConnect(t, n.nodes[0], "b", 0)
		cut.Store(true)
		newer := mustConnect(t, n.nodes[1], "a", 0)
		<-time.After(time.Minute)
		cut.Store(false)
		<-time.After(2 * batchTimeout)
		if !old.released.Load() || newer.released.Load() || other.released.Load() {
			t.Errorf("closed: old %t, newer %t, other %t", old.released.Load(), newer.released.Load(), other.released.Load())
		}
		if n.nodes[0].HasSuccessor(t.Context(), "/", "a", old.claim.Stamp()) {
			t.Error("a client that may still be refused counts as a successor")
		}
		newer.claim.Accept()
		for _, want := range []bool{true, false} {
			if n.nodes[0].HasSuccessor(t.Context(), "/", "a", old.claim.Stamp()) != want {
				t.Errorf("HasSuccessor is not %t", want)
			}
			newer.claim.Release()
		}
	})
}

func TestOwnOnlySparesOtherUsers(t *testing.T) {
	withNetwork(t, 2, func(t *testing.T, n *network) {
		device := mustConnect(t, n.nodes[0], "a", 0)
		visitor := Client{VHost: "/", ID: "a", User: "visitor", OwnOnly: true}
		for _, r := range n.nodes {
			_, err := r.Claim(t.Context(), visitor, &connection{})
			if err != ErrForeign || device.takeOvers.Load() > 0 {
				t.Fatalf("got %v after %d takeovers", err, device.takeOvers.Load())
			}
		}
		same := &connection{granted: make(chan struct{})}
		var err error
		same.claim, err = n.nodes[1].Claim(t.Context(), Client{VHost: "/", ID: "a", OwnOnly: true}, same)
		if err != nil {
			t.Fatal(err)
		}
		close(same.granted)
		n.nodes[0].opt.MixedCluster = func() bool { return true } // an older node could not parse the request
		if _, err := n.nodes[0].Claim(t.Context(), visitor, &connection{}); err != nil || !same.released.Load() {
			t.Errorf("during an upgrade: got %v", err)
		}
	})
}
