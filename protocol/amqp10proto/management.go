package amqp10proto

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// RabbitMQ's clients declare their topology with HTTP over AMQP. They attach two links with the same name to
// managementAddress. A request has the method in its subject and the path in its "to" property, and a response has the
// status in its subject. The operations have the permission checks of AMQP 0-9-1; they are not the HTTP API.

const managementAddress = "/management"

// maxRequestBytes limits a management request. AMQP 0-9-1 limits the same operations to one frame.
const maxRequestBytes = 1 << 20

func (l *link) resolveManagement(a, reply *wire.Attach) error {
	if !a.Properties.Lookup("paired").Bool() {
		return wire.Errorf(wire.InvalidField, "Link property 'paired' is not set to boolean value 'true'")
	}
	b, start := amqp10.Begin(nil)
	b = amqp10.AppendBool(amqp10.AppendSymbol(b, "paired"), true)
	l.management, reply.Properties = true, amqp10.EndMap(b, start, 1)
	return nil
}

// checkPair refuses a management link whose pair already has a link in its direction.
func (s *session) checkPair(l attached) error {
	_, receives := l.(*publisherLink)
	for _, other := range s.links {
		if _, otherReceives := other.(*publisherLink); other != nil && otherReceives == receives &&
			other.common().management && other.common().name == l.common().name {
			return wire.Errorf(wire.PreconditionFailed, "the management link pair already has a link in this direction")
		}
	}
	return nil
}

// request is a management request.
type request struct {
	c            *conn
	method, path string
	query        url.Values
	body         amqp10.Value
	renewed      bool // the request has replaced the connection's token
}

// response is a management response. body is an encoded value, or nil.
type response struct {
	status int
	body   []byte
}

// statusError is a failed request.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

func failure(status int, format string, args ...any) error {
	return &statusError{status, fmt.Sprintf(format, args...)}
}

// request runs a management request. An error detaches the link.
func (l *publisherLink) request(m *incoming) error {
	s, c := l.s, l.s.conn
	r, id, err := parseRequest(bytes.Clone(m.encoded))
	if err != nil {
		return err
	}
	r.c = c
	responses := l.findResponseLink()
	if responses == nil {
		return nil
	}
	l.settle(m, wire.State{Code: wire.Accepted})
	c.flush() // so that a purge or a count includes the messages that the client has sent before
	var result response
	s.await(func() { result, err = r.run() }, func() error {
		if reason, closes := errors.AsType[*wire.Error](err); closes && c.running {
			return reason
		}
		if lacksPermission(err) {
			s.fail(err)
		} else if err != nil {
			c.warn("AMQP 1.0 management request failed", err, "request", logName(r.method+" "+r.path))
			result = r.describe(err)
		}
		responses.respond(id, result)
		if r.renewed && c.running {
			c.renewals++
			c.recheckAccess()
		}
		return nil
	})
	return nil
}

// findResponseLink returns the other half of the pair. If that cannot take a response, it ends the session.
func (l *publisherLink) findResponseLink() *consumerLink {
	s := l.s
	var found *consumerLink
	for _, other := range s.links {
		if other, ok := other.(*consumerLink); ok && other.management && other.name == l.name {
			found = other
		}
	}
	s.conn.out.LockState()
	hasCredit, unread := found != nil && found.credit > 0, s.outbox.bytes
	s.conn.out.UnlockBuffered()
	switch {
	case found == nil:
		s.fail(wire.Errorf(wire.PreconditionFailed, "received transfer on half open management link pair"))
	case !hasCredit:
		s.fail(wire.Errorf(wire.PreconditionFailed, "insufficient credit (0) for management link from RabbitMQ to client"))
	case unread > maxOutboxBytes:
		s.fail(wire.Errorf(wire.ResourceLimitExceeded, "%d bytes wait for the session's incoming window; open it", unread))
	default:
		return found
	}
	return nil
}

// parseRequest returns a request and its encoded message-id.
func parseRequest(encoded []byte) (r *request, id []byte, err error) {
	var m amqp10.Message
	if err := m.Parse(encoded); err != nil {
		return nil, nil, errMessage(err)
	}
	var fields [amqp10.PropertyReplyTo + 1]amqp10.Value
	m.Properties.Fields(fields[:])
	r = &request{method: string(fields[amqp10.PropertySubject].Bytes()),
		path: string(fields[amqp10.PropertyTo].Bytes())}
	if r.method == "" || r.path == "" || string(fields[amqp10.PropertyReplyTo].Bytes()) != "$me" {
		return nil, nil, wire.Errorf(wire.InvalidField,
			"a management request needs its method in subject, its path in to, and $me in reply-to")
	}
	r.body = wire.Raw(encoded[m.BodyStart:m.BodyEnd]).Value()
	switch v := fields[amqp10.PropertyMessageID]; v.Type() {
	case amqp10.Ulong:
		return r, amqp10.AppendUlong(nil, v.Uint()), nil
	case amqp10.UUID:
		return r, amqp10.AppendUUID(nil, [16]byte(v.Bytes())), nil
	case amqp10.Binary:
		return r, amqp10.AppendBinary(nil, v.Bytes()), nil
	case amqp10.String:
		return r, amqp10.AppendString(nil, v.Bytes()), nil
	}
	return r, amqp10.AppendNull(nil), nil
}

