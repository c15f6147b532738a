package cluster

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
)

// joinPath is the endpoint at which a node asks to join the cluster.
const joinPath = "/join"

// joinResponse is the response to a successful request to joinPath or newEpochPath.
type joinResponse struct {
	ClusterID string      `json:"Cluster"`
	NodeID    uint64      `json:"Number"`
	Nodes     []meta.Node `json:"Nodes"`
}

// handleJoin adds the requesting node to the cluster. The node is empty, so it always gets a new
// node ID: under an old ID the other nodes would rely on data that it no longer has.
func (n *Node) handleJoin(r *http.Request) (*joinResponse, error) {
	hello, b := callerOf(r), n.broker
	if n.hasAbandonedPeers() {
		return nil, notReady("this node is still removing the lost members after force_boot --alone")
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
		return nil, err
	}
	tags, placementTag := parseJoinQuery(r.URL.Query())
	_ = b.Replicas.SetTags(r.Context(), nodeID, tags, placementTag) // after a failure, the node stores them itself
	n.opt.Logger.Info("node joined the cluster", "node", hello.Name, "address", hello.Address)
	return &joinResponse{n.clusterID(), nodeID, b.Nodes.List()}, nil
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
		if !clocks.Sleep(retryInterval, ctx.Done()) {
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
