package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/ctlsock"
	"github.com/leveretmq/leveret/internal/sysmem"
	"github.com/leveretmq/leveret/mgmt"
)

// Web holds the remaining options of the management API, the management UI and the Prometheus
// endpoint. Their plain HTTP addresses are Options.HTTP and Options.Metrics.
type Web struct {
	// HTTPS and SecureMetrics are the HTTPS addresses of the management API and of the Prometheus
	// endpoint. An empty address disables the listener.
	HTTPS, SecureMetrics string
	// HTTPSCertificate and MetricsCertificate configure TLS for these two listeners.
	HTTPSCertificate, MetricsCertificate TLS
	// Connections limits the concurrent connections of each listener.
	Connections WebConnections
	// API configures the management API and UI.
	API mgmt.Settings
	// Metrics configures the Prometheus endpoint.
	Metrics mgmt.MetricsSettings
	// ConfigFiles, LogFiles and Plugins are reported by the management API and have no other
	// effect. Plugins names the RabbitMQ plugins whose features the node provides.
	ConfigFiles, LogFiles, Plugins []string
	// ConfigProblems are reported as findings by the management API, and so by `leveret doctor`.
	ConfigProblems []mgmt.ConfigProblem
	// CertificateFiles are the CA files and client certificates whose expiry the metrics report, beside that of the
	// listeners' certificates.
	CertificateFiles []CertificateFile
	// Definitions is a URL whose definitions are imported after those of Options.Definitions, and
	// under the same rules.
	Definitions RemoteDefinitions
}

// WebConnections holds the maximum number of concurrent connections for each HTTP listener. Further
// clients wait until a connection is closed. 0 means no limit.
type WebConnections struct{ HTTP, HTTPS, Metrics, SecureMetrics int }

// webServer holds the node's HTTP listeners and the server behind them. The zero value serves
// nothing.
type webServer struct {
	mgmt      *mgmt.Server // nil if not started
	listeners []*webListener
	control   net.Listener  // nil if there is no control socket
	reserved  reservedConns // shared by all listeners
	logTail   mgmt.LogTail  // the most recent lines of the node's log
}

// webListener is a listener of the management API or of the Prometheus endpoint.
type webListener struct {
	net.Listener
	protocol string            // one of the constants below
	certs    *certs.Reloadable // nil for plain HTTP
}

// The protocols of web listeners, as RabbitMQ names them in its API.
const (
	protocolHTTP       = "http"
	protocolHTTPS      = "https"
	protocolMetrics    = "http/prometheus"
	protocolMetricsTLS = "https/prometheus"
)

// bindHTTP opens the configured listeners for the management API and the Prometheus endpoint.
func (s *Server) bindHTTP(ctx context.Context) error {
	o := &s.opt
	for _, l := range []struct {
		addr, protocol string
		cert           *TLS
		maxConns       int
	}{
		{o.HTTP, protocolHTTP, nil, o.Web.Connections.HTTP},
		{o.Web.HTTPS, protocolHTTPS, &o.Web.HTTPSCertificate, o.Web.Connections.HTTPS},
		{o.Metrics, protocolMetrics, nil, o.Web.Connections.Metrics},
		{o.Web.SecureMetrics, protocolMetricsTLS, &o.Web.MetricsCertificate, o.Web.Connections.SecureMetrics},
	} {
		if err := s.openWebListener(ctx, l.addr, l.protocol, l.cert, l.maxConns); err != nil {
			return err
		}
	}
	return nil
}

