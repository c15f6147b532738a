package mgmt

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// scrapePath is one of the paths of the metrics port.
type scrapePath struct {
	isPerObject bool // it is of no use without names
	write       func(io.Writer, *http.Request, metrics.Reader)
}

// MetricsHandler returns the handler for /metrics and its subpaths per-object, detailed and memory-breakdown.
func (s *Server) MetricsHandler() http.Handler {
	e := metrics.NewExporter(s.metricsSources())
	perObject := scrapePath{true, func(w io.Writer, r *http.Request, reader metrics.Reader) {
		e.WritePerObject(w, reader)
		e.WriteProcess(w, r)
	}}
	root := scrapePath{false, func(w io.Writer, r *http.Request, reader metrics.Reader) {
		e.WriteAggregated(w, reader)
		e.WriteProcess(w, r)
	}}
	if s.opt.Metrics.PerObject {
		root = perObject
	}
	path := "/" + strings.Trim(cmp.Or(s.opt.Metrics.Path, "metrics"), "/")
	m := http.NewServeMux()
	for suffix, p := range map[string]scrapePath{
		"":                  root,
		"/per-object":       perObject,
		"/memory-breakdown": {false, func(w io.Writer, _ *http.Request, _ metrics.Reader) { e.WriteMemoryBreakdown(w) }},
		"/detailed": {true, func(w io.Writer, r *http.Request, reader metrics.Reader) {
			query := r.URL.Query()
			e.WriteDetailed(w, reader, query["family"], query["vhost"])
		}},
	} {
		m.HandleFunc("GET "+path+suffix, func(w http.ResponseWriter, r *http.Request) { s.serveScrape(w, r, p) })
	}
	return m
}

// readerOf returns the names that a scraper may see. Another host sees none without a login. The tag monitoring sees
// all, since alerts must not go silent for a new virtual host. Other tags see what the API shows them.
func readerOf(c *request, p scrapePath) (metrics.Reader, error) {
	level := accessAnyTag
	switch from := placeOf(c); {
	case c.srv.opt.Metrics.Login:
		level = accessMonitor
	case from.IsLocal:
		return metrics.Unrestricted(), nil
	case c.r.Header.Get("Authorization") != "":
	case p.isPerObject:
		return metrics.Reader{}, c.unauthenticated(withCause("metrics with the names of virtual hosts and queues "+
			"need a login, except from localhost; scrape as a user with the tag monitoring", from))
	default:
		none := func(string) bool { return false }
		return metrics.Reader{SeesVHost: none, SeesUser: none}, nil
	}
	if err := c.login(); err != nil {
		return metrics.Reader{}, err
	}
	if err := c.authorize(level); err != nil || c.isMonitor() {
		return metrics.Unrestricted(), err
	}
	// A scrape asks with locks held, when it can wait neither for the broker nor for a backend.
	visible, canSee := map[string]bool{}, c.vhostFilter()
	for _, v := range c.broker().VHosts.List() {
		visible[v.Name] = canSee(v.Name)
	}
	return metrics.Reader{SeesVHost: func(name string) bool { return visible[name] }, SeesUser: c.canSeeUser}, nil
}

// metricsSources connects package metrics to the broker, the front ends and the sampler.
func (s *Server) metricsSources() metrics.Sources {
	return metrics.Sources{
		Broker:      s.opt.Broker,
		Clients:     s.opt.Clients,
		Resources:   s.opt.Node.resources,
		Uptime:      func() time.Duration { return time.Since(s.opt.Node.Started) },
		OpenFiles:   openFiles,
		MaxFiles:    fdLimit,
		Logins:      s.loginCounts,
		Utilisation: s.samples.utilisation,
		MessageAge:  s.samples.ages.age,
		Links:       s.metricLinks,
		Schedules:   s.opt.Schedules,
		Backups:     s.opt.Backups,
		MQTTState:   s.localMQTTState,
		KafkaGroups: func(in func(string) bool) []group.View { return s.kafkaGroupViews(context.Background(), in) },

		Certificates:  s.certificateExpiries,
		HistoryMemory: s.samples.memoryBytes,
		ReplicaMemory: s.opt.Node.ReplicaMemory,
	}
}

// certificateExpiries is metrics.Sources.Certificates.
func (s *Server) certificateExpiries() map[string]time.Time {
	all := map[string]time.Time{}
	if files := s.opt.Node.CertificateFiles; files != nil {
		all = files()
	}
	for _, l := range s.opt.Node.listeners() {
		if !l.NotAfter.IsZero() { // the listeners of one protocol share their certificate
			all[l.Protocol] = l.NotAfter
		}
	}
	return all
}

// ServeMetrics serves Prometheus scrapes on l until Shutdown. It closes l.
func (s *Server) ServeMetrics(l net.Listener) error { return serve(s.metrics, l) }

// ServeSecureMetrics is ServeMetrics for a listener that accepts TLS connections.
func (s *Server) ServeSecureMetrics(l net.Listener) error { return serve(s.secureMetrics, l) }

// serveScrape checks the login if one is required, and streams the metrics, compressed if the scraper accepts that.
func (s *Server) serveScrape(w http.ResponseWriter, r *http.Request, p scrapePath) {
	c := &request{srv: s, w: w, r: r}
	if s.opt.Metrics.Login { // otherwise the API's CORS headers would let other pages read what needs no login
		c = s.newRequest(w, r)
	}
	reader, err := readerOf(c, p)
	if err != nil {
		c.fail(err)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	h.Set("Vary", "Accept-Encoding")
	out := &chunkWriter{s: s, ctx: r.Context(), w: w}
	out.negotiateGzip(r)
	if out.acquire() != nil {
		return
	}
	defer out.release()
	buf := bufio.NewWriterSize(out, chunkSize)
	p.write(buf, r, reader)
	if buf.Flush() == nil && out.gzip != nil {
		_ = out.send(nil, true) // fails only if the scraper has disconnected
	}
}
