package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/leveretmq/leveret/cluster/transport"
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

// Handle registers h for HTTP requests from other members whose path starts with prefix.
func (n *Node) Handle(prefix string, h http.Handler) {
	n.mux.Handle(prefix, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hello, _ := r.Context().Value(helloKey{}).(transport.Hello)
		if hello.ClusterID == "" { // the caller has not joined a cluster yet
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

// getJSON decodes another node's response to a GET request into v. It waits for surveyTimeout at most.
func getJSON(ctx context.Context, n *Node, node, path string, v any) error {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node"+path, nil)
	if err != nil {
		return err
	}
	r.Host = node
	response, err := n.RoundTrip(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("node %s responded with %s", node, response.Status)
	}
	return json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(v)
}
