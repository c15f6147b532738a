package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/remote"
)

// rebalancePath is the endpoint for the coordinator of automatic rebalancing. GET returns a
// rebalanceStatus, and POST carries out a stepRequest. Nodes of protocol 1 do not have it, and
// neither do nodes on which rebalancing is turned off.
const rebalancePath = "/rebalance"

const (
	stepTimeout     = 15 * time.Second // for asking all nodes and carrying out one step
	maxRebalanceDoc = 1 << 10          // bytes in a request or response
	// copyMargin is the disk headroom that a new replica needs, as a multiple of its queue's size. A
	// disk alarm would block the publishers of all nodes.
	copyMargin = 2
)

// rebalanceStatus tells the coordinator whether a node is ready for a step.
type rebalanceStatus struct {
	Stable       bool  `json:"stable"` // the node has seen no trouble for the configured delay
	DiskHeadroom int64 `json:"disk_headroom"`
}

// stepRequest asks the leader of a queue to carry out a balance.Step.
type stepRequest struct {
	Queue        uint64 `json:"queue"`
	From         uint64 `json:"from"`
	To           uint64 `json:"to"`
	MoveReplica  bool   `json:"move_replica"`
	DiskHeadroom int64  `json:"disk_headroom"` // of the node To
}

// isUpgraded reports whether the latest session with the node uses protocol 2 or later.
func (p *peer) isUpgraded() bool { return p.Protocol() >= remote.Protocol2 }

// register serves rebalancePath.
func (r *rebalancer) register() {
	r.n.Handle(rebalancePath, http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		if in.Method == http.MethodGet {
			_ = json.NewEncoder(w).Encode(r.status()) // The caller notices a truncated response.
			return
		}
		var step stepRequest
		err := json.NewDecoder(io.LimitReader(in.Body, maxRebalanceDoc)).Decode(&step)
		if err == nil {
			err = r.n.takeStep(in.Context(), step)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}))
}

// status returns this node's status. It checks the members again, because the last check may be a
// second old. It may be called from any goroutine.
func (r *rebalancer) status() rebalanceStatus {
	s := rebalanceStatus{Stable: r.stable.Load(), DiskHeadroom: r.opt.DiskHeadroom()}
	healthy, _ := r.memberHealth()
	for _, ok := range healthy {
		s.Stable = s.Stable && ok
	}
	return s
}

// statusOf returns the status of a member, which may be this node.
func (r *rebalancer) statusOf(ctx context.Context, node uint64) (s rebalanceStatus, err error) {
	if node == r.n.NodeID() {
		return r.status(), nil
	}
	body, err := r.call(ctx, node, http.MethodGet, nil)
	if err == nil {
		err = json.Unmarshal(body, &s)
	}
	return s, err
}

// requestStep has a member, which may be this node, carry out a step. That member logs the result.
func (r *rebalancer) requestStep(ctx context.Context, node uint64, step stepRequest) error {
	if node == r.n.NodeID() {
		return r.n.takeStep(ctx, step)
	}
	body, err := json.Marshal(step)
	if err == nil {
		_, err = r.call(ctx, node, http.MethodPost, body)
	}
	return err
}

// call sends a request to rebalancePath on another node, and returns the body of the response.
func (r *rebalancer) call(ctx context.Context, node uint64, method string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://node"+rebalancePath, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Host = r.n.nodeName(node)
	response, err := r.n.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("node %s responded with %s", request.Host, response.Status)
	}
	return io.ReadAll(io.LimitReader(response.Body, maxRebalanceDoc))
}

// takeStep carries out a step for a queue that this node leads, and logs the result.
func (n *Node) takeStep(ctx context.Context, step stepRequest) (err error) {
	q, ok := n.broker.LedQueue(step.Queue)
	if !ok {
		return errors.New("this node does not lead the queue")
	}
	log := n.opt.Logger.With("vhost", q.VHost, "queue", q.Name, "to", n.nodeName(step.To))
	switch {
	case q.Redriving:
		err = errors.New("a redrive from the queue is running")
	case step.MoveReplica:
		if err = n.moveFollower(ctx, step, q.Bytes); err == nil {
			log.Info("rebalancing: moving a queue replica to a node that leads too few queues",
				"from", n.nodeName(step.From), "bytes", q.Bytes)
		}
	default:
		if err = n.replicas.HandOver(step.Queue, step.To); err == nil {
			log.Info("rebalancing: transferred a queue leader, because this node leads more than its share")
		}
	}
	if err != nil {
		log.Info("rebalancing: skipped a queue; will retry later", "reason", err)
		return err
	}
	n.broker.Replicas.CountRebalanceStep(step.MoveReplica)
	return nil
}

// moveFollower changes the definition of a queue of the given size so that a new replica replaces a
// follower. The Raft group removes the follower only after the new replica has caught up and become
// a voter, so the queue never has fewer replicas than before.
func (n *Node) moveFollower(ctx context.Context, step stepRequest, size int64) error {
	if size > step.DiskHeadroom/copyMargin {
		return fmt.Errorf("the other node has too little free disk space for %d bytes of messages", size)
	}
	if err := n.replicas.CheckInSync(step.Queue); err != nil {
		return err
	}
	changed := false // an operator or a policy may have changed the queue since the step was planned
	err := n.broker.Replicas.PlaceReplicas(ctx, step.Queue, func(def *meta.Queue, p broker.Placement) []uint64 {
		l := broker.LayoutOf(def, p)
		at := slices.Index(l.Nodes, step.From)
		if l.Pinned || l.Reconfiguring || at < 0 || slices.Contains(l.Nodes, step.To) ||
			!n.broker.Features.Supports(feature.ReplicaLayout) {
			return nil
		}
		l.Nodes[at], changed = step.To, true
		return l.Nodes
	})
	if err == nil && !changed {
		err = errors.New("the replicas of the queue have changed")
	}
	return err
}
