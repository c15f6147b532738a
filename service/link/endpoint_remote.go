package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// callTimeout limits the wait for the reply to a declaration.
const callTimeout = 30 * time.Second

// remoteTransport is an AMQP 0-9-1 connection.
type remoteTransport struct {
	conn        *client.Conn
	stopAbort   func() bool
	consumerTag string
	consuming   atomic.Bool
	confirms    bool
}

var errStopped = errors.New("the link has stopped")

// withTLSDefaults returns u with the node's TLS options.
func (r *runner) withTLSDefaults(u client.URI) client.URI {
	defaults := r.m.tls
	if r.def.user != "" { // the node's certificate is a login, which only an administrator may use
		defaults.CertFile, defaults.KeyFile = "", ""
	}
	return u.WithDefaults(defaults)
}

func (r *runner) dial(ctx context.Context, u client.URI, m *mailbox) (t transport, clusterName string, err error) {
	u = r.withTLSDefaults(u)
	conn, err := client.Dial(ctx, u, client.Options{Handler: m, Name: r.def.connectionName(), Version: broker.Version,
		HistoryIsRouted: true, CheckSocket: func(c net.Conn) error { return r.checkLoopback(u, c) }})
	if err != nil {
		return nil, "", err
	}
	v, _ := conn.ServerProperties.Get("cluster_name")
	clusterName, _ = v.(string)
	// Only closing the socket ends a write to a broker that does not read.
	stop := context.AfterFunc(r.abort, func() { conn.Abort(errStopped) })
	return &remoteTransport{conn: conn, stopAbort: stop}, cmp.Or(clusterName, "unknown"), nil
}

// delaysNothing reports whether the broker is RabbitMQ before 4.3, whose queues have no scheduled or retrying messages.
func (t *remoteTransport) delaysNothing() bool {
	var major, minor int
	_, err := fmt.Sscanf(textField(t.conn.ServerProperties, "version"), "%d.%d", &major, &minor)
	return err == nil && (major < 4 || major == 4 && minor < 3) && t.isRabbitMQ()
}

// isRabbitMQ asks for the platform, because Leveret names RabbitMQ as its product too.
func (t *remoteTransport) isRabbitMQ() bool {
	return strings.HasPrefix(textField(t.conn.ServerProperties, "platform"), "Erlang")
}

func (t *remoteTransport) call(ctx context.Context, ms ...wire.Method) (wire.Method, error) {
	if !t.consuming.Load() { // otherwise the reply may be behind deliveries that wait for the destination
		var cancel func()
		ctx, cancel = context.WithTimeoutCause(ctx, callTimeout,
			fmt.Errorf("no reply to %s within %v", ms[0].Name(), callTimeout))
		defer cancel()
	}
	return t.conn.Call(ctx, ms...)
}

func (t *remoteTransport) consume(ctx context.Context, m *wire.BasicConsume, prefetch uint16) error {
	if !t.consuming.Load() {
		if _, err := t.call(ctx, &wire.BasicQos{PrefetchCount: prefetch}); err != nil {
			return err
		}
	}
	t.consumerTag = m.ConsumerTag
	_, err := t.call(ctx, m)
	t.consuming.Store(true)
	return err
}

func (t *remoteTransport) cancel() { t.conn.Send(&wire.BasicCancel{ConsumerTag: t.consumerTag}) }
func (t *remoteTransport) ack(tag uint64) {
	t.conn.Send(&wire.BasicAck{DeliveryTag: tag, Multiple: true})
}
func (t *remoteTransport) resume() {} // the reader waits in mailbox.WaitForSpace
func (t *remoteTransport) flush()  { t.conn.Flush() }
func (t *remoteTransport) poll()   {}

func (t *remoteTransport) ackOne(tag uint64) { t.conn.Send(&wire.BasicAck{DeliveryTag: tag}) }

func (t *remoteTransport) selectConfirms(ctx context.Context) error {
	t.confirms = true
	_, err := t.call(ctx, &wire.ConfirmSelect{})
	return err
}

func (t *remoteTransport) publish(it *item) (blocked string, err error) {
	if exchange, queue := message.SplitRoute(it.route); t.confirms && len(exchange) == 0 && hasCCHeader(it.props) {
		// A broker does not return a message that a CC key has routed. If the queue is missing, this lookup closes the
		// channel before the publish, so the message is never confirmed.
		t.conn.Send(&wire.QueueDeclare{Queue: string(queue), Passive: true, NoWait: true})
	}
	return "", t.conn.Publish(it.route, it.props, it.body)
}

// hasCCHeader reports whether a message names additional routing keys. The destination refuses malformed properties.
func hasCCHeader(props []byte) (found bool) {
	if !bytes.Contains(props, []byte("CC")) { // saves the scan for most messages
		return false
	}
	view, _ := message.ScanProperties(props)
	_ = message.ScanTable(view.Headers, func(name []byte, _ byte, _ []byte) bool {
		found = string(name) == "CC" || string(name) == "BCC"
		return !found
	})
	return found
}

func (t *remoteTransport) close() error {
	defer t.stopAbort()
	return t.conn.Close()
}
