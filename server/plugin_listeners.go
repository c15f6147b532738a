package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// pluginListeners holds the listeners of a protocol that can be enabled and disabled at run time. If the
// protocol advertises addresses, it tells them to the other cluster nodes. The zero value serves nothing.
//
// The fields above mu are constant after Server.bindPlugins, or synchronize themselves.
type pluginListeners struct {
	node        *Server
	opt         pluginOptions
	acceptor    *frontend.Acceptor // nil if the protocol has no configured listeners
	exported    *atomic.Bool       // shows the protocol's metrics, also after disable; may be nil
	advertised  nodeAddresses
	problems    []mgmt.ConfigProblem // the optional listeners that did not open at startup
	certs       certs.Reloadable
	connections atomic.Int64 // counted only if there is a limit
	directory   addressDirectory

	mu        sync.Mutex        // guards the fields below
	listeners []*pluginListener // one for each of opt.listeners; nil while it is not open
	bound     []string          // the address that each listener last had, so that a free port is picked only once
	enabled   bool
	closed    bool // the node is shutting down
}

// pluginListener is an open listener of pluginListeners.
type pluginListener struct {
	net.Listener                 // tcp, with the PROXY protocol, the connection limit and TLS on top
	tcp          *clientListener // for suspending
	config       Listener
	served       bool // guarded by pluginListeners.mu
}

// anonymousLogin returns the login of a protocol's clients without credentials: the given one, or else that of AMQP.
// The user is empty if such clients are refused.
func (s *Server) anonymousLogin(refuse bool, user, password string) (string, string) {
	switch a := s.amqp.Options().Anonymous; {
	case refuse, user == "" && a.Off:
		return "", ""
	case user == "":
		return a.User, a.Password
	}
	return user, password
}

// bind opens the listeners at startup. It must run after the AMQP and HTTP listeners are open, so that an
// optional listener never takes one of their ports.
func (p *pluginListeners) bind(ctx context.Context) error {
	s, o := p.node, &p.opt
	p.mu.Lock()
	defer p.mu.Unlock()
	p.enabled = !o.disabled
	p.listeners, p.bound = make([]*pluginListener, len(o.listeners)), make([]string, len(o.listeners))
	p.certs.TLS, p.certs.Logger = o.tls, s.opt.Logger
	if p.enabled {
		for _, err := range p.openAll(ctx) {
			if !o.optional {
				return err
			}
			key := o.key("listeners")
			if o.isWebSocket() {
				key = o.key("tcp.port")
			}
			problem := mgmt.ConfigProblem{Origin: key, Text: o.noun + " clients cannot connect: " + err.Error(),
				Fix: "give each node its own port in " + key + ", correct ssl_options, or disable the plugin " + o.plugin}
			s.opt.Logger.Error(problem.Text + "; the node starts without this listener; " + problem.Fix)
			p.problems = append(p.problems, problem)
		}
	}
	if o.advertised != nil {
		p.advertised = nodeAddresses{Plain: p.advertisedAddress(false), TLS: p.advertisedAddress(true)}
		p.directory.path, p.directory.changed = "/"+o.protocol+"-addresses", make(chan struct{}, 1)
	}
	return nil
}

// openAll opens the configured listeners that are not open, and returns an error for each one that
// fails. mu must be held.
func (p *pluginListeners) openAll(ctx context.Context) (errs []error) {
	if len(p.listeners) > 0 && p.opt.sockets.Proxy && p.node.opt.Proxies == nil {
		p.node.opt.Logger.Warn("any client that reaches the " + p.opt.noun + " port can spoof its address with a " +
			"PROXY header; list your load balancers in proxy_protocol_trusted")
	}
	for n, config := range p.opt.listeners {
		if p.listeners[n] == nil {
			var err error
			config.Addr = cmp.Or(p.bound[n], config.Addr)
			if p.listeners[n], err = p.open(ctx, config); err != nil {
				errs = append(errs, err)
			} else {
				p.bound[n] = p.listeners[n].Addr().String()
			}
		}
	}
	return errs
}

func (p *pluginListeners) open(ctx context.Context, config Listener) (*pluginListener, error) {
	s, o := p.node, &p.opt
	if config.TLS && !p.certs.Loaded() {
		if err := p.certs.Load(); err != nil {
			return nil, err
		}
	}
	tcp, err := s.listenForClients(ctx, config.Addr, o.sockets, nil)
	if err != nil {
		return nil, &ListenError{protocolOf(config, o.protocol), err}
	}
	l := s.withProxyProtocol(tcp, o.sockets)
	if o.maxConnections > 0 {
		l = &refusingListener{Listener: l, limit: int64(o.maxConnections), open: &p.connections, log: s.opt.Logger,
			warning: "refusing " + o.noun + " connections: the limit is reached; close connections or raise " +
				o.key("max_connections")}
	}
	if config.TLS {
		l = frontend.NewTLSListener(l, p.certs.Config())
	}
	return &pluginListener{Listener: l, tcp: tcp, config: config}, nil
}

