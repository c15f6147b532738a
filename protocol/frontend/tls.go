package frontend

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// ErrTLS is wrapped by the error of a failed TLS handshake.
var ErrTLS = errors.New("TLS handshake failed")

// handshakeTLS performs the TLS handshake, if the connection uses TLS. It precedes
// the first read. A TLS handshake cannot continue after the Socket has interrupted a read, so
// wake-ups are deferred until the handshake has ended. Only the timeout and Shutdown cancel it.
func (c *Conn) handshakeTLS(timeout time.Duration) error {
	t, ok := c.nc.(*tls.Conn)
	if !ok {
		return nil
	}
	c.in.suspendWakeups()
	defer c.in.resumeWakeups()
	ctx, cancel := context.WithTimeout(c.acceptor.ctx, timeout)
	defer cancel()
	if err := t.HandshakeContext(ctx); err != nil {
		c.DisableReset() // so that the client can read the TLS alert
		return fmt.Errorf("%w: %w", ErrTLS, err)
	}
	if c.in.secure != nil {
		c.in.secure.establish()
	}
	return nil
}

// certificate returns the client's verified certificate, or nil if it has none.
func (c *Conn) certificate() *x509.Certificate {
	t, ok := c.nc.(*tls.Conn)
	if !ok {
		return nil
	}
	certs := t.ConnectionState().PeerCertificates
	if len(certs) == 0 {
		return nil
	}
	return certs[0]
}
