package logs

import (
	"context"
	"io"
	"log/slog"
	"slices"
)

// handler implements slog.Handler.
type handler struct {
	logs   *Logs
	domain string
	pid    string
	attrs  []slog.Attr // from WithAttrs, except domain and pid
	group  string      // prefix for the keys of later attributes, such as "a.b."
	// exchange, if not nil, receives the records in place of the outputs; see Logs.ExchangeHandler.
	exchange io.Writer
}

// nodePID is printed where RabbitMQ prints the Erlang process that logged the line.
const nodePID = "<0.1.0>"

func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	levels := h.logs.levels.Load()
	if h.exchange != nil {
		return levels.enabled(exchangeOutput, h.domain, level)
	}
	for _, s := range h.logs.sinksFor(h.domain) {
		if levels.enabled(s.output, h.domain, level) {
			return true
		}
	}
	return false
}

func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	n := *h
	n.attrs = slices.Clip(h.attrs) // other handlers share the backing array
	for _, a := range attrs {
		switch {
		case a.Key == "domain" && h.group == "":
			n.domain = a.Value.String()
		case a.Key == "pid" && h.group == "":
			n.pid = a.Value.String()
		default:
			a.Key = h.group + a.Key
			n.attrs = append(n.attrs, a)
		}
	}
	return &n
}

func (h *handler) WithGroup(name string) slog.Handler {
	n := *h
	if name != "" {
		n.group += name + "."
	}
	return &n
}

func (h *handler) Handle(_ context.Context, r slog.Record) error {
	attrs := slices.Clip(h.attrs)
	r.Attrs(func(a slog.Attr) bool {
		a.Key = h.group + a.Key
		attrs = append(attrs, a)
		return true
	})
	l := record{r.Time, r.Level, h.domain, h.pid, r.Message, attrs}
	if h.exchange != nil {
		_, err := h.exchange.Write(h.logs.exchange(nil, l))
		return err
	}
	levels := h.logs.levels.Load()
	for _, s := range h.logs.sinksFor(h.domain) {
		if levels.enabled(s.output, h.domain, r.Level) {
			s.writer.enqueue(func(b []byte) []byte { return s.format(b, l) })
		}
	}
	return nil
}