// advertisedAddress returns the address that clients are told for this node. All nodes must name the
// same one, because a stream client behind a load balancer reconnects until the address of the node that
// it reaches equals the one in the stream's metadata. mu must be held.
func (p *pluginListeners) advertisedAddress(secure bool) frontend.Address {
	var configured, bound string
	for n, config := range p.opt.listeners {
		if config.TLS != secure {
			continue
		}
		configured = cmp.Or(configured, config.Addr)
		bound = cmp.Or(bound, p.bound[n])
	}
	ip, service, _ := net.SplitHostPort(cmp.Or(bound, configured)) // an invalid address fails to open
	port, _ := strconv.Atoi(service)
	_, host, _ := strings.Cut(p.node.opt.NodeName, "@")
	if ip == "localhost" || net.ParseIP(ip).IsLoopback() { // the machine's name would not reach it
		if host = ip; secure && (ip == "127.0.0.1" || ip == "::1") {
			host = "localhost" // which certificates name more often than the address
		}
	}
	given := p.opt.advertised
	if secure {
		return frontend.Address{Host: cmp.Or(given.TLS.Host, given.Plain.Host, host),
			Port: cmp.Or(given.TLS.Port, port)}
	}
	return frontend.Address{Host: cmp.Or(given.Plain.Host, host), Port: cmp.Or(given.Plain.Port, port)}
}

// serve starts serving the listeners that bind has opened.
func (p *pluginListeners) serve() {
	if p.acceptor == nil {
		return
	}
	p.mu.Lock()
	p.serveOpened()
	p.mu.Unlock()
	if s, d := p.node, &p.directory; s.clusterNode != nil && p.opt.advertised != nil {
		d.cluster, d.name, d.own = s.clusterNode, s.opt.NodeName, p.reachableAddresses
		s.clusterNode.Handle(d.path, d)
		s.wg.Go(func() { d.run(s.ctx) }) // exits at shutdown
	}
}

// serveOpened serves the open listeners that are not served yet. mu must be held.
func (p *pluginListeners) serveOpened() {
	s := p.node
	for _, l := range p.listeners {
		if l == nil || l.served {
			continue
		}
		l.served = true
		s.opt.Logger.Info(p.opt.startedLine(l))
		s.wg.Go(func() { // exits when disable or Shutdown closes the listener
			if err := p.acceptor.Serve(l.Listener); err != nil && !errors.Is(err, net.ErrClosed) {
				s.fail(err)
			}
		})
	}
}

// enable opens and serves the listeners that are not open. If some of them cannot open, it opens the
// rest and returns the errors.
func (p *pluginListeners) enable(ctx context.Context) error {
	if p.acceptor == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return fmt.Errorf("cannot open the %s listeners: the node has been shut down", p.opt.noun)
	}
	p.enabled = true
	p.exportMetrics()
	errs := p.openAll(ctx)
	p.serveOpened()
	p.directory.announce()
	return errors.Join(errs...)
}

func (p *pluginListeners) exportMetrics() {
	if p.exported != nil {
		p.exported.Store(true)
	}
}

// disable closes the listeners and their connections.
func (p *pluginListeners) disable() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.enabled || p.acceptor == nil {
		return
	}
	p.enabled = false
	p.closeAll()
	p.acceptor.CloseConnections("the " + p.opt.noun + " plugin was disabled")
	p.directory.announce()
	p.node.opt.Logger.Info(p.opt.noun + " plugin disabled; closed its listeners and connections")
}

// closeAll closes the open listeners. mu must be held.
func (p *pluginListeners) closeAll() {
	for n, l := range p.listeners {
		if l != nil {
			_ = l.Close() // Serve may have closed it
			p.node.maintenance.remove(l.tcp)
			p.listeners[n] = nil
		}
	}
}

// stop closes the listeners permanently, so that enable starts no further goroutine.
func (p *pluginListeners) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.closeAll()
}

// openListeners returns the listeners that are open or suspended.
func (p *pluginListeners) openListeners() (all []*pluginListener) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.listeners {
		if l != nil {
			all = append(all, l)
		}
	}
	return all
}

// reachableAddresses returns the advertised addresses at which the node accepts connections now, and
// whether it has any listener, including suspended ones.
func (p *pluginListeners) reachableAddresses() (a nodeAddresses, listening bool) {
	all := p.openListeners()
	for _, l := range all {
		switch {
		case l.tcp.isSuspended():
		case l.config.TLS:
			a.TLS = p.advertised.TLS
		default:
			a.Plain = p.acceptor.Advertised(p.advertised.Plain)
		}
	}
	return a, len(all) > 0
}

// mgmtListeners describes the listeners for the management API.
func (p *pluginListeners) mgmtListeners() (all []mgmt.Listener) {
	for _, l := range p.openListeners() {
		shown := mgmt.Listener{Protocol: protocolOf(l.config, p.opt.protocol), Addr: l.Addr()}
		if l.config.TLS {
			shown.NotAfter = p.certs.Expiry()
		}
		all = append(all, shown)
	}
	return all
}

// firstURL returns a URL for the first open listener, or "" if there is none. userinfo is empty or ends with @.
func (p *pluginListeners) firstURL(scheme, tlsScheme, userinfo, path string) string {
	all := p.openListeners()
	if len(all) == 0 {
		return ""
	}
	if all[0].config.TLS {
		scheme = tlsScheme
	}
	return scheme + "://" + userinfo + all[0].Addr().String() + path
}

// firstAddr returns the address of the first open listener, or "" if there is none.
func (p *pluginListeners) firstAddr() string {
	if all := p.openListeners(); len(all) > 0 {
		return all[0].Addr().String()
	}
	return ""
}
