package cluster

import (
	"bytes"
	"errors"
	"net"
	"net/http"
	"sync"

	"github.com/leveretmq/leveret/cluster/bootstrap"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/nodecall"
)

// standby responds on a Port while no Node uses it. It has no timers, dials no node and stores
// nothing. It belongs to no cluster, so it refuses the sessions of members, and they treat this
// node as down just as if the port were closed.
//
// It outlives the node whose Options opened it, and must not keep them: their callbacks would keep
// that node in memory.
type standby struct {
	port      *Port
	name      string
	secret    []byte
	accepted  []byte
	hasTLS    bool
	transport *transport.Transport
	http      *http.Server
	serving   sync.WaitGroup
}

func openStandby(p *Port, l net.Listener, o Options) (*standby, error) {
	s := &standby{port: p, name: o.Name, secret: o.Secret, accepted: o.AcceptedSecret, hasTLS: o.TLS != nil}
	var err error
	s.transport, err = transport.Open(transport.Options{Name: o.Name, Secret: o.Secret,
		AcceptedSecret: o.AcceptedSecret, TLS: o.TLS, Listener: l, Admit: admitHTTP, ServeCLI: p.serveCLI,
		OnDialingMember: p.noteDialingMember, OnClaimed: p.onClaimed, Logger: p.opt.Logger})
	if err != nil {
		return nil, err
	}
	s.http = newHTTPServer(nodecall.Handle(s.refuse))
	requests := s.transport.HTTP()
	s.serving.Go(func() { _ = s.http.Serve(requests) }) // ends at close
	return s, nil
}

// admitHTTP admits only the HTTP requests of nodes that do not present themselves as members.
func admitHTTP(hello transport.Hello) error {
	if hello.Purpose != transport.ForHTTP || hello.ClusterID != "" {
		return &transport.Refusal{Reason: transport.ReasonNotJoined, Text: "the node is stopped or belongs to no cluster"}
	}
	return nil
}

// matches reports whether s authenticates connections as o demands. TLS configurations cannot be
// compared, so they never match. The node may have been reset since it required encryption.
func (s *standby) matches(o Options) bool {
	return s.name == o.Name && bytes.Equal(s.secret, o.Secret) && bytes.Equal(s.accepted, o.AcceptedSecret) &&
		!s.hasTLS && o.TLS == nil && !s.transport.RequiresEncryption()
}

// refuse reports a request to join to the Port's owner. It responds to everything else as a node
// does that is not a member yet.
func (s *standby) refuse(r *http.Request) (any, error) {
	if !s.wantsToJoin(r) {
		return nil, errNoMember
	}
	if err := s.port.opt.OnJoin(callerOf(r).Name); err != nil {
		return nil, err
	}
	return nil, notReady(s.name + " is still starting its cluster; try again in a moment")
}

// wantsToJoin reports whether r comes from join_cluster, or from an empty node whose first seed is
// this node. Peer discovery must not start a second cluster, so it has no effect on a node that an
// existing cluster has dialed as one of its members.
func (s *standby) wantsToJoin(r *http.Request) bool {
	if r.Method != http.MethodPost {
		return false
	}
	_, expected := s.transport.LastDialingMember()
	return r.URL.Path == joinPath || r.URL.Path == bootstrap.Path && !expected && bootstrap.AwaitsFirstSeed(r)
}

// close stops s, which may be nil.
func (s *standby) close() {
	if s == nil {
		return
	}
	if err := errors.Join(s.http.Close(), s.transport.Close()); err != nil {
		s.port.opt.Logger.Debug("cannot close the standby of the inter-node port", "err", err)
	}
	s.serving.Wait()
}
