package transport

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"sync"
)

// A connection has one TLS layer. With Options.TLS it starts before the Hellos. Otherwise it starts after them, if
// both sides speak tlsProtocol, and its certificate means nothing: the proofs authenticate it, because they cover
// keying material that only the two ends of this TLS connection have. They also cover the Hellos, so a proxy
// cannot lower the version to keep the connection plain.
//
// Plain connections serve only a MixedCluster: tlsProtocol, admitPlain and RequireEncryption go with it.
const (
	tlsProtocol  = 8
	bindingLabel = "EXPORTER-leveret-inter-node"
)

// automaticTLS returns the configuration for both sides of a connection without Options.TLS.
var automaticTLS = sync.OnceValues(func() (*tls.Config, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, SessionTicketsDisabled: true,
		DynamicRecordSizingDisabled: true}, err
})

// encrypt runs after the Hellos. It starts TLS if c needs that, and returns what binds the proofs to the TLS layer,
// which is nothing below tlsProtocol.
func (c *Conn) encrypt(role string) (binding []byte, err error) {
	if c.Hello.Protocol < tlsProtocol {
		return nil, nil
	}
	if !c.isEncrypted() {
		config, err := automaticTLS()
		if err != nil {
			return nil, fmt.Errorf("create a temporary certificate: %w", err)
		}
		if role == roleDialer {
			c.Conn = tls.Client(c.socket, config)
		} else {
			c.Conn = tls.Server(c.socket, config)
		}
	}
	secure := c.Conn.(*tls.Conn)
	if err := secure.Handshake(); err != nil {
		return nil, fmt.Errorf("incomplete handshake: %w", stripAddresses(err))
	}
	state := secure.ConnectionState()
	return state.ExportKeyingMaterial(bindingLabel, nil, 32)
}

func (c *Conn) isEncrypted() bool {
	_, ok := c.Conn.(*tls.Conn)
	return ok
}

// RequireEncryption closes the connections with nodes and CLI tools that are too old to encrypt, and refuses them
// from now on.
func (t *Transport) RequireEncryption() { t.endPlain() }

// RequiresEncryption reports whether RequireEncryption has been called.
func (t *Transport) RequiresEncryption() bool { return t.plainAllowed.Err() != nil }

// admitPlain returns nil if c is encrypted, or may stay plain until RequireEncryption.
func (t *Transport) admitPlain(c *Conn) *Refusal {
	switch {
	case c.isEncrypted():
	case t.RequiresEncryption():
		return refuse(ReasonProtocol, "the cluster uses inter-node protocol %d, which is encrypted, and which the "+
			"version of %s does not support: upgrade it", tlsProtocol, c.Hello.Name)
	default:
		network := c.socket.Conn
		c.socket.onClose = context.AfterFunc(t.plainAllowed, func() { closeNow(network) })
	}
	return nil
}

// configuredClient starts TLS on a dialed connection if Options.TLS is set. Both sides present a certificate.
func (t *Transport) configuredClient(c *Conn, address string) {
	if t.opts.TLS == nil {
		return
	}
	config := t.opts.TLS.Clone()
	if config.ServerName == "" {
		config.ServerName = hostOf(address)
	}
	c.Conn = tls.Client(c.socket, config)
}

// configuredServer starts TLS on an accepted connection if Options.TLS is set, and requires a client certificate.
func (t *Transport) configuredServer(c *Conn) {
	if t.opts.TLS == nil {
		return
	}
	config := t.opts.TLS.Clone()
	config.ClientAuth = tls.RequireAndVerifyClientCert
	if config.ClientCAs == nil {
		config.ClientCAs = config.RootCAs
	}
	c.Conn = tls.Server(c.socket, config)
}
