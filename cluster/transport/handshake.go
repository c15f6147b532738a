package transport

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// handshakeTimeout bounds the handshake, and dialTimeout the TCP connect before it. dialTimeout is
// short because, after a partition, a new dial succeeds sooner than one that has been waiting.
const (
	handshakeTimeout = 5 * time.Second
	dialTimeout      = 2 * time.Second
)

// Conn is a connection on which the handshake has completed.
type Conn struct {
	net.Conn
	Hello            Hello  // sent by the other node
	localIncarnation uint64 // sent in this node's Hello
	via              string // name of the relay, if this node dialed through one
}

// closeNow closes a connection without blocking. Closing a TLS connection would first send
// close_notify, which can block.
func closeNow(c net.Conn) {
	unwrapTLS(c).Close() // the connection is abandoned, so an error does not matter
}

// unwrapTLS returns the connection below all TLS layers. A relayed connection has two of them.
func unwrapTLS(c net.Conn) net.Conn {
	for {
		t, ok := c.(*tls.Conn)
		if !ok {
			return c
		}
		c = t.NetConn()
	}
}

// withHandshakeTimeout runs f, which does I/O on raw. That I/O fails after handshakeTimeout or when
// ctx is canceled.
func withHandshakeTimeout(ctx context.Context, raw net.Conn, f func() error) error {
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { closeNow(raw) })
	err := f()
	if !stop() {
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	return raw.SetDeadline(time.Time{})
}

// dial connects directly to a node and performs the handshake. If the node refuses the handshake,
// the error wraps a *Refusal.
func (t *Transport) dial(ctx context.Context, address string, purpose Purpose) (*Conn, error) {
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := t.opts.Dial(dialing, address)
	if err != nil {
		return nil, fmt.Errorf("connect to the node at %s: %w", address, err)
	}
	return t.handshake(ctx, raw, address, purpose)
}

// handshake performs the dialer's handshake, including TLS, on a new connection to the node at
// address. It closes the connection on failure.
func (t *Transport) handshake(ctx context.Context, raw net.Conn, address string, purpose Purpose) (*Conn, error) {
	var c *Conn
	err := withHandshakeTimeout(ctx, raw, func() (err error) {
		c, err = t.clientHandshake(t.tlsClient(raw, address), address, purpose)
		return err
	})
	if err != nil {
		closeNow(raw)
		return nil, fmt.Errorf("handshake with the node at %s: %w", address, err)
	}
	return c, nil
}

// clientHandshake is the dialer's side of the handshake. It exchanges Hellos, sends its proof, and
// then reads and verifies the acceptor's proof and result.
func (t *Transport) clientHandshake(nc net.Conn, address string, purpose Purpose) (*Conn, error) {
	self := t.localHello(purpose)
	if purpose == ForFrames && t.opts.Claim != nil {
		if p := t.peerAt(address); p != nil {
			self.Claim = t.opts.Claim(p.name)
		}
	}
	localHello := self.encode()
	if _, err := nc.Write(localHello); err != nil {
		return nil, stripAddresses(err)
	}
	hello, remoteHello, err := readHello(nc)
	if err != nil {
		return nil, err
	}
	if _, err = nc.Write(computeProof(t.opts.Secret, roleDialer, localHello, remoteHello, nil)); err != nil {
		return nil, stripAddresses(err)
	}
	proof, result, err := readResult(nc)
	if err != nil {
		return nil, err
	}
	if !hmac.Equal(proof, computeProof(t.opts.Secret, roleAcceptor, localHello, remoteHello, result)) {
		return nil, errSecret
	}
	r, err := parseResult(result)
	if err != nil {
		return nil, err
	}
	if r.Reason != ReasonNone {
		return nil, r
	}
	return &Conn{Conn: nc, Hello: hello, localIncarnation: self.Incarnation}, nil
}

// errSecret is returned on both sides when a proof is wrong. It is not authenticated: anything that
// listens at the address can cause it.
var errSecret = errors.New("the other node does not have this cluster's secret")

