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

// MetricsHandler returns the handler for /metrics and its subpaths per-object, detailed and
// memory-breakdown. Like RabbitMQ's Prometheus plugin, it requires no login by default.
func (s *Server) MetricsHandler() http.Handler {
	e := metrics.NewExporter(s.metricsSources())
	perObject := func(w io.Writer, r *http.Request) {
		e.WritePerObject(w)
		e.WriteProcess(w, r)
	}
	root := func(w io.Writer, r *http.Request) {
		e.WriteAggregated(w)
		e.WriteProcess(w, r)
	}
	if s.opt.Metrics.PerObject {
		root = perObject
	}
	path := "/" + strings.Trim(cmp.Or(s.opt.Metrics.Path, "metrics"), "/")
	m := http.NewServeMux()
	for suffix, write := range map[string]func(io.Writer, *http.Request){
		"":                  root,
		"/per-object":       perObject,
		"/memory-breakdown": func(w io.Writer, _ *http.Request) { e.WriteMemoryBreakdown(w) },
		"/detailed": func(w io.Writer, r *http.Request) {
			query := r.URL.Query()
			e.WriteDetailed(w, query["family"], query["vhost"])
		},
	} {
		m.HandleFunc("GET "+path+suffix, func(w http.ResponseWriter, r *http.Request) { s.serveScrape(w, r, write) })
	}
	return m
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
	}
}

// ServeMetrics serves Prometheus scrapes on l until Shutdown. It closes l.
func (s *Server) ServeMetrics(l net.Listener) error { return serve(s.metrics, l) }

// ServeSecureMetrics is ServeMetrics for a listener that accepts TLS connections.
func (s *Server) ServeSecureMetrics(l net.Listener) error { return serve(s.secureMetrics, l) }

// serveScrape checks the login if one is required, and streams the output of write, compressed if
// the scraper accepts that.
func (s *Server) serveScrape(w http.ResponseWriter, r *http.Request, write func(io.Writer, *http.Request)) {
	if s.opt.Metrics.Login {
		c := s.newRequest(w, r)
		err := c.login()
		if err == nil {
			err = c.authorize(accessMonitor)
		}
		if err != nil {
			c.fail(err)
			return
		}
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
	write(buf, r)
	if buf.Flush() == nil && out.gzip != nil {
		_ = out.send(nil, true) // fails only if the scraper has disconnected
	}
}