// run performs the request, and may block. A *wire.Error closes the connection.
func (r *request) run() (response, error) {
	path, query, _ := strings.Cut(r.path, "?")
	var err error
	if r.query, err = url.ParseQuery(query); err != nil {
		return response{}, failure(400, "failed to dissect query '%s': %v", query, err)
	}
	parts := strings.SplitN(path, "/", 4)
	var escaped string
	if len(parts) > 2 && parts[1] != "auth" {
		escaped, parts[2] = parts[2], "*"
	}
	name, ok := unescape(escaped)
	if !ok && parts[1] != "bindings" {
		return response{}, failure(400, "a name must be percent-encoded and not longer than %d bytes", maxShortString)
	}
	switch r.method + " " + strings.Join(parts, "/") {
	case "GET /queues/*":
		return r.getQueue(name)
	case "PUT /queues/*":
		return r.putQueue(name)
	case "DELETE /queues/*":
		return r.deleteQueue(name)
	case "DELETE /queues/*/messages":
		return r.purgeQueue(name)
	case "PUT /exchanges/*":
		return noContent(r.putExchange(name))
	case "DELETE /exchanges/*":
		return noContent(r.deleteExchange(name))
	case "POST /bindings":
		return noContent(r.postBinding())
	case "GET /bindings":
		return r.getBindings()
	case "DELETE /bindings/*":
		return noContent(r.deleteBinding(escaped))
	case "PUT /auth/tokens":
		return noContent(r.putToken())
	}
	return response{}, failure(404, "unknown management operation %.16s %.255s", r.method, path)
}

func noContent(err error) (response, error) { return response{status: 204}, err }

// describe returns the response for an error.
func (r *request) describe(err error) response {
	status, text := 500, "see the server log for details"
	if e, ok := errors.AsType[*statusError](err); ok {
		status, text = e.status, e.text
	} else if e, ok := errors.AsType[*message.Error](err); ok {
		switch status, text = 400, e.Text; {
		case e.Code == message.AccessRefused || isQueueLimit(e):
			status = 403
		case e.Code == message.PreconditionFailed && r.method == "PUT":
			status = 409
		case e.Code == message.InternalError:
			status = 503
		}
	}
	return response{status, amqp10.AppendString(nil, strings.ToValidUTF8(text, "?"))}
}

// respond sends a management response. Nothing else uses the credit that findResponseLink has seen, because the
// session's frames are deferred in between.
func (l *consumerLink) respond(id []byte, r response) {
	if l.closed {
		return
	}
	b, start := amqp10.Begin(amqp10.AppendDescriptor(nil, amqp10.SectionProperties))
	b = amqp10.AppendString(amqp10.AppendNull(amqp10.AppendNull(amqp10.AppendNull(b))), strconv.Itoa(r.status))
	b = amqp10.EndList(append(amqp10.AppendNull(b), id...), start, amqp10.PropertyCorrelationID+1)
	b, start = amqp10.Begin(amqp10.AppendDescriptor(b, amqp10.SectionApplicationProperties))
	b = amqp10.EndMap(amqp10.AppendString(amqp10.AppendString(b, "http:response"), "1.1"), start, 1)
	if b = append(amqp10.AppendDescriptor(b, amqp10.SectionValue), r.body...); r.body == nil {
		b = amqp10.AppendNull(b)
	}
	if err := l.checkSize(len(b)); err != nil {
		l.fail(err)
		return
	}
	w := l.s.conn.out
	w.LockState()
	defer w.UnlockBuffered()
	head := l.nextHeadLocked()
	needsID := l.beginDeliveryLocked(0)
	l.s.transmitLocked(outgoing{link: &l.link, head: head, parts: [3][]byte{b}, needsID: needsID})
}

// putToken replaces the connection's credentials.
func (r *request) putToken() error {
	c := r.c
	if r.body.Type() != amqp10.Binary {
		return failure(400, "the body must be the token as a binary")
	}
	if err := c.base.Renew(c.srv.Context(), string(r.body.Bytes())); err != nil {
		return wire.Errorf(wire.UnauthorizedAccess, "credential update failed: %s", describe(err).Description)
	}
	if !c.broker.HasVHostAccess() {
		return wire.Errorf(wire.UnauthorizedAccess, "access to vhost %s failed for new credential", c.peer.vhost)
	}
	r.renewed = true
	return nil
}
