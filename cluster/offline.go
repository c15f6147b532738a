package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/nodecall"
	"github.com/leveretmq/leveret/persistence"
)

// This file changes the membership of a stopped node. Its transport only sends requests, and
// accepts no connections.

// Errors of JoinOffline for a node that must be reset before it can join.
var (
	ErrOtherCluster = errors.New("the node belongs to another cluster; to join this one, run reset first, which deletes the node's data")
	ErrHasData      = errors.New("the node has data of its own, which joining would discard; to join, run reset first, which deletes that data")
)

// Membership is the place in a cluster that a stopped node has been given, but has not stored yet.
type Membership struct {
	granted joinResponse
	// NeedsReset is true if the node's data directory must be emptied before Store.
	NeedsReset bool
}

// Store makes the node with the given metadata store a member.
func (m *Membership) Store(store persistence.Meta) error {
	return identity{m.granted.ClusterID, m.granted.NodeID}.store(store, m.granted.Nodes)
}

// JoinOffline asks the target to add a stopped node to its cluster. The node must not have other
// members, and disposable must accept its definitions. JoinOffline returns nil and no error if the
// two nodes are already in the same cluster, because that succeeds in RabbitMQ.
func JoinOffline(ctx context.Context, o Options, t Target, disposable func(*meta.State) bool) (*Membership, error) {
	stored, err := loadState(o.Store)
	others := slices.DeleteFunc(slices.Clone(stored.nodes),
		func(n meta.Node) bool { return n.Forgotten || n.ID == stored.nodeID })
	known := slices.IndexFunc(others, func(n meta.Node) bool {
		return n.Name == t.Name || slices.Contains(t.Addresses, n.Address) && t.isNamed(n.Name)
	})
	switch {
	case err != nil:
	case stored.forgotten != "":
		err = stored.forgotten
	case known >= 0:
		return nil, checkStillMember(ctx, o, stored, others[known].Address)
	case len(others) > 0:
		return nil, checkSameCluster(ctx, o, stored, t)
	case !disposable(stored.definitions):
		err = ErrHasData
	}
	if err != nil {
		return nil, errors.Join(err, o.Listener.Close())
	}
	tr, err := openOfflineTransport(o, stored)
	if err != nil {
		return nil, err
	}
	got, err := requestMembership(ctx, tr, t)
	if err = errors.Join(err, tr.Close()); err != nil {
		return nil, err
	}
	return &Membership{granted: got, NeedsReset: stored.hasData || stored.clusterID != ""}, nil
}

// locate returns the address and the handshake of the target. It sends no request.
func (t Target) locate(ctx context.Context, tr *transport.Transport) (found string, hello transport.Hello, err error) {
	c, err := t.dial(func(address string) (*transport.Conn, error) {
		found = address
		c, err := tr.DialHTTP(ctx, "tcp", address)
		conn, _ := c.(*transport.Conn) // nil after an error
		return conn, err
	})
	if err != nil {
		return "", hello, err
	}
	_ = c.Close() // nothing was sent
	return found, c.Hello, nil
}

const (
	joinRetryInterval = 200 * time.Millisecond
	// maxInterruptedJoins limits the retries after broken connections. A target that restarts its
	// broker breaks a connection once, but a target with other TLS settings breaks all of them.
	maxInterruptedJoins = 3
)

// requestMembership asks the target to add this node. It waits for a target that is starting, as a
// standalone node does after the first request.
func requestMembership(ctx context.Context, tr *transport.Transport, t Target) (got joinResponse, err error) {
	for interrupted := 0; ; {
		var address string
		if address, _, err = t.locate(ctx, tr); err == nil {
			got, err = callMember[joinResponse](ctx, tr, address, joinPath)
		}
		status := nodecall.StatusOf(err)
		if status != http.StatusServiceUnavailable { // the target is not just starting
			interrupted++
		}
		if err == nil || status == http.StatusConflict || isDialError(err) || transport.IsWrongSecret(err) ||
			interrupted > maxInterruptedJoins {
			return got, err
		}
		if !clocks.Sleep(joinRetryInterval, ctx.Done()) {
			return got, fmt.Errorf("the other node was not ready in time; check its log, and run join_cluster again: %w", err)
		}
	}
}