// serveHTTP opens the control socket, and starts serving it and the listeners that bindHTTP has opened.
func (s *Server) serveHTTP(ctx context.Context) {
	o := &s.opt
	var err error
	if network := o.Trial.Network; network != nil && o.ControlSocket != "" {
		s.web.control, err = network.Listen(ctx, "unix", o.ControlSocket)
	} else if o.ControlSocket != "" {
		s.web.control, err = ctlsock.Listen(o.ControlSocket, o.Logger)
	}
	if err != nil {
		// The path may be too long, for example. The node works without the socket.
		s.opt.Logger.Warn("CLI tools must connect with --uri: " + err.Error())
	}
	if len(s.web.listeners) == 0 && s.web.control == nil && s.clusterNode == nil {
		return
	}
	m := mgmt.Options{Broker: s.broker, Clients: &s.frontends, Node: s.mgmtNode(), API: o.Web.API,
		Metrics: o.Web.Metrics, Groups: s.groups, Transactions: s.transactions, MQTTState: s.mqttState, Links: s.links,
		Schedules: s.schedules, Backups: s.backups,
		Logger: o.Logger, Log: &s.web.logTail}
	m.SignOn = s.singleSignOn()
	if s.clusterNode != nil { // other nodes query this one even if it has no HTTP listener
		m.Peers, m.Spreader = s.clusterNode, s.clusterNode
	}
	s.web.mgmt = mgmt.New(m)
	if s.clusterNode != nil {
		s.clusterNode.Handle(mgmt.PeerPath, s.web.mgmt.PeerHandler())
	}
	for _, l := range s.web.listeners {
		s.opt.Logger.Info(l.startedMessage())
		if l.protocol == protocolHTTP || l.protocol == protocolHTTPS {
			s.opt.Logger.Info("Management UI is available at " + l.url() + o.Web.API.Prefix() + "/")
		}
		s.wg.Go(func() { // exits when Shutdown stops the API
			if err := l.serve(s.web.mgmt); err != nil {
				s.fail(err)
			}
		})
	}
	if s.web.control != nil {
		s.wg.Go(func() { // exits when Shutdown stops the API
			if err := s.web.mgmt.ServeControl(s.web.control); err != nil {
				s.fail(err)
			}
		})
	}
}

// openWebListener opens a listener on addr that allows maxConns concurrent connections and uses TLS
// if cert is not nil. It does nothing if addr is empty.
func (s *Server) openWebListener(ctx context.Context, addr, protocol string, cert *TLS, maxConns int) error {
	if addr == "" {
		return nil
	}
	l := &webListener{protocol: protocol}
	if cert != nil {
		l.certs = &certs.Reloadable{TLS: *cert, Logger: s.opt.Logger}
		if err := l.certs.Load(); err != nil {
			return err
		}
	}
	var err error
	if l.Listener, err = s.listenForClients(ctx, addr, Sockets{Linger: -1}, &s.web.reserved); err != nil {
		return &ListenError{protocol, err}
	}
	l.Listener = limitConnections(l.Listener, maxConns)
	if l.certs != nil {
		l.Listener = tls.NewListener(l.Listener, l.certs.Config())
	}
	s.web.listeners = append(s.web.listeners, l)
	return nil
}

// startedMessage returns RabbitMQ's log line for a started listener. Tools wait for that exact
// text.
func (l *webListener) startedMessage() string {
	plugin, scheme := "Management plugin", "HTTP (non-TLS)"
	if l.protocol == protocolMetrics || l.protocol == protocolMetricsTLS {
		plugin = "Prometheus metrics"
	}
	if l.certs != nil {
		scheme = "HTTPS"
	}
	return fmt.Sprintf("%s: %s listener started on port %d", plugin, scheme, l.Addr().(*net.TCPAddr).Port)
}

// url returns the URL at which a browser on this machine reaches the listener.
func (l *webListener) url() string {
	scheme, addr := "http", l.Addr().(*net.TCPAddr)
	if l.certs != nil {
		scheme = "https"
	}
	host := addr.IP.String()
	if addr.IP.IsUnspecified() || addr.IP.IsLoopback() {
		host = "localhost"
	}
	return scheme + "://" + net.JoinHostPort(host, strconv.Itoa(addr.Port))
}

func (l *webListener) serve(m *mgmt.Server) error {
	switch l.protocol {
	case protocolMetrics:
		return m.ServeMetrics(l)
	case protocolMetricsTLS:
		return m.ServeSecureMetrics(l)
	case protocolHTTPS:
		return m.ServeHTTPS(l)
	}
	return m.Serve(l)
}

