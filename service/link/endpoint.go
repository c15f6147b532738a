package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// transport is a connection to a broker: localTransport, remoteTransport or amqp10Transport. It reports deliveries,
// confirms and failures to the endpoint's mailbox. One goroutine may use call while the pump uses the other methods.
type transport interface {
	// call runs methods of the classes exchange or queue, and returns the reply to the last one. The others must have
	// the flag no-wait. A refusal is a *message.Error.
	call(ctx context.Context, ms ...wire.Method) (wire.Method, error)

	// consume starts a consumer. All deliveries of an earlier consumer must have been acknowledged.
	consume(ctx context.Context, m *wire.BasicConsume, prefetch uint16) error
	// cancel ends the consumer. The mailbox reports when its last delivery has arrived.
	cancel()
	// ack acknowledges all deliveries up to tag.
	ack(tag uint64)
	ackOne(tag uint64)
	// resume is called when the mailbox has space again.
	resume()

	selectConfirms(ctx context.Context) error
	// publish adds a mandatory message to the next flush. It publishes nothing if it returns an error, or the reason
	// why the caller should try again later.
	publish(it *item) (blocked string, err error)
	flush()
	// poll moves the confirms that are ready to the mailbox.
	poll()

	// close requeues the unacknowledged deliveries. It returns an error if acknowledgements may have been lost.
	close() error
}

// endpoint is the source or the destination of a link, while it is connected.
type endpoint struct {
	transport
	*mailbox
	uri         client.URI
	local       bool // it is a session in this broker
	clusterName string
	published   uint64 // number of the last publish, which is its confirm's tag

	isRabbitMQ    bool              // it is an AMQP 0-9-1 connection to RabbitMQ
	exchangeTypes map[string]string // see hasTaken
}

func (e *endpoint) close() error {
	e.mailbox.close()
	return e.transport.close()
}

// connect returns an endpoint for the first of t's URIs that works. It begins with a different URI each time, so that
// a node that accepts connections but cannot serve the link does not block it.
func (r *runner) connect(ctx context.Context, t target, next *int) (*endpoint, error) {
	var errs []string
	for range t.uris {
		u := t.uris[*next%len(t.uris)]
		*next++
		e, err := r.connectTo(ctx, t, u)
		if err == nil || ctx.Err() != nil {
			return e, err
		}
		errs = append(errs, fmt.Sprintf("cannot connect to %s: %s", u, describe(err)))
	}
	return nil, errors.New(strings.Join(errs, "; "))
}

func (r *runner) connectTo(ctx context.Context, t target, u client.URI) (*endpoint, error) {
	return r.open(ctx, t, u, r.wake)
}

// open returns an endpoint whose mailbox notifies wake.
func (r *runner) open(ctx context.Context, t target, u client.URI, wake signal) (e *endpoint, err error) {
	if err := r.checkOwner(ctx); err != nil {
		return nil, err
	}
	e = &endpoint{mailbox: newMailbox(wake, &r.m.broker.Budgets.Links), uri: u}
	switch {
	case t.amqp10 != nil:
		e.transport, err = r.dialAMQP10(ctx, u, t.amqp10Link(), e.mailbox)
	case t.isLocal(u):
		e.local, e.clusterName = true, r.m.broker.Nodes.ClusterName()
		e.transport, err = r.openLocal(ctx, u, e.mailbox)
	default:
		e.transport, e.clusterName, err = r.dial(ctx, u, e.mailbox)
		if t, ok := e.transport.(*remoteTransport); ok && t.isRabbitMQ() {
			e.isRabbitMQ, e.exchangeTypes = true, map[string]string{}
		}
	}
	if err != nil {
		return nil, err
	}
	return e, nil
}

// checkLoopback keeps a user from logging in as a loopback-only user, such as guest, through a link.
func (r *runner) checkLoopback(u client.URI, c net.Conn) error {
	if r.def.user != "" && r.m.broker.Auth.IsLoopbackUser(u.User) && isLoopback(c) {
		return fmt.Errorf("only a link that an administrator has set may log in as '%s' on this machine", u.User)
	}
	return nil
}

