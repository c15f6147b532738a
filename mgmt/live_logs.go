package mgmt

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

// LogTail is a ring buffer of the node's most recent log lines, for the logs endpoint. The zero
// value is ready to use.
type LogTail struct {
	readers atomic.Int32

	mu    sync.Mutex // guards the following fields
	lines [maxTailLines]tailLine
	first uint64        // number of the oldest buffered line
	next  uint64        // number of the next line to be added
	size  int           // total bytes of the buffered events
	wake  chan struct{} // closed when a line is added; nil if no reader is waiting
}

// The limits on the buffer, and on one message or attribute value in it.
const (
	maxTailLines     = 1000
	maxTailBytes     = 1 << 20
	maxLogValueBytes = 8 << 10
)

// tailLine is a log line, encoded as a Server-Sent Event.
type tailLine struct {
	level slog.Level
	event []byte
}

// Handler returns a slog.Handler that buffers each record and passes it to next. next decides which
// levels are enabled.
func (t *LogTail) Handler(next slog.Handler) slog.Handler { return &tailHandler{next: next, tail: t} }

// tailHandler is the slog.Handler of a LogTail. fields holds the attributes from WithAttrs.
type tailHandler struct {
	next   slog.Handler
	tail   *LogTail
	fields object
	group  string // prefix for later attributes, such as "a.b."
}

func (h *tailHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, level)
}

func (h *tailHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	n := *h
	n.next, n.fields = h.next.WithAttrs(attrs), slices.Clip(h.fields) // the parent shares the array
	for _, a := range attrs {
		n.fields = append(n.fields, h.field(a))
	}
	return &n
}

func (h *tailHandler) WithGroup(name string) slog.Handler {
	n := *h
	if n.next = h.next.WithGroup(name); name != "" {
		n.group += name + "."
	}
	return &n
}

func (h *tailHandler) Handle(ctx context.Context, r slog.Record) error {
	fields := slices.Clip(h.fields)
	r.Attrs(func(a slog.Attr) bool {
		fields = append(fields, h.field(a))
		return true
	})
	line := object{{"at", r.Time.UnixMilli()}, {"level", levelName(r.Level)},
		{"text", truncateLogValue(r.Message)}, {"fields", fields}}
	h.tail.add(tailLine{r.Level, append(appendObject([]byte("event: log\ndata: "), line), "\n\n"...)})
	return h.next.Handle(ctx, r)
}

// field converts an attribute. Integers and booleans keep their type, and all other values become
// strings.
func (h *tailHandler) field(a slog.Attr) field {
	switch v := a.Value.Resolve(); v.Kind() {
	case slog.KindBool, slog.KindInt64, slog.KindUint64:
		return field{h.group + a.Key, v.Any()}
	default:
		return field{h.group + a.Key, truncateLogValue(v.String())}
	}
}

// truncateLogValue limits the size of a value, which may contain client-supplied names or a long
// error text.
func truncateLogValue(s string) string {
	if len(s) <= maxLogValueBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxLogValueBytes], "") + "…"
}

// logLevels gives the lowest slog level for each level name, most severe first.
var logLevels = []struct {
	name  string
	level slog.Level
}{{"error", slog.LevelError}, {"warning", slog.LevelWarn}, {"info", slog.LevelInfo}, {"debug", math.MinInt}}

func levelName(level slog.Level) string {
	for _, l := range logLevels {
		if level >= l.level {
			return l.name
		}
	}
	return ""
}

// add buffers a line, evicts the oldest lines if necessary, and wakes the readers.
func (t *LogTail) add(l tailLine) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.next-t.first == maxTailLines || t.next > t.first && t.size+len(l.event) > maxTailBytes {
		oldest := &t.lines[t.first%maxTailLines]
		t.size -= len(oldest.event)
		*oldest = tailLine{}
		t.first++
	}
	t.lines[t.next%maxTailLines] = l
	t.size += len(l.event)
	t.next++
	if t.wake != nil {
		close(t.wake)
		t.wake = nil
	}
}

// eventsFrom returns the events from line number from onward that have at least the given level,
// and the line number to continue at. dropped is the number of requested lines that were already
// evicted. wake is closed when the next line is added.
func (t *LogTail) eventsFrom(from uint64, level slog.Level) (
	events []byte, next, dropped uint64, wake <-chan struct{},
) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if from < t.first {
		from, dropped = t.first, t.first-from
	}
	for ; from < t.next; from++ {
		if l := &t.lines[from%maxTailLines]; l.level >= level {
			events = append(events, l.event...)
		}
	}
	if t.wake == nil {
		t.wake = make(chan struct{})
	}
	return events, t.next, dropped, t.wake
}

// oldest returns the number of the oldest buffered line.
func (t *LogTail) oldest() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.first
}

// logs streams the buffered log lines, and then each new one, as Server-Sent Events. If the client
// reads too slowly, the event "lost" gives the number of lines that it missed.
func (c *request) logs(in *api.LogQuery) error {
	name := cmp.Or(in.Level, "info")
	for _, known := range logLevels {
		if known.name == name {
			return c.streamEvents(&c.srv.opt.Log.readers, true, func(es *eventStream) {
				es.followLog(c.srv.opt.Log, known.level)
			})
		}
	}
	return badField("level", "must be debug, info, warning or error")
}

// followLog sends log lines until the client disconnects, a write fails, the login becomes invalid,
// or the server shuts down.
func (es *eventStream) followLog(tail *LogTail, level slog.Level) {
	valid, next := es.c.loginValidator(), tail.oldest()
	tick := time.NewTicker(liveInterval)
	defer tick.Stop()
	for valid() {
		events, after, dropped, wake := tail.eventsFrom(next, level)
		if next = after; dropped > 0 {
			es.write(append(appendObject([]byte("event: lost\ndata: "), object{{"lines", dropped}}), "\n\n"...))
		}
		if len(events) == 0 {
			events = []byte(":\n\n") // a comment, so that proxies keep the idle stream open
		}
		if es.write(events); es.err != nil || es.out.Flush() != nil {
			return
		}
		select {
		case <-wake:
		case <-tick.C:
		case <-es.c.r.Context().Done():
			return
		case <-es.c.srv.shutdownCtx.Done():
			return
		}
	}
}