// serverHandshake is the acceptor's side of the handshake. It sends the reason for a refusal only
// to a dialer that has proven that it knows the secret.
func (t *Transport) serverHandshake(nc net.Conn) (*Conn, error) {
	hello, remoteHello, err := readHello(nc)
	if remoteHello == nil {
		return nil, err // the dialer would not understand a reply
	}
	self := t.localHello(hello.Purpose)
	localHello := self.encode()
	if _, writeErr := nc.Write(localHello); err == nil {
		err = writeErr
	}
	if err != nil {
		return nil, err
	}
	proof := make([]byte, sha256.Size)
	if _, err = io.ReadFull(nc, proof); err != nil {
		return nil, fmt.Errorf("incomplete handshake: %w", err)
	}
	if !hmac.Equal(proof, computeProof(t.opts.Secret, roleDialer, remoteHello, localHello, nil)) {
		clear(proof)
		writeResult(nc, proof, nil) // best effort; the connection is closed either way
		return nil, errSecret
	}
	refusal := t.checkHello(&self, &hello)
	if refusal == nil {
		refusal = &Refusal{}
	}
	result := appendResult(nil, refusal)
	err = writeResult(nc, computeProof(t.opts.Secret, roleAcceptor, remoteHello, localHello, result), result)
	if refusal.Reason != ReasonNone {
		return nil, refusal
	}
	return &Conn{Conn: nc, Hello: hello, localIncarnation: self.Incarnation}, err
}

// checkHello decides whether an authenticated node may connect. It returns nil if so.
func (t *Transport) checkHello(self, hello *Hello) *Refusal {
	member := hello.ClusterID != "" && hello.ClusterID == self.ClusterID
	if !member && hello.Claim.Name == self.Name && t.opts.OnClaimed != nil {
		t.opts.OnClaimed(*hello)
	}
	switch {
	case hello.Purpose == ForCLI && t.opts.ServeCLI == nil:
		return refuse(ReasonNotAllowed, "%s does not accept CLI tools", self.Name)
	case hello.Purpose == ForCLI: // a tool is not a node, so the rest of its Hello means nothing
		return nil
	case hello.Name == self.Name && hello.Incarnation == self.Incarnation:
		return refuse(ReasonSelfDial, "%s connected to itself", hello.Name)
	case hello.Name == self.Name:
		return refuse(ReasonDuplicateName, "two nodes have the name %s; give each node a unique node_name", hello.Name)
	case hello.ClusterID != "" && self.ClusterID != "" && !member:
		return refuse(ReasonCluster, "%s belongs to cluster %q, %s to %q", hello.Name, hello.ClusterID, self.Name,
			self.ClusterID)
	case (hello.Purpose == ForFrames || hello.Purpose == ForRelay) && !member:
		unjoined := hello
		if hello.ClusterID != "" {
			unjoined = self
			t.lastDialingMember.Store(new(*hello))
			if t.opts.OnDialingMember != nil {
				t.opts.OnDialingMember(*hello)
			}
		}
		return refuse(ReasonNotJoined, "%s has not joined the cluster yet", unjoined.Name)
	case !member && t.opts.Admit == nil:
		return refuse(ReasonNotAllowed, "%s is not a member of the cluster", hello.Name)
	}
	if t.opts.Admit != nil {
		if err := t.opts.Admit(*hello); err != nil {
			return asRefusal(err)
		}
	}
	if hello.Purpose == ForFrames {
		return t.getOrAddPeer(hello.Name, "", hello.Address).checkHello(hello)
	}
	return nil
}

// tlsClient wraps a dialed connection in TLS if Options.TLS is set. Both sides present a
// certificate.
func (t *Transport) tlsClient(raw net.Conn, address string) net.Conn {
	if t.opts.TLS == nil {
		return raw
	}
	config := t.opts.TLS.Clone()
	if config.ServerName == "" {
		config.ServerName = hostOf(address)
	}
	return tls.Client(raw, config)
}

// hostOf returns address without its port.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

// tlsServer wraps an accepted connection in TLS if Options.TLS is set, and requires a client
// certificate.
func (t *Transport) tlsServer(raw net.Conn) net.Conn {
	if t.opts.TLS == nil {
		return raw
	}
	config := t.opts.TLS.Clone()
	config.ClientAuth = tls.RequireAndVerifyClientCert
	if config.ClientCAs == nil {
		config.ClientCAs = config.RootCAs
	}
	return tls.Server(raw, config)
}

// LastDialingMember returns the Hello of the last cluster member that tried to open a session while
// this node belonged to no cluster. That member has proven that it knows the secret, and it dials
// only the addresses of other members, so its cluster expects a member at this node's address.
func (t *Transport) LastDialingMember() (hello Hello, ok bool) {
	if last := t.lastDialingMember.Load(); last != nil {
		return *last, true
	}
	return hello, false
}
