package broker

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/message"
)

// logExchange receives the node's log lines, as with RabbitMQ's log.exchange setting. The routing
// key is the log level: debug, info, warning or error.
const logExchange = "amq.rabbitmq.log"

// LogExchange is a slog.Handler that passes every record to the next handler. After
// Broker.PublishLog, it also publishes the records to the exchange amq.rabbitmq.log. It is created
// before the broker, because the broker's own logger uses it.
type LogExchange struct {
	next slog.Handler
	with func(slog.Handler) slog.Handler // adds the attributes and groups of this handler
	to   *atomic.Pointer[logTarget]
	// format returns the handler that writes a message body to w.
	format func(w io.Writer) slog.Handler
	filter slog.Handler // selects the records to publish
}

// logTarget is the broker and virtual host to which log lines are published.
type logTarget struct {
	b     *Broker
	vhost string
}

// NewLogExchange returns a handler that passes records to next. The handlers that format returns select the
// records to publish and write their message bodies.
func NewLogExchange(next slog.Handler, format func(io.Writer) slog.Handler) *LogExchange {
	return &LogExchange{next, func(h slog.Handler) slog.Handler { return h }, new(atomic.Pointer[logTarget]), format,
		format(io.Discard)}
}

// PublishLog starts publishing the records of l to the log exchange of a virtual host, and creates
// the exchange if necessary. It returns a NotFound *Error if the virtual host does not exist.
func (b *Broker) PublishLog(l *LogExchange, vhost string) error {
	if err := b.ensureTopicExchange(vhost, logExchange); err != nil {
		return err
	}
	l.to.Store(&logTarget{b, vhost})
	return nil
}

// Enabled implements slog.Handler.
func (l *LogExchange) Enabled(ctx context.Context, level slog.Level) bool {
	return l.next.Enabled(ctx, level) || l.filter.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (l *LogExchange) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := l.with
	return &LogExchange{l.next.WithAttrs(attrs), func(h slog.Handler) slog.Handler {
		return with(h).WithAttrs(attrs)
	}, l.to, l.format, l.filter.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (l *LogExchange) WithGroup(name string) slog.Handler {
	with := l.with
	return &LogExchange{l.next.WithGroup(name), func(h slog.Handler) slog.Handler {
		return with(h).WithGroup(name)
	}, l.to, l.format, l.filter.WithGroup(name)}
}

// Handle implements slog.Handler.
func (l *LogExchange) Handle(ctx context.Context, r slog.Record) error {
	if to := l.to.Load(); to != nil && l.filter.Enabled(ctx, r.Level) {
		l.publish(ctx, to, r)
	}
	if !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

func (l *LogExchange) publish(ctx context.Context, to *logTarget, r slog.Record) {
	var line bytes.Buffer
	if err := l.with(l.format(&line)).Handle(ctx, r); err != nil {
		return // writing to a buffer never fails
	}
	to.b.events.enqueue(systemMessage{vhost: to.vhost, exchange: logExchange,
		key: levelName(r.Level), body: line.Bytes(), props: message.Properties{
			Flags:       message.FlagContentType | message.FlagTimestamp | message.FlagHeaders,
			ContentType: "text/plain", Timestamp: message.Timestamp(r.Time.Unix()),
			Headers: message.Table{{Name: "node", Value: to.b.opt.NodeName}},
		}})
}

// levelName returns the routing key for a log level. A level between two standard levels counts as
// the lower one.
func levelName(level slog.Level) string {
	switch {
	case level < slog.LevelInfo:
		return "debug"
	case level < slog.LevelWarn:
		return "info"
	case level < slog.LevelError:
		return "warning"
	}
	return "error"
}