// checkSameCluster returns an error unless the target is a member of this node's cluster. It may be
// a member under another host name, or may have joined since this node stopped.
func checkSameCluster(ctx context.Context, o Options, stored storedState, t Target) error {
	tr, err := openOfflineTransport(o, stored)
	if err != nil {
		return err
	}
	address, hello, err := t.locate(ctx, tr)
	switch {
	case err != nil: // the target's cluster is unknown, so do not advise a reset
	case hello.ClusterID != stored.clusterID:
		err = ErrOtherCluster
	default:
		err = askIfForgotten(ctx, tr, stored, address)
	}
	return errors.Join(err, tr.Close())
}

// KeepStoredPort returns address with the port that the cluster has stored for this node. It returns
// address itself for a node that is not a member.
func KeepStoredPort(store persistence.Meta, address string) (string, error) {
	stored, err := loadState(store)
	if err != nil {
		return "", err
	}
	own := stored.definitions.Nodes[stored.nodeID]
	if stored.clusterID == "" || own == nil {
		return address, nil
	}
	host, _, err := net.SplitHostPort(address)
	if _, port, splitErr := net.SplitHostPort(own.Address); err == nil && splitErr == nil {
		address = net.JoinHostPort(host, port)
	}
	return address, err
}

// checkStillMember returns a ForgottenError if the member at address reports that this node was
// removed.
func checkStillMember(ctx context.Context, o Options, stored storedState, address string) error {
	tr, err := openOfflineTransport(o, stored)
	if err != nil {
		return err
	}
	return errors.Join(askIfForgotten(ctx, tr, stored, address), tr.Close())
}

func askIfForgotten(ctx context.Context, tr *transport.Transport, stored storedState, address string) error {
	_, err := callMember[uint64](ctx, tr, address, diskGenerationPath+stored.query())
	if forgotten, ok := errors.AsType[ForgottenError](err); ok {
		return forgotten
	}
	return nil // the member may be down; the next start asks again
}

// LeaveOffline asks the other members to remove a stopped node from the cluster permanently. It
// does nothing if the node is not in a cluster, or is its only member.
func LeaveOffline(ctx context.Context, o Options) error {
	stored, err := loadState(o.Store)
	if err != nil || stored.clusterID == "" {
		return errors.Join(err, o.Listener.Close())
	}
	tr, err := openOfflineTransport(o, stored)
	if err != nil {
		return err
	}
	var errs []error
	for _, n := range stored.nodes {
		if n.Forgotten || n.ID == stored.nodeID {
			continue
		}
		_, err := callMember[struct{}](ctx, tr, n.Address, leavePath+stored.query())
		if err == nil {
			return tr.Close()
		}
		errs = append(errs, fmt.Errorf("%s: %w", n.Name, err))
	}
	return errors.Join(append(errs, tr.Close())...)
}

// openOfflineTransport opens a transport through which a stopped node sends requests to members. It
// closes o.Listener if it fails.
func openOfflineTransport(o Options, stored storedState) (*transport.Transport, error) {
	store := func(n uint64) error { return storeIncarnation(o.Store, n) }
	incarnation, err := transport.NextIncarnation(time.Now(), stored.incarnation, store)
	if err != nil {
		return nil, errors.Join(err, o.Listener.Close())
	}
	tr, err := transport.Open(transport.Options{Name: o.Name, Address: o.Address, Incarnation: incarnation,
		StoreIncarnation: store, Secret: o.Secret,
		Listener: o.Listener, Dial: o.Dial, TLS: o.TLS, Logger: o.Logger})
	if err != nil {
		return nil, errors.Join(err, o.Listener.Close())
	}
	return tr, nil
}