func isLoopback(c net.Conn) bool {
	from, _ := c.LocalAddr().(*net.TCPAddr)
	return from == nil || from.IP.IsLoopback()
}

// describe returns the text of an error, with the reply code if it has one.
func describe(err error) string {
	if e, ok := err.(*message.Error); ok {
		return fmt.Sprintf("%d %s", e.Code, e)
	}
	return err.Error()
}

// stepError names the step of a link that has failed.
type stepError struct {
	step  string
	cause error
}

func (e *stepError) Error() string { return e.step + ": " + describe(e.cause) }
func (e *stepError) Unwrap() error { return e.cause }

// inStep returns err with the name of a step, or nil if err is nil.
func inStep(step string, err error) error {
	if err == nil {
		return nil
	}
	return &stepError{step, err}
}

const (
	atSource      = "source"
	atDestination = "destination"
)

func hasCode(err error, code message.Code) bool {
	e, ok := errors.AsType[*message.Error](err)
	return ok && e.Code == code
}

// isRefusalOf reports whether err is a 406 PRECONDITION_FAILED that names subject.
func isRefusalOf(err error, subject string) bool {
	return hasCode(err, message.PreconditionFailed) && strings.Contains(err.Error(), subject)
}

// run calls each of methods, until one fails.
func (e *endpoint) run(ctx context.Context, methods ...wire.Method) error {
	for _, m := range methods {
		if _, err := e.call(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (e *endpoint) declareQueue(ctx context.Context, m wire.QueueDeclare) (*wire.QueueDeclareOk, error) {
	reply, err := e.call(ctx, &m)
	if err != nil {
		return nil, err
	}
	ok, valid := reply.(*wire.QueueDeclareOk)
	if !valid {
		return nil, fmt.Errorf("the server replied to queue.declare with %s", reply.Name())
	}
	return ok, nil
}

func (e *endpoint) inspectQueue(ctx context.Context, name string) (*wire.QueueDeclareOk, error) {
	return e.declareQueue(ctx, wire.QueueDeclare{Queue: name, Passive: true})
}

// isMissing reports whether err says that a queue does not exist. Brokers also reply with 404, but with another text,
// when the queue's node is down.
func isMissing(err error) bool {
	return hasCode(err, message.NotFound) && strings.Contains(err.Error(), "no queue")
}

// hasQueue reports whether a queue exists and the user may look it up.
func (e *endpoint) hasQueue(ctx context.Context, name string) (bool, error) {
	_, err := e.inspectQueue(ctx, name)
	// Only RabbitMQ and Leveret are known to use the text that isMissing looks for.
	t, remote := e.transport.(*remoteTransport)
	foreign := remote && textField(t.conn.ServerProperties, "product") != "RabbitMQ"
	if isMissing(err) || foreign && hasCode(err, message.NotFound) || hasCode(err, message.AccessRefused) {
		return false, nil
	}
	return err == nil, err
}

// ensure runs declare if the passive declaration finds nothing, so an existing queue or exchange may have any
// properties. If declare is nil, a missing one is an error. A user who may not even look it up can still use it.
func (e *endpoint) ensure(ctx context.Context, passive, declare wire.Method) error {
	switch err := e.run(ctx, passive); {
	case hasCode(err, message.AccessRefused):
		return nil
	case hasCode(err, message.NotFound) && declare != nil:
		return e.run(ctx, declare)
	default:
		return err
	}
}

// firstDifference returns the refusal of a declaration of an existing queue with args and without auto-delete, or nil.
// AMQP reveals the properties of a queue only there. The refusal names the first difference in the order durable,
// auto_delete, arguments.
func (e *endpoint) firstDifference(ctx context.Context, name string, args message.Table) (difference, err error) {
	for _, m := range []*wire.QueueDeclare{{Queue: name, Durable: true, Arguments: args},
		{Queue: name, Durable: true}, // the broker may find those arguments invalid
		{Queue: name}} {
		switch err = e.run(ctx, m); {
		case err == nil, isRefusalOf(err, "inequivalent arg") && !isRefusalOf(err, "arg 'durable'"):
			return err, nil
		case !hasCode(err, message.PreconditionFailed):
			return nil, err
		}
	}
	return nil, err
}
