package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/bootstrap"
	"github.com/leveretmq/leveret/cluster/transport"
)

// joinPath is the endpoint at which a node asks to join the cluster.
const joinPath = "/join"

// joinResponse is the response to a successful request to joinPath or newEpochPath.
type joinResponse struct {
	ClusterID string      `json:"Cluster"`
	NodeID    uint64      `json:"Number"`
	Nodes     []meta.Node `json:"Nodes"`
}

// maxResponseBytes bounds the responses that callMember reads.
const maxResponseBytes = 1 << 20

// helloKey is the context key for the transport.Hello of an HTTP request's connection.
type helloKey struct{}

// startHTTPServer starts serving HTTP requests from other nodes.
func (n *Node) startHTTPServer() {
	n.mux.Handle(bootstrap.Path, n.discovery)
	n.mux.HandleFunc("POST "+joinPath, n.handleJoin)
	n.mux.HandleFunc("POST "+leavePath, n.handleLeave)
	n.mux.HandleFunc("POST "+newEpochPath, n.handleNewEpoch)
	n.mux.HandleFunc("POST "+diskGenerationPath, n.handleGenerationQuery)
	n.mux.HandleFunc("POST "+recoveryPath, n.handleRecovery)
	n.mux.HandleFunc("POST "+meetPath, n.meeting.handleMeet)
	n.mux.HandleFunc("POST "+copiesPath, n.restored.handleCopies)
	n.mux.HandleFunc("POST "+verifyPath, n.restored.handleVerify)
	n.mux.HandleFunc("POST "+lossesPath, n.handleLosses)
	n.httpServer = newHTTPServer(n.mux)
	n.tasks.Go(func() { _ = n.httpServer.Serve(n.transport.HTTP()) }) // ends at Close
}

// newHTTPServer returns a server whose requests carry the caller's handshake under helloKey.
func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if c, ok := c.(*transport.Conn); ok {
				return context.WithValue(ctx, helloKey{}, c.Hello)
			}
			return ctx
		}}
}

// beginRequest returns the caller's handshake and the broker. If this node is not a member yet, it
// responds with 503 and returns a nil broker.
func (n *Node) beginRequest(w http.ResponseWriter, r *http.Request) (transport.Hello, *broker.Broker) {
	hello, _ := r.Context().Value(helloKey{}).(transport.Hello)
	n.mu.Lock()
	b, self, open := n.broker, n.self, n.group != nil
	n.mu.Unlock()
	if !open || self.clusterID == "" || n.bootstraps && n.transport.Hello().ClusterID == "" || hello.Name == "" {
		http.Error(w, "this node is not a member of a cluster yet", http.StatusServiceUnavailable)
		return hello, nil
	}
	return hello, b
}

// handleJoin adds the requesting node to the cluster. The node is empty, so it always gets a new
// node ID: under an old ID the other nodes would rely on data that it no longer has.
func (n *Node) handleJoin(w http.ResponseWriter, r *http.Request) {
	hello, b := n.beginRequest(w, r)
	if b == nil {
		return
	}
	if n.hasAbandonedPeers() {
		http.Error(w, "this node is still removing the lost members after force_boot --alone", http.StatusServiceUnavailable)
		return
	}
	err := n.checkProtocol(&hello)
	if err == nil {
		err = n.replaceMember(r.Context(), hello.Name)
	}
	var nodeID uint64
	if err == nil {
		nodeID, err = b.Nodes.Add(r.Context(), hello.Name, hello.Address)
	}
	if err == nil { // this node may have lagged behind the change that excludes older nodes
		err = n.checkProtocol(&hello)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	tags, placementTag := parseJoinQuery(r.URL.Query())
	_ = b.Replicas.SetTags(r.Context(), nodeID, tags, placementTag) // after a failure, the node stores them itself
	n.opt.Logger.Info("node joined the cluster", "node", hello.Name, "address", hello.Address)
	_ = json.NewEncoder(w).Encode(joinResponse{n.clusterID(), nodeID, b.Nodes.List()})
}

// retryInterval is the pause before a failed membership operation is retried.
const retryInterval = time.Second

// joinCluster joins a cluster through the member at the address first. It retries until it
// succeeds, which requires a majority, or ctx ends. Every other attempt goes to the member that
// dialled this node last, because the first one may have stopped.
func (n *Node) joinCluster(ctx context.Context, clusterID, first string) error {
	for attempt := 0; ; attempt++ {
		address := first
		if hello, ok := n.transport.LastDialingMember(); ok && hello.ClusterID == clusterID && attempt%2 == 1 {
			address = hello.Address
		}
		err := n.requestJoin(ctx, address)
		if err == nil {
			return nil
		}
		n.opt.Logger.Warn("cannot join the cluster yet; retrying", "member", address, "err", err)
		n.opt.OnWaiting(fmt.Sprintf("%s to accept its join request: %v", address, err))
		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
			return fmt.Errorf("join the cluster of %s: %w", address, err)
		}
	}
}

func (n *Node) requestJoin(ctx context.Context, address string) error {
	got, err := callMember[joinResponse](ctx, n.transport, address, joinPath+joinQuery(&n.opt))
	if err != nil {
		return err
	}
	n.updatePeers(got.Nodes)
	return n.saveIdentity(identity{got.ClusterID, got.NodeID}, got.Nodes...)
}

// notReadyError is the response of a node that is still starting.
type notReadyError string

func (e notReadyError) Error() string { return string(e) }

// refusedError is the response of a node that has refused a request.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// callMember sends a POST request to a member and decodes its JSON response. If the member refuses,
// the error is the member's own text, as a ForgottenError if this node was removed.
func callMember[T any](ctx context.Context, tr *transport.Transport, address, path string) (got T, err error) {
	client := &http.Transport{DialContext: tr.DialHTTP, DisableKeepAlives: true}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+address+path, nil)
	if err != nil {
		return got, err
	}
	resp, err := client.RoundTrip(r)
	// A node that identifies itself as a member is already refused in the handshake.
	if refusal, ok := errors.AsType[*transport.Refusal](err); ok && refusal.Reason == reasonForgotten {
		return got, ForgottenError(refusal.Text)
	}
	if err != nil {
		return got, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return got, err
	}
	switch text := strings.TrimSpace(string(body)); resp.StatusCode {
	case http.StatusOK:
	case http.StatusGone:
		return got, ForgottenError(text)
	case http.StatusServiceUnavailable:
		return got, notReadyError(text)
	case http.StatusConflict:
		return got, refusedError(text)
	default:
		return got, errors.New(text)
	}
	return got, json.Unmarshal(body, &got)
}
