package cluster

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/hostnet"
)

// PortOptions configures a Port.
type PortOptions struct {
	// ControlSocket is the Unix socket to which the connections of CLI tools are forwarded.
	ControlSocket string
	// OnJoin is called when an authenticated node asks to join while no Node uses the port. It must
	// not block. If it returns nil, a Node will use the port soon, and the other node asks again.
	// An error is sent to the other node as the reason for the refusal.
	OnJoin func(node string) error
	Logger *slog.Logger
}

// Port is the inter-node port of a process. It outlives the Nodes that use it, so that the port
// also responds while the broker is standalone or stopped. Each connection goes to the current
// Node, or else to the standby (standby.go).
//
// Open and Close must be called from one goroutine.
type Port struct {
	opt     PortOptions
	ctx     context.Context // canceled by Close
	cancel  context.CancelFunc
	tasks   sync.WaitGroup // the accept loop and the CLI connections
	cliSlot chan struct{}  // holds one element for each CLI connection

	network  hostnet.Network // set once, by the first Open
	address  string          // as passed to Open
	listener net.Listener    // nil while the port is not open
	standby  *standby        // nil while the port is not open

	mu                sync.Mutex // guards the fields below
	toNode, toStandby *portListener
	stopStandalone    func(error) // see SetStandalone
	dialedBy          string      // the member that last dialed the standalone node
	dialedAt          time.Time   // when it did
}

// maxCLIConnections limits the concurrent connections of CLI tools through one Port.
const maxCLIConnections = 64

// NewPort returns a Port that does not listen yet.
func NewPort(o PortOptions) *Port {
	p := &Port{opt: o, cliSlot: make(chan struct{}, maxCLIConnections)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Open listens on address, and authenticates connections with the name, secrets and TLS
// configuration of o. If the address is unchanged since the last call, the socket stays open.
func (p *Port) Open(ctx context.Context, address string, o Options) error {
	if p.listener != nil && address != p.address {
		p.Release()
	}
	if p.network == nil {
		p.network = hostnet.Of(ctx)
	}
	l := p.listener
	if l == nil {
		var err error
		if l, err = p.network.Listen(ctx, "tcp", address); err != nil {
			return err
		}
		p.address, p.listener = address, l
		defer p.tasks.Go(func() { p.acceptLoop(l) }) // ends when Release closes l
	}
	old := p.standby
	if old != nil && old.matches(o) {
		return nil
	}
	conns := p.newListener()
	next, err := openStandby(p, conns, o)
	if err != nil {
		p.Release()
		return err
	}
	p.mu.Lock()
	p.standby, p.toStandby = next, conns
	p.mu.Unlock()
	old.close()
	return nil
}

// Release closes the socket until the next Open. Connected CLI tools stay connected.
func (p *Port) Release() {
	if p.listener != nil {
		_ = p.listener.Close() // nothing is buffered
	}
	p.standby.close()
	p.listener, p.standby = nil, nil
}

// Close closes the socket, forwards the remaining responses to CLI tools, and waits for the Port's
// goroutines. The Node that uses the port must be closed first.
func (p *Port) Close() {
	p.Release()
	p.cancel()
	p.tasks.Wait()
}

// Addr returns the address of the socket, or nil if the port is not open.
func (p *Port) Addr() net.Addr {
	if p.listener == nil {
		return nil
	}
	return p.listener.Addr()
}

// Attach makes o use the open port. The listener in o takes over from the standby at its first
// Accept, and returns the port to the standby when it is closed. The transport of a stopped node
// only sends requests, so with accept set to false the standby keeps the port.
func (p *Port) Attach(o *Options, accept bool) {
	p.SetStandalone(nil)
	l := p.newListener()
	if accept {
		l.onAccept = sync.OnceFunc(func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.toNode = l
		})
	}
	o.Listener, o.ServeCLI, o.standby = l, p.serveCLI, p.standby.transport
}

// acceptLoop hands the connections of l to their receivers until l is closed.
func (p *Port) acceptLoop(l net.Listener) {
	for {
		c, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // too many open files, for example
			p.opt.Logger.Error("cannot accept inter-node connections; retrying in 1s", "err", err)
			clocks.Sleep(time.Second, p.ctx.Done())
			continue
		}
		p.mu.Lock()
		toNode, toStandby := p.toNode, p.toStandby
		p.mu.Unlock()
		if !toNode.offer(c) && !toStandby.offer(c) {
			_ = c.Close() // nothing was sent
		}
	}
}

// serveCLI forwards an authenticated connection to the control socket in the background, so that
// the connection outlives the transport that accepted it. A remote stop_app depends on that.
func (p *Port) serveCLI(c *transport.Conn) error {
	select {
	case p.cliSlot <- struct{}{}:
	default:
		return errors.New("too many CLI tools are connected to the inter-node port; try again later")
	}
	p.opt.Logger.Debug("a CLI tool connected to the inter-node port", "from", c.RemoteAddr().String())
	p.tasks.Go(func() { // ends with either connection, or at Close
		defer func() { <-p.cliSlot }()
		defer c.Close()
		local, err := p.dialControlSocket()
		if err != nil {
			p.opt.Logger.Warn("cannot serve a remote CLI tool because the control socket is not open; if the node has started, check its log for the socket's error",
				"from", c.RemoteAddr().String(), "err", err)
			return
		}
		closeBoth := func() { _, _ = c.SetDeadline(time.Now()), local.Close() }
		defer context.AfterFunc(p.ctx, func() {
			deadline := time.Now().Add(closeGracePeriod)
			_, _ = c.SetDeadline(deadline), local.SetDeadline(deadline) // fails only on a closed connection
		})()
		var requests sync.WaitGroup
		requests.Go(func() {
			_, _ = io.Copy(local, c) // the tool reports a broken connection
			closeBoth()
		})
		_, _ = io.Copy(c, local)
		closeBoth()
		requests.Wait()
	})
	return nil
}

// closeGracePeriod is how long Close waits for a CLI connection to end. The response to a remote
// shutdown may still be in the control socket at that point. The wait is usually short, because the
// node has closed its side of every connection.
const closeGracePeriod = time.Second

// controlSocketWait is how long a CLI connection waits for the control socket, which is briefly
// closed whenever the broker starts or stops.
const controlSocketWait = 5 * time.Second

func (p *Port) dialControlSocket() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.ctx, controlSocketWait)
	defer cancel()
	for {
		c, err := p.network.DialContext(ctx, "unix", p.opt.ControlSocket)
		if err == nil {
			return c, nil
		}
		if !clocks.Sleep(20*time.Millisecond, ctx.Done()) {
			return nil, err
		}
	}
}

// portListener receives connections from a Port. Closing it leaves the Port's socket open.
type portListener struct {
	addr     net.Addr
	conns    chan net.Conn
	closed   chan struct{}
	once     sync.Once
	onAccept func()
}

func (p *Port) newListener() *portListener {
	return &portListener{addr: p.listener.Addr(), conns: make(chan net.Conn), closed: make(chan struct{}),
		onAccept: func() {}}
}

// offer passes c to Accept. It returns false if l is nil or closed.
func (l *portListener) offer(c net.Conn) bool {
	if l == nil {
		return false
	}
	select {
	case l.conns <- c:
		return true
	case <-l.closed:
		return false
	}
}

// Accept implements net.Listener.
func (l *portListener) Accept() (net.Conn, error) {
	l.onAccept()
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *portListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *portListener) Addr() net.Addr { return l.addr }
