package transport

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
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
	net.Conn         // the TLS layer above socket, or socket itself in a MixedCluster
	socket           *socket
	Hello            Hello  // sent by the other node
	localIncarnation uint64 // sent in this node's Hello
	via              string // name of the relay, if this node dialed through one
}

func newConn(raw net.Conn) *Conn {
	s := &socket{Conn: raw}
	return &Conn{Conn: s, socket: s}
}

// Close implements net.Conn. It never blocks, so it sends no close_notify: what a connection carries marks its own end.
func (c *Conn) Close() error { return c.socket.Close() }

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
	c := newConn(raw)
	t.configuredClient(c, address)
	err := withHandshakeTimeout(ctx, raw, func() error { return t.clientHandshake(c, address, purpose) })
	if err != nil {
		closeNow(c)
		return nil, fmt.Errorf("handshake with the node at %s: %w", address, err)
	}
	return c, nil
}

// clientHandshake is the dialer's side of the handshake. It exchanges Hellos, starts encryption, sends its proof, and
// then reads and verifies the acceptor's proof and result.
func (t *Transport) clientHandshake(c *Conn, address string, purpose Purpose) (err error) {
	self := t.localHello(purpose)
	if purpose == ForFrames && t.opts.Claim != nil {
		if p := t.peerAt(address); p != nil {
			self.Claim = t.opts.Claim(p.name)
		}
	}
	c.localIncarnation = self.Incarnation
	sent := transcript{dialer: self.encode(t.maxProtocol)}
	if _, err = c.Write(sent.dialer); err != nil {
		return stripAddresses(err)
	}
	if c.Hello, sent.acceptor, err = readHello(c, t.maxProtocol); err != nil {
		return err
	}
	if sent.binding, err = c.encrypt(roleDialer); err != nil {
		return err
	}
	if _, err = c.Write(sent.proof(t.opts.Secret, roleDialer, nil)); err != nil {
		return stripAddresses(err)
	}
	proof, result, err := readResult(c)
	if err != nil {
		return err
	}
	if !hmac.Equal(proof, sent.proof(t.opts.Secret, roleAcceptor, result)) {
		return errSecret
	}
	r, err := parseResult(result)
	if err != nil {
		return err
	}
	if r.Reason != ReasonNone {
		return r
	}
	if r = t.admitPlain(c); r != nil {
		return r
	}
	return nil
}

// errSecret is returned on both sides when a proof is wrong. It is not authenticated: anything that
// listens at the address can cause it.
var errSecret = errors.New("the other node does not have this cluster's secret")

// serverHandshake is the acceptor's side of the handshake. It sends the reason for a refusal only
// to a dialer that has proven that it knows a secret, and proves that it knows the same one.
func (t *Transport) serverHandshake(c *Conn) (err error) {
	var sent transcript
	if c.Hello, sent.dialer, err = readHello(c, t.maxProtocol); sent.dialer == nil {
		return err // the dialer would not understand a reply
	}
	self := t.localHello(c.Hello.Purpose)
	c.localIncarnation, sent.acceptor = self.Incarnation, self.encode(t.maxProtocol)
	if _, writeErr := c.Write(sent.acceptor); err == nil {
		err = writeErr
	}
	if err != nil {
		return err
	}
	if sent.binding, err = c.encrypt(roleAcceptor); err != nil {
		return err
	}
	proof := make([]byte, sha256.Size)
	if _, err = io.ReadFull(c, proof); err != nil {
		return fmt.Errorf("incomplete handshake: %w", err)
	}
	secrets := [][]byte{t.opts.Secret, t.opts.AcceptedSecret}
	known := slices.IndexFunc(secrets, func(secret []byte) bool {
		return len(secret) > 0 && hmac.Equal(proof, sent.proof(secret, roleDialer, nil))
	})
	if known < 0 {
		clear(proof)
		writeResult(c, proof, nil) // best effort; the connection is closed either way
		return errSecret
	}
	refusal := cmp.Or(t.checkHello(&self, &c.Hello), t.admitPlain(c), &Refusal{})
	result := appendResult(nil, refusal)
	err = writeResult(c, sent.proof(secrets[known], roleAcceptor, result), result)
	if refusal.Reason != ReasonNone {
		return refusal
	}
	return err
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

// hostOf returns address without its port.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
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