// mgmtNode describes the node for the management API.
func (s *Server) mgmtNode() mgmt.Node {
	return mgmt.Node{Started: time.Now(), DataDir: s.opt.DataDir, Mechanisms: s.amqp.Mechanisms(),
		ConfigFiles: s.opt.Web.ConfigFiles, LogFiles: s.opt.Web.LogFiles, Plugins: s.enabledPlugins,
		Listeners: s.mgmtListeners, Resources: s.resources, Draining: s.maintenance.draining.Load,
		NotReady: s.notReadyReason, Backup: s.Backup, Kafka: s.kafkaStatus, AdvanceClock: s.advanceClock,
		ConfigProblems:     slices.Concat(s.opt.Web.ConfigProblems, s.pluginProblems()),
		RevocationProblems: s.revocationProblems,
		CertificateFiles:   watchCertificateFiles(s.opt.Web.CertificateFiles),
		ReplicaMemory:      func() int64 { return cluster.ReplicaMemory(s.clusterNode) }}
}

// mgmtListeners describes all listeners for the management API.
func (s *Server) mgmtListeners() []mgmt.Listener {
	var all []mgmt.Listener
	for n, l := range s.listeners {
		shown := mgmt.Listener{Protocol: "amqp", Addr: l.Addr()}
		if s.opt.Listeners[n].TLS {
			shown.Protocol, shown.NotAfter = "amqp/ssl", s.certs.Expiry()
		}
		all = append(all, shown)
	}
	for _, p := range s.protocols {
		all = append(all, p.mgmtListeners()...)
	}
	if s.clusterNode != nil {
		all = append(all, mgmt.Listener{Protocol: protocolClustering, Addr: s.clusterNode.Addr(),
			NotAfter: s.clusterCertificateExpiry()})
	}
	for _, l := range s.web.listeners {
		all = append(all, mgmt.Listener{Protocol: l.protocol, Addr: l.Addr(), NotAfter: l.certs.Expiry()})
	}
	return all
}

// resources returns the node's memory, disk and file descriptor usage.
func (s *Server) resources() mgmt.Resources {
	marks := s.monitor.watermarks()
	r := mgmt.Resources{MemoryUsed: sysmem.Used(), MemoryLimit: marks.Memory, DiskLimit: marks.DiskFree,
		LowFileDescriptors: lowOnDescriptors()}
	if s.opt.DataDir != "" {
		r.DiskFree, _ = s.freeSpace.read(s.disk()) // 0 if unknown
		log := s.log.Stats()
		r.LogWrites, r.LogWritten, r.LogSyncs, r.LogSyncTime = log.Writes, log.Written, log.Syncs, log.SyncTime
		r.DiskStall, r.LogMemory = s.diskStall(), log.Memory
	}
	return r
}

// close stops serving and closes the listeners.
func (w *webServer) close(ctx context.Context) error {
	if w.mgmt != nil {
		return w.mgmt.Shutdown(ctx)
	}
	for _, l := range w.listeners {
		_ = l.Close() // nothing was served
	}
	if w.control != nil {
		_ = w.control.Close()
	}
	return nil
}

// HTTPAddr returns the plain HTTP address of the management API, or "" if that listener is
// disabled.
func (s *Server) HTTPAddr() string { return s.web.addr(protocolHTTP) }

// HTTPSAddr returns the HTTPS address of the management API, or "" if that listener is disabled.
func (s *Server) HTTPSAddr() string { return s.web.addr(protocolHTTPS) }

// MetricsAddr returns the plain HTTP address of the Prometheus endpoint, or "" if that listener is
// disabled.
func (s *Server) MetricsAddr() string { return s.web.addr(protocolMetrics) }

func (w *webServer) addr(protocol string) string {
	for _, l := range w.listeners {
		if l.protocol == protocol {
			return l.Addr().String()
		}
	}
	return ""
}
