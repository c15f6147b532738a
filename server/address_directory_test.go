package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// fakePeers are nodes that are up, by name. A nil handler never responds.
type fakePeers struct {
	handlers map[string]http.Handler
	requests atomic.Int64
}

func (f *fakePeers) Peers() (all []cluster.PeerInfo) {
	for name := range f.handlers {
		all = append(all, cluster.PeerInfo{Name: name, Up: true})
	}
	return all
}

func (f *fakePeers) RoundTrip(r *http.Request) (*http.Response, error) {
	f.requests.Add(1)
	if f.handlers[r.Host] == nil {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	f.handlers[r.Host].ServeHTTP(w, r)
	return w.Result(), nil
}

// TestAddressDirectory has a current node, a node without the protocol and a node that hangs.
func TestAddressDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		theirs := nodeAddresses{TLS: frontend.Address{Host: "current", Port: 5551}}
		current := &addressDirectory{name: "current", own: func() (nodeAddresses, bool) { return theirs, true }}
		peers := &fakePeers{handlers: map[string]http.Handler{"current": current, "old": http.NotFoundHandler(), "hung": nil}}
		var disabled atomic.Bool
		d := &addressDirectory{cluster: peers, name: "this", changed: make(chan struct{}, 1)}
		d.own = func() (nodeAddresses, bool) {
			if disabled.Load() {
				return nodeAddresses{}, false
			}
			return nodeAddresses{Plain: frontend.Address{Host: "this", Port: 5552}}, true
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go d.run(ctx)
		synctest.Wait()
		for node, want := range map[string]bool{"current": true, "old": false, "hung": false, "unknown": false} {
			a, known := d.lookUp(node, true)
			if _, plain := d.lookUp(node, false); plain || known != want || known && a != theirs.TLS {
				t.Errorf("%s: TLS address %v (known: %t), plain address known: %t", node, a, known, plain)
			}
		}
		if a, _ := current.lookUp("this", false); a.Port != 5552 {
			t.Errorf("the other node has learned %v", a)
		}

		disabled.Store(true)
		d.announce()
		synctest.Wait()
		if a, known := current.lookUp("this", false); known {
			t.Errorf("the other node still knows %v", a)
		}
		time.Sleep(time.Minute)
		before := peers.requests.Load()
		if time.Sleep(time.Hour); peers.requests.Load() != before {
			t.Error("a node without listeners keeps sending requests")
		}
	})
}
