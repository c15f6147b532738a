package mgmt

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/mux"

	"github.com/leveretmq/leveret/internal/diskwait"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/mgmt/ui"
)

// Server serves the management API, the management UI and the Prometheus metrics.
type Server struct {
	opt                    Options
	endpoints              []*endpoint
	api                    http.Handler
	peerRequests           iolock.RWMutex // read-locked during each request from another node
	http, https            *http.Server
	metrics, secureMetrics *http.Server
	control                *http.Server
	logins                 loginCounters
	externalSessions       externalSessionStore
	feed                   liveFeed
	samples                *sampler
	lags                   lagHistory
	limiter                *renderLimiter     // limits concurrent rendering of long responses
	uploads, bodies        bodyMemory         // separate, so that slow clients cannot hold the memory for decoding
	taskScans              chan struct{}      // has an element for each running scan of a history stream
	messageReads           diskwait.Group     // for lists and findings, which hold a render slot or the feed's lock
	shutdownCtx            context.Context    // cancelled by Shutdown
	stop                   context.CancelFunc // cancels shutdownCtx
	requestCtx             context.Context    // the parent of the contexts of clients' requests
	abortRequests          context.CancelFunc // cancels requestCtx
	connections            sync.WaitGroup     // counts a connection until its last handler has returned
	wg                     sync.WaitGroup
}

// The limits of a request. A client that is slower or sends more is disconnected.
const (
	defaultMaxBodyBytes = 20_000_000 // RabbitMQ's default
	maxHeaderBytes      = 64 << 10
	readHeaderTimeout   = 10 * time.Second
	readTimeout         = time.Minute
	writeTimeout        = 5 * time.Minute
	idleTimeout         = time.Minute
	shutdownGrace       = 3 * time.Second
)

// New returns a Server for opt.Broker. The Server samples statistics in the background until
// Shutdown.
func New(opt Options) *Server {
	if opt.Logger == nil {
		opt.Logger = slog.Default()
	}
	if opt.Log == nil {
		opt.Log = new(LogTail)
	}
	s := &Server{opt: opt, endpoints: groupByPath(routes), limiter: newRenderLimiter(runtime.GOMAXPROCS(0))}
	s.taskScans = make(chan struct{}, maxTaskScans)
	s.externalSessions.log = s.opt.Logger
	s.samples = newSampler(&s.opt.API)
	s.samples.broker, s.samples.conns, s.samples.usage, s.samples.afterSample = opt.Broker, opt.Clients,
		s.resourceUsage, s.feed.resetIfIdle
	s.feed.diagnoser = &diagnoser{broker: opt.Broker, samples: s.samples, conns: opt.Clients, node: &s.opt.Node,
		links: opt.Links, schedules: opt.Schedules, reads: &s.messageReads, txnTimeout: opt.Transactions.MaxTimeout(),
		memory: s.memoryCategories, backups: opt.Backups}
	s.shutdownCtx, s.stop = context.WithCancel(context.Background())
	s.requestCtx, s.abortRequests = context.WithCancel(context.Background())
	s.wg.Go(func() { s.samples.run(s.shutdownCtx) })
	s.wg.Go(func() { s.sampleLags(s.shutdownCtx) })
	if opt.Peers != nil {
		s.wg.Go(func() { s.reportStreams(s.shutdownCtx) })
	}
	s.api = s.router()
	public := opt.API.withAccessLog(opt.API.withPrefix(s.api))
	s.http, s.https = s.newTunedServer(public, opt.API.HTTP), s.newTunedServer(public, opt.API.HTTPS)
	s.control = s.newHTTPServer(opt.API.withProcessHandler(s.api))
	s.control.BaseContext = func(net.Listener) context.Context {
		return context.WithValue(s.requestCtx, controlKey{}, true)
	}
	scrapes := s.MetricsHandler()
	s.metrics = s.newTunedServer(scrapes, opt.Metrics.HTTP)
	s.secureMetrics = s.newTunedServer(scrapes, opt.Metrics.HTTPS)
	return s
}

// newHTTPServer returns an http.Server with the timeouts and the header size limit.
func (s *Server) newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: h, MaxHeaderBytes: maxHeaderBytes, ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		ErrorLog:    slog.NewLogLogger(s.opt.Logger.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return s.requestCtx },
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				s.connections.Add(1)
			case http.StateClosed, http.StateHijacked:
				s.connections.Done()
			case http.StateActive, http.StateIdle:
			}
		},
	}
}

// Handler returns the API as an http.Handler.
func (s *Server) Handler() http.Handler { return s.http.Handler }

// Serve serves the API on l until Shutdown. It closes l.
func (s *Server) Serve(l net.Listener) error { return serve(s.http, l) }

// ServeHTTPS is Serve for a listener that accepts TLS connections.
func (s *Server) ServeHTTPS(l net.Listener) error { return serve(s.https, l) }

