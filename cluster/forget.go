package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/nodecall"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/persistence"
)

// ForgottenError means that the other nodes have removed this node from the cluster. Its value is
// their explanation. A forgotten node must not serve clients: it would confirm messages for queues
// that the cluster no longer has, and its reset would delete those messages. The same applies to a node
// that another cluster claims; see lost_membership.go.
type ForgottenError string

// Error implements error.
func (f ForgottenError) Error() string {
	return "this node accepts no clients, and keeps its data until it is reset: " + string(f)
}

// reasonForgotten refuses the connection of a node that was removed from the cluster.
const reasonForgotten transport.Reason = 129

// leavePath is the endpoint at which a stopped node asks to leave the cluster.
const leavePath = "/leave"

// Running reports whether the named node is this node or has a session with it.
func (n *Node) Running(name string) bool {
	if name == n.opt.Name {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peersByName[name]
	return p != nil && p.up
}

// Forget removes a stopped node from the cluster, and deletes the queues that exist only on that
// node.
func (n *Node) Forget(ctx context.Context, name string) error {
	if _, err := n.ForgetLosses(name); err != nil {
		return err
	}
	if err := n.forceSingleVoter(ctx, name); err != nil {
		return err
	}
	err := n.removeMember(ctx, name)
	if err != nil && n.group.Status().Leader == 0 {
		return fmt.Errorf("%w. Start the other nodes and try again. If a majority of the nodes is permanently lost, run stop_app, force_boot --alone and start_app on %s", err, n.opt.Name)
	}
	return err
}

// ForgetLosses returns the queues that Forget would delete or put at risk, or the error with which
// it would refuse.
func (n *Node) ForgetLosses(name string) ([]broker.QueueLoss, error) {
	if n.Running(name) {
		return nil, fmt.Errorf("RabbitMQ on node %s must be stopped with 'rabbitmqctl -n %s stop_app' before it can be removed",
			name, quote.Shell(name))
	}
	n.mu.Lock()
	b := n.broker
	n.mu.Unlock()
	return b.Nodes.ForgetNodeLosses(name)
}

// removeMember logs the queues that depend on a node, and then removes the node.
func (n *Node) removeMember(ctx context.Context, name string) error {
	losses, err := n.broker.Nodes.ForgetNodeLosses(name)
	if err != nil {
		return err
	}
	broker.LogLosses(n.opt.Logger, name, losses)
	if err := n.broker.ForgetNode(ctx, name); err != nil {
		return err
	}
	n.opt.Logger.Info("a node was removed from the cluster", "node", name)
	return nil
}

// forceSingleVoter lets this node change the metadata without the named node of a two-node cluster,
// which is being removed or has lost its data. It does nothing in a larger cluster.
func (n *Node) forceSingleVoter(ctx context.Context, name string) error {
	nodes := n.broker.Nodes.List()
	at := slices.IndexFunc(nodes, func(def meta.Node) bool { return def.Name == name })
	if len(nodes) != 2 || at < 0 {
		return nil
	}
	done := make(chan bool, 1)
	n.group.ForceSingleVoter(raftID(nodes[at].ID, nodes[at].StorageEpoch), func(ok bool) { done <- ok })
	if !<-done {
		return nil
	}
	for deadline := time.Now().Add(metadataTimeout); n.group.Status().Leader != n.ownRaftID() &&
		time.Now().Before(deadline); {
		// The election needs one fsync; without a leader a change would be refused.
		if !clocks.Sleep(10*time.Millisecond, ctx.Done()) {
			return ctx.Err()
		}
	}
	return nil
}

// requestingMember returns the name under which this cluster knows the stopped node that sent r.
// The node ID from the node's data directory identifies it, because its configured name may be
// another node's.
func (n *Node) requestingMember(r *http.Request) (name string, ok bool) {
	nodeID, err := queryNumber(r, "number")
	if err != nil || r.URL.Query().Get("cluster") != n.clusterID() {
		return "", false
	}
	for _, def := range n.broker.Nodes.List() {
		if def.ID == nodeID {
			return def.Name, true
		}
	}
	return "", false
}

// refuseForgotten returns the refusal that callMember turns into a ForgottenError.
func (n *Node) refuseForgotten(r *http.Request) error {
	return nodecall.WithStatus(http.StatusGone, errors.New(n.rejoinAdvice(callerOf(r).Name)))
}

// handleLeave removes the stopped node that sent the request from the cluster.
func (n *Node) handleLeave(r *http.Request) (json.RawMessage, error) {
	if name, ok := n.requestingMember(r); ok {
		if err := n.Forget(r.Context(), name); err != nil && !errors.Is(err, broker.ErrNoNode) {
			return nil, err
		}
	}
	return json.RawMessage("{}"), nil
}

// replaceMember forgets the member whose name an empty node wants to use, unless a queue depends on
// that member's data. The old disk may only be unmounted, so an operator must decide about such a
// queue.
func (n *Node) replaceMember(ctx context.Context, name string) error {
	if n.Running(name) {
		return fmt.Errorf("the cluster has a node %s that is running: give the new node a different node_name", name)
	}
	switch losses, err := n.ForgetLosses(name); {
	case errors.Is(err, broker.ErrNoNode):
		return nil
	case err != nil:
		return err
	case len(losses) > 0:
		return fmt.Errorf("the cluster has a node %s with %d durable queues, such as '%s' in vhost '%s': mount or restore its data directory, or delete those queues with forget_cluster_node %s",
			name, len(losses), losses[0].Name, losses[0].VHost, quote.Shell(name))
	}
	return n.Forget(ctx, name)
}

// disconnectForgotten marks a node as forgotten and closes the connection to it.
func (n *Node) disconnectForgotten(def meta.Node) {
	n.mu.Lock()
	p := n.peersByID[def.ID]
	known := n.forgottenIDs[def.ID]
	n.forgottenIDs[def.ID] = true
	// The transport identifies peers by name. If a new node with this name is known, it needs the
	// transport.Peer, but the current connection may still lead to the forgotten node.
	hasSuccessor := p != nil && n.hasSuccessor(p)
	n.mu.Unlock()
	if !known && n.replicas != nil { // nil while the node starts
		n.replicas.WakeReplicas()
	}
	if p == nil {
		return
	}
	switch conn := p.conn.Load(); {
	case conn == nil:
	case hasSuccessor:
		conn.Disconnect(uint32(def.ID))
	default:
		conn.Drop()
	}
}

// hasSuccessor reports whether a newer node has the name of p. n.mu must be held.
func (n *Node) hasSuccessor(p *peer) bool {
	for nodeID, next := range n.peersByID {
		if nodeID > p.id && next.name == p.name {
			return true
		}
	}
	return false
}

// admit decides whether to accept a connection. It refuses members that are forgotten, too old a
// version, or on a stale disk. Nodes without a cluster may only use HTTP, for example to join.
func (n *Node) admit(hello transport.Hello) error {
	switch {
	case n.hasForgotten(hello.ClusterID, uint64(hello.NodeID)):
		return &transport.Refusal{Reason: reasonForgotten, Text: n.rejoinAdvice(hello.Name)}
	case hello.ClusterID == "" && hello.Purpose != transport.ForHTTP:
		return errors.New("a node that is not a cluster member may only send HTTP requests")
	case hello.ClusterID == "":
		n.noteJoiner(&hello)
		return nil
	case hello.Purpose == transport.ForFrames:
		if err := n.checkProtocol(&hello); err != nil {
			return err
		}
	}
	return n.disk.checkGeneration(&hello)
}

// hasForgotten reports whether the given node was removed from this cluster.
func (n *Node) hasForgotten(clusterID string, nodeID uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return clusterID != "" && clusterID == n.self.clusterID && n.forgottenIDs[nodeID]
}

// ctlCommand starts each command in rejoinAdvice. The forgotten node, which may run another
// version, searches for this exact text; see saveForgotten.
const ctlCommand = "leveret ctl "

// rejoinAdvice returns the text that tells a forgotten node how to join again.
func (n *Node) rejoinAdvice(name string) string {
	return name + " was removed from the cluster; to join it again: " + rejoinCommands(n.opt.Name, n.opt.Address)
}

// rejoinCommands returns the commands that empty a node and join it to the member with this name and address.
func rejoinCommands(name, address string) string {
	own, _, _ := strings.Cut(name, "@")
	member := own + "@" + strings.TrimSuffix(address, ":25672") // the default port of join_cluster
	return fmt.Sprintf("%[1]sstop_app && %[1]sreset && %[1]sjoin_cluster %[2]s && %[1]sstart_app",
		ctlCommand, quote.Shell(member))
}

// checkForgotten is called when a peer refuses this node as forgotten. It asks all peers, and stops
// the node unless one of them still knows it as a member.
func (n *Node) checkForgotten() {
	ctx, cancel := n.untilClosed()
	defer cancel()
	if _, forgotten := n.queryDiskGeneration(ctx, math.MaxUint64); forgotten != "" {
		n.opt.OnFailure(n.saveForgotten(forgotten))
	}
}

// saveForgotten stores f, so that the node knows of its removal even if it starts without its
// peers, and returns it. It adds --data-dir to the commands in f, because the peers do not know
// this node's data directory.
func (n *Node) saveForgotten(f ForgottenError) error {
	f = ForgottenError(strings.ReplaceAll(string(f), ctlCommand, ctlCommand+"--data-dir "+quote.Shell(n.opt.Dir)+" "))
	return errors.Join(f, n.opt.Store.Commit([]persistence.Change{{Key: forgottenKey(), Value: []byte(f)}}))
}
