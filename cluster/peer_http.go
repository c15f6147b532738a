package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/cluster/bootstrap"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/nodecall"
)

// PeerInfo describes another node of the cluster.
type PeerInfo struct {
	Name, Address string
	ID            uint64
	Up            bool // the node is connected and not suspect
}

// Peers returns the other members of the cluster, sorted by name.
func (n *Node) Peers() (all []PeerInfo) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peersByName {
		if !n.forgottenIDs[p.id] {
			all = append(all, PeerInfo{p.name, p.address, p.id, p.isResponsive()})
		}
	}
	slices.SortFunc(all, func(x, y PeerInfo) int { return cmp.Compare(x.Name, y.Name) })
	return all
}

// startHTTPServer starts serving HTTP requests from other nodes. The callers of these paths need not be members.
func (n *Node) startHTTPServer() {
	n.mux.Handle(bootstrap.Path, n.discovery)
	n.mux.Handle("POST "+joinPath, handleAsMember(n, n.handleJoin))
	n.mux.Handle("POST "+leavePath, handleAsMember(n, n.handleLeave))
	n.mux.Handle("POST "+newEpochPath, handleAsMember(n, n.handleNewEpoch))
	n.mux.Handle("POST "+lossesPath, handleAsMember(n, n.handleLosses))
	n.mux.Handle("POST "+diskGenerationPath, nodecall.Handle(n.handleGenerationQuery))
	n.mux.Handle("POST "+recoveryPath, nodecall.Handle(n.handleRecovery))
	n.mux.Handle("POST "+meetPath, nodecall.Handle(n.meeting.handleMeet))
	n.mux.Handle("POST "+copiesPath, nodecall.Handle(n.restored.handleCopies))
	n.mux.Handle("POST "+verifyPath, nodecall.Handle(n.restored.handleVerify))
	n.httpServer = newHTTPServer(n.mux)
	n.tasks.Go(func() { _ = n.httpServer.Serve(n.transport.HTTP()) }) // ends at Close
}

// helloKey is the context key for the transport.Hello of an HTTP request's connection.
type helloKey struct{}

// newHTTPServer returns a server for whose requests callerOf works.
func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if c, ok := c.(*transport.Conn); ok {
				return context.WithValue(ctx, helloKey{}, c.Hello)
			}
			return ctx
		}}
}

// callerOf returns the handshake of the node that has sent r.
func callerOf(r *http.Request) transport.Hello {
	hello, _ := r.Context().Value(helloKey{}).(transport.Hello)
	return hello
}

// notReady returns the refusal of a call that may succeed when it is repeated.
func notReady(text string) error {
	return nodecall.WithStatus(http.StatusServiceUnavailable, errors.New(text))
}

var errNoMember = notReady("this node is not a member of a cluster yet")

// handleAsMember is like nodecall.Handle, but refuses calls until this node is a member. serve may use n.broker.
func handleAsMember[T any](n *Node, serve func(*http.Request) (T, error)) http.Handler {
	return nodecall.Handle(func(r *http.Request) (none T, _ error) {
		n.mu.Lock()
		isMember := n.group != nil && n.broker != nil && n.self.clusterID != ""
		n.mu.Unlock()
		if !isMember || n.bootstraps && n.transport.Hello().ClusterID == "" || callerOf(r).Name == "" {
			return none, errNoMember
		}
		return serve(r)
	})
}

// queryNumber returns a parameter of a request's query.
func queryNumber(r *http.Request, name string) (uint64, error) {
	number, err := strconv.ParseUint(r.URL.Query().Get(name), 10, 64)
	return number, nodecall.WithStatus(http.StatusBadRequest, err)
}

// Handle registers h for HTTP requests from other members that match a pattern of http.ServeMux.
func (n *Node) Handle(pattern string, h http.Handler) {
	n.mux.Handle(pattern, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if callerOf(r).ClusterID == "" { // the caller has not joined a cluster yet
			http.Error(w, "only cluster members may use this endpoint", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	}))
}

// RoundTrip implements http.RoundTripper. It sends the request to the node whose name is r.Host.
func (n *Node) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	p := n.peersByName[r.Host]
	up, address := p != nil && p.isResponsive(), ""
	if p != nil {
		address = p.address
	}
	n.mu.Unlock()
	if !up {
		return nil, fmt.Errorf("node %s cannot be reached", r.Host)
	}
	r = r.Clone(r.Context())
	r.URL.Scheme, r.URL.Host, r.Host = "http", address, ""
	return n.httpTransport.RoundTrip(r)
}

// askPeer sends a GET request to a running member. It waits for surveyTimeout at most.
func askPeer[T any](ctx context.Context, n *Node, node, path string) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	return nodecall.Call[T](ctx, n, http.MethodGet, node, path, nil)
}

// callMember sends a POST request to the member at an address, and needs no session with it. If the member refuses,
// the error is the member's own text, as a ForgottenError if this node was removed.
func callMember[T any](ctx context.Context, tr *transport.Transport, address, path string) (T, error) {
	via := &http.Transport{DialContext: tr.DialHTTP, DisableKeepAlives: true}
	got, err := nodecall.Call[T](ctx, via, http.MethodPost, address, path, nil)
	// A node that identifies itself as a member is already refused in the handshake.
	if refusal, ok := errors.AsType[*transport.Refusal](err); ok && refusal.Reason == reasonForgotten {
		err = ForgottenError(refusal.Text)
	} else if nodecall.StatusOf(err) == http.StatusGone {
		err = ForgottenError(err.Error())
	}
	return got, err
}
