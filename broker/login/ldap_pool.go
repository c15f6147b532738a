package login

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"
)

// ldapPool holds the idle LDAP connections, and knows which servers are down. It does not limit the
// connections in use.
type ldapPool struct {
	opt       LDAP
	tlsConfig *tls.Config
	log       *slog.Logger
	now       func() time.Time
	dialTCP   func(ctx context.Context, network, address string) (net.Conn, error)
	servers   []*ldapServer // in the configured order

	ctx    context.Context // for probes; close cancels it while it holds mu
	stop   context.CancelFunc
	probes sync.WaitGroup

	mu   sync.Mutex // guards idle, and the state of the servers
	idle []*ldapConn
}

// ldapServer is one of the configured servers.
type ldapServer struct {
	host      string
	down      bool
	nextProbe time.Time // applies only while the server is down
}

// limitResponseSize caps the size of an LDAP response, because the BER decoder allocates whatever
// length the server announces.
var limitResponseSize = sync.OnceFunc(func() { ber.MaxPacketLengthBytes = 4 << 20 })

func newLDAPPool(o LDAP, tlsConfig *tls.Config, node *Dependencies) *ldapPool {
	limitResponseSize()
	p := &ldapPool{opt: o, tlsConfig: tlsConfig, log: node.logger(), now: node.Now,
		dialTCP: new(net.Dialer).DialContext}
	for _, host := range o.Servers {
		p.servers = append(p.servers, &ldapServer{host: host})
	}
	p.ctx, p.stop = context.WithCancel(context.Background())
	return p
}

// takeIdle removes and returns the most recently used connection to s, or nil if there is none.
func (p *ldapPool) takeIdle(s *ldapServer) *ldapConn {
	p.closeIdle(func(c *ldapConn) bool { return time.Since(c.idleSince) >= p.opt.IdleTimeout || c.IsClosing() })
	p.mu.Lock()
	defer p.mu.Unlock()
	for n, c := range slices.Backward(p.idle) {
		if c.server == s {
			p.idle = slices.Delete(p.idle, n, n+1)
			return c
		}
	}
	return nil
}

// closeIdle closes the idle connections that match.
func (p *ldapPool) closeIdle(match func(*ldapConn) bool) {
	var removed []*ldapConn
	p.mu.Lock()
	p.idle = slices.DeleteFunc(p.idle, func(c *ldapConn) bool {
		remove := match(c)
		if remove {
			removed = append(removed, c)
		}
		return remove
	})
	p.mu.Unlock()
	for _, c := range removed {
		c.close()
	}
}

func (p *ldapPool) dial(ctx context.Context, s *ldapServer) (*ldapConn, error) {
	socket, err := p.dialTCP(ctx, "tcp", net.JoinHostPort(s.host, strconv.Itoa(p.opt.Port)))
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })() // interrupts a TLS handshake
	tlsConfig := p.tlsConfig.Clone()
	if tlsConfig.ServerName == "" {
		tlsConfig.ServerName = s.host
	}
	stream := socket
	if p.opt.Secure {
		t := tls.Client(socket, tlsConfig)
		if err := t.Handshake(); err != nil {
			_ = socket.Close()
			return nil, err
		}
		stream = t
	}
	c := &ldapConn{Conn: ldap.NewConn(stream, p.opt.Secure), socket: socket, server: s, groupBase: p.opt.GroupBase}
	if p.opt.Log {
		c.trace = p.log
	}
	c.Start()
	if p.opt.StartTLS {
		if err := c.StartTLS(tlsConfig); err != nil {
			c.close()
			return nil, err
		}
	}
	return c, nil
}

// put returns a connection to the pool, or closes it if the pool does not keep it. A full pool
// drops its oldest connection, which may lead to a server that is no longer in use.
func (p *ldapPool) put(c *ldapConn) {
	p.mu.Lock()
	surplus := c
	if c.failure == nil && p.ctx.Err() == nil && p.opt.IdleTimeout > 0 {
		c.idleSince, surplus = time.Now(), nil
		if p.idle = append(p.idle, c); len(p.idle) > p.opt.PoolSize {
			surplus = p.idle[0]
			p.idle = slices.Delete(p.idle, 0, 1)
		}
	}
	p.mu.Unlock()
	if surplus != nil {
		surplus.close()
	}
}

// close ends the probes and closes the idle connections.
func (p *ldapPool) close() {
	p.mu.Lock()
	p.stop()
	p.mu.Unlock()
	p.probes.Wait()
	p.closeIdle(func(*ldapConn) bool { return true })
}
