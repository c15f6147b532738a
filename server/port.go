package server

import (
	"context"
	"errors"
	"net"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/persistence"
)

// openStandby opens Cluster.Port for a standalone node that has a secret. The node does not need the
// port to serve clients, so a failure is only logged.
func (s *Server) openStandby(ctx context.Context) {
	c := s.opt.Cluster
	switch {
	case c.Port == nil:
	case len(c.Secret) == 0 || s.opt.DataDir == "" || c.Refusal != nil:
		c.Port.Release()
	default:
		o := cluster.Options{Name: s.opt.NodeName, Secret: c.Secret, AcceptedSecret: c.AcceptedSecret, TLS: c.TLS}
		if err := c.Port.Open(hostnet.With(ctx, s.opt.Trial.Network), c.defaultListen(), o); err != nil {
			s.opt.Logger.Warn("cannot open the inter-node port, so other nodes cannot join this node and remote CLI tools cannot reach it; "+
				"free the port, or set RABBITMQ_DIST_PORT or distribution.listener.port_range.min", "err", err)
			return
		}
		if !cluster.LeftOnPurpose(s.opt.Trial.FS) {
			c.Port.SetStandalone(s.watchClaims())
		}
		s.opt.Logger.Info("this node is standalone, and accepts joins and CLI tools that have its secret on the inter-node port",
			"address", c.Port.Addr().String())
	}
}

// openPort opens the inter-node port for a cluster node, and stores its listener in o. A stopped
// node passes false for accept.
func (s *Server) openPort(ctx context.Context, o *cluster.Options, accept bool) (err error) {
	c := s.opt.Cluster
	if c.Refusal != nil {
		return c.Refusal
	}
	address := s.configuredListen
	if address == "" {
		// The other members dial the port with which this node joined, whatever the default is now.
		if address, err = cluster.KeepStoredPort(s.meta, c.defaultListen()); err != nil {
			return err
		}
	}
	ctx = hostnet.With(ctx, s.opt.Trial.Network)
	network := hostnet.Of(ctx)
	o.Dial = func(ctx context.Context, to string) (net.Conn, error) { return network.DialContext(ctx, "tcp", to) }
	if c.Port == nil {
		o.Listener, err = network.Listen(ctx, "tcp", address)
	} else if err = c.Port.Open(ctx, address, *o); err == nil {
		c.Port.Attach(o, accept)
	}
	if err != nil {
		return &ListenError{protocolClustering, err}
	}
	return nil
}

// claimedKey returns the metadata key under which a standalone node stores the error with which a cluster has stopped
// it. Unlike the mark of a forgotten member, it does not keep a node without data from joining.
func claimedKey() []byte { return []byte{incarnationKey, 'c'} }

// watchClaims returns the function that stops this standalone node, also across restarts. It does not block.
func (s *Server) watchClaims() (stop func(error)) {
	claimed, stop := context.WithCancelCause(context.Background())
	s.wg.Go(func() { // exits at the first claim, or at shutdown
		select {
		case <-claimed.Done():
			reason, _ := errors.AsType[cluster.ForgottenError](context.Cause(claimed))
			s.fail(errors.Join(reason, s.meta.Commit([]persistence.Change{{Key: claimedKey(), Value: []byte(reason)}})))
		case <-s.stopped:
		}
	})
	return stop
}

// checkClaimed returns the stored error of a claimed node. It deletes the error once the node is no longer standalone,
// or the operator has released it.
func (s *Server) checkClaimed(reason cluster.ForgottenError) error {
	switch {
	case reason == "":
		return nil
	case s.clusterNode != nil || cluster.LeftOnPurpose(s.opt.Trial.FS):
		return s.meta.Commit([]persistence.Change{{Key: claimedKey()}})
	}
	return reason
}