// ServeControl is Serve for the operator's control socket. Any client that can connect to l has
// full access: no login is required, although credentials are still checked if a request has them.
// The path prefix does not apply.
func (s *Server) ServeControl(l net.Listener) error { return serve(s.control, l) }

func serve(h *http.Server, l net.Listener) error {
	if err := h.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Shutdown stops the Server. It waits for requests in flight for shutdownGrace, and then closes their connections:
// a request may wait indefinitely, and links and clients need the rest of the node's deadline. It fails only if ctx
// ends first.
func (s *Server) Shutdown(ctx context.Context) error {
	s.stop()
	defer s.wg.Wait()
	defer s.abortRequests() // after the connections are closed, so that no client gets a partial result
	grace, cancel := context.WithTimeout(ctx, shutdownGrace)
	defer cancel()
	var err error
	for _, h := range []*http.Server{s.http, s.https, s.metrics, s.secureMetrics, s.control} {
		if h.Shutdown(grace) != nil {
			err = ctx.Err()
			_ = h.Close() // abort the remaining requests
		}
	}
	return err
}

// Wait waits, after Shutdown, for aborted requests and for the disk reads that requests have abandoned.
func (s *Server) Wait() {
	s.peerRequests.Lock() // waits for peer requests in flight
	defer s.peerRequests.Unlock()
	s.connections.Wait()
	s.messageReads.Close()
	s.externalSessions.clear()
}

// router returns the handler for the route table, the sign-on paths and the management UI.
//
// Compiling and trying all patterns would dominate short requests, so each section of the API, such as /api/queues, has
// a router of its own, which is built on first use.
func (s *Server) router() http.Handler {
	sections, pages := map[string]func() *mux.Router{}, sync.OnceValue(s.pageRouter)
	for _, e := range s.endpoints {
		if name := sectionOf(e.path); sections[name] == nil {
			sections[name] = sync.OnceValue(func() *mux.Router { return s.sectionRouter(name) })
		}
	}
	return trimTrailingSlash(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		router := sections[sectionOf(r.URL.EscapedPath())]
		if router == nil {
			router = pages
		}
		router().ServeHTTP(w, r)
	}))
}

// sectionOf returns the segment that follows /api/ in a path, or "". No route has a variable there.
func sectionOf(path string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(path, "/api/"), "/")
	return name
}

func (s *Server) newRouter() *mux.Router {
	m := mux.NewRouter().UseEncodedPath().SkipClean(true)
	m.NotFoundHandler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.newRequest(w, r).fail(notFound())
	})
	return m
}

func (s *Server) sectionRouter(name string) *mux.Router {
	m := s.newRouter()
	for _, e := range s.endpoints {
		if sectionOf(e.path) != name {
			continue
		}
		m.HandleFunc(e.path, func(w http.ResponseWriter, r *http.Request) {
			c := s.newRequest(w, r)
			defer func() { logUser(w, c.user) }()
			e.serve(c)
		})
	}
	return m
}

func (s *Server) pageRouter() *mux.Router {
	m := s.newRouter()
	m.Path("/api/").HandlerFunc(s.serveReference)
	m.Path("/api/index.html").HandlerFunc(s.serveReference)
	m.PathPrefix("/cli").HandlerFunc(s.serveCLI)
	m.Path("/sign-on").HandlerFunc(s.beginSignOn)
	m.Path(signOnCallbackPath).HandlerFunc(s.finishSignOn)
	m.Path("/login").HandlerFunc(s.idpInitiatedLogin)
	// As in RabbitMQ, the UI's files require no login, and the API's restrictions do not apply.
	assets := &ui.Handler{SetHeaders: s.opt.API.setHeaders, AcceptsGzip: acceptsGzip, NotFound: m.NotFoundHandler}
	m.Path("/").Handler(assets)
	m.PathPrefix("/ui/").Handler(assets)
	return m
}

// trimTrailingSlash removes one trailing slash from the path, because RabbitMQ ignores it.
func trimTrailingSlash(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path := r.URL.EscapedPath(); len(path) > len("/api/") && path[len(path)-1] == '/' {
			u := *r.URL
			u.RawPath, u.Path = path[:len(path)-1], u.Path[:len(u.Path)-1]
			r = r.WithContext(r.Context())
			r.URL = &u
		}
		next.ServeHTTP(w, r)
	})
}

// nodeName returns the name of this node.
func (s *Server) nodeName() string { return s.opt.Broker.NodeName() }

// version returns the RabbitMQ version that the node reports.
func (s *Server) version() string { return s.opt.Broker.Compat.ReportedVersion() }

// isRabbitMQ4 reports whether responses follow RabbitMQ 4 where it differs from RabbitMQ 3.
func (s *Server) isRabbitMQ4() bool { return s.opt.Broker.Compat.Level() == "4.3" }
