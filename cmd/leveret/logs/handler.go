package logs

import (
	"context"
	"io"
	"log/slog"
	"math"
	"slices"

	"github.com/leveretmq/leveret/cmd/leveret/config"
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

// levelNone is above every level, so it disables logging.
const levelNone = slog.Level(math.MaxInt32)

// Level converts a RabbitMQ log level name to a slog.Level. An empty or unknown name means info.
func Level(name string) slog.Level {
	switch name {
	case "debug":
		return slog.LevelDebug
	case "notice":
		return slog.LevelInfo + 2
	case "warning":
		return slog.LevelWarn
	case "error":
		return slog.LevelError
	case "critical":
		return slog.LevelError + 4
	case "alert":
		return slog.LevelError + 8
	case "emergency":
		return slog.LevelError + 12
	case "none":
		return levelNone
	}
	return slog.LevelInfo
}

// levelName returns the highest RabbitMQ level that is not above l.
func levelName(l slog.Level) string {
	for _, name := range []string{"emergency", "alert", "critical", "error", "warning", "notice", "info"} {
		if l >= Level(name) {
			return name
		}
	}
	return "debug"
}

// levels holds the minimum levels to log. It is immutable; SetLevels replaces it.
type levels struct {
	outputs    [outputCount]string // "" means unset
	categories map[string]string   // by domain
	general    string              // for all other domains; "" means unset
}

func newLevels(o config.Log) *levels {
	return &levels{outputs: [outputCount]string{consoleOutput: o.Console.Level, fileOutput: o.File.Level,
		exchangeOutput: o.ExchangeOutput.Level, syslogOutput: o.Syslog.Level, journalOutput: o.Journald.Level},
		categories: o.Categories, general: o.Level}
}

// enabled reports whether a record is written to an output. Its level must reach both the output's
// level and the domain's level. If neither is set, it must reach info.
func (l *levels) enabled(output int, domain string, level slog.Level) bool {
	category, set := l.categories[domain]
	if !set {
		category = l.general
	}
	if own := l.outputs[output]; own != "" {
		return level >= Level(own) && (category == "" || level >= Level(category))
	}
	return level >= Level(category)
}
