package mgmt

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/message"
	streams "github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// apiError is an error response in RabbitMQ's format, {"error":kind,"reason":reason}. If kind is
// empty, the response has no body.
type apiError struct {
	status int
	kind   string
	reason any
}

// Error implements error. Clients receive the JSON form instead.
func (e *apiError) Error() string {
	if s, ok := e.reason.(string); ok {
		return s
	}
	return e.kind
}

func badRequest(reason any) error {
	return &apiError{http.StatusBadRequest, "bad_request", reason}
}

// fieldError is an apiError about one field of a request. text describes the valid values, for
// display next to the field.
type fieldError struct {
	*apiError
	field, text string
}

// Unwrap returns the underlying apiError.
func (e *fieldError) Unwrap() error { return e.apiError }

// badField returns the error for an invalid field. text continues a sentence that starts with the
// field's name.
func badField(name, text string) error {
	return &fieldError{&apiError{http.StatusBadRequest, "bad_request", name + " " + text}, name, text}
}

// notFound returns RabbitMQ's error for a resource that does not exist.
func notFound() error { return &apiError{http.StatusNotFound, "Object Not Found", "Not Found"} }

// notFoundBecause returns a 404 error with a reason, such as the missing virtual host of a write.
func notFoundBecause(reason string) error {
	return &apiError{http.StatusNotFound, "not_found", reason}
}

// notAuthorised returns the error for a missing permission. RabbitMQ responds with 401 even if the
// user is authenticated.
func notAuthorised(reason string) error {
	return &apiError{http.StatusUnauthorized, "not_authorised", reason}
}

// loginFailed returns the error for failed authentication. RabbitMQ spells this error with a "z",
// and that of notAuthorised with an "s".
func loginFailed(reason string) error {
	return &apiError{http.StatusUnauthorized, "not_authorized", reason}
}

// statusOnly returns an error response without a body.
func statusOnly(status int) error { return &apiError{status: status} }

// fromAMQPError converts an AMQP error as RabbitMQ's API does: the reason is the text without the
// reply code, and a permission error becomes 401 with a generic reason.
func fromAMQPError(err error) error {
	if errors.As(err, new(streams.DamageError)) {
		return &apiError{http.StatusConflict, "conflict", err.Error()}
	}
	var w *message.Error
	if !errors.As(err, &w) {
		return err
	}
	switch w.Code {
	case message.AccessRefused, message.NotAllowed:
		return notAuthorised("Access refused.")
	case message.NotFound:
		return notFoundBecause(w.Text)
	}
	return badRequest(w.Text)
}

// fromAMQPErrorWithCode converts an AMQP error to the form that publish and get use: "404 NOT_FOUND
// - text".
func fromAMQPErrorWithCode(err error) error {
	var w *message.Error
	if !errors.As(err, &w) {
		return err
	}
	text := make([]byte, 0, 64)
	text = append(appendJSON(text, int(w.Code)), ' ')
	return badRequest(string(append(text, w.Error()...)))
}

// fromBrokerError converts an error from one of the broker's administrative methods. The reason is
// RabbitMQ's atom and its subject if the error has them, and otherwise the error's text.
func fromBrokerError(err error) error {
	var e *broker.Error
	switch {
	case !errors.As(err, &e):
		return fromAMQPError(err)
	case e.Kind == broker.NotFound:
		return notFound()
	case e.Code == "protected_from_deletion":
		return &apiError{http.StatusPreconditionFailed, "precondition_failed", e.Text}
	case e.Code != "" && e.Subject != "":
		return badRequest(list{e.Code, e.Subject})
	case e.Code != "":
		return badRequest(e.Code)
	}
	return badRequest(e.Text)
}

// toAPIError converts any error to a response. An unexpected error is logged, and the client
// receives a 500 without details.
func (c *request) toAPIError(err error) *apiError {
	var p *apiError
	switch {
	case errors.As(err, &p):
		return p
	case errors.As(fromBrokerError(fromSeenError(err)), &p):
		return p
	case c.r.Context().Err() != nil: // the client has disconnected
		return &apiError{status: http.StatusRequestTimeout}
	}
	c.srv.opt.Logger.Error("management API request failed",
		"method", c.r.Method, "path", c.r.URL.EscapedPath(), "err", err)
	return &apiError{http.StatusInternalServerError, "internal_error", "internal error; see the node's log for details"}
}

// fail sends an error response. It adds "field" and "text" to RabbitMQ's format, to explain the
// reason.
func (c *request) fail(err error) {
	p := c.toAPIError(err)
	if p.kind == "" {
		c.w.WriteHeader(p.status)
		return
	}
	o := object{{"error", p.kind}, {"reason", p.reason}}
	name, text := explainReason(p.reason)
	if m := new(fieldError); errors.As(err, &m) {
		name, text = m.field, m.text
	}
	if d, ok := errors.AsType[*broker.DefinitionError](err); ok {
		o = append(o, field{"location", d.Location})
		text = explainDefinitionError(d, name, text)
	}
	if grown, ok := errors.AsType[*queue.GrownError](err); ok {
		o = append(o, field{"messages", grown.Now})
	}
	if name != "" {
		o = append(o, field{"field", name})
	}
	if text != p.reason {
		o = append(o, field{"text", text})
	}
	c.writeJSON(p.status, appendObject(nil, o))
}

// isNotFound reports whether err is a broker.Error of kind NotFound.
func isNotFound(err error) bool {
	e, ok := err.(*broker.Error)
	return ok && e.Kind == broker.NotFound
}

// RabbitMQ's error reasons are often Erlang terms, such as {value_negative,-5}. Tools compare them,
// so they are kept unchanged. An error response adds the invalid field, if there is one, and a
// readable explanation, unless the reason is already that explanation.

// atomTexts explains RabbitMQ's atoms. Texts about a field continue a sentence that starts with the
// field's name.
var atomTexts = map[string]string{
	"value_negative": "must not be negative", "value_zero": "must be greater than 0", "value_too_large": "is too large",
	"value_not_positive": "must be greater than 0", "max_value_exceeded": "is too large", "unacceptable_type": "has the wrong type",
	"invalid_max_age": "must be a duration such as 7D or 12h", "invalid_overflow": "must be drop-head, reject-publish or reject-publish-dlx",
	"routing_key_but_no_dlx_defined": "requires a dead-letter exchange", "key_missing": "is missing", "not_string": "must be a string",
	"not_boolean": "must be true or false", "not_int": "must be an integer", "not_json": "the request body is not valid JSON",
	"no_such_user": "the user does not exist", "no_such_vhost": "the virtual host does not exist", "vhost_not_found": "the virtual host does not exist",
	"vhost_or_user_not_found": "the virtual host or the user does not exist", "tags_not_present": "tags are missing",
	"no_leader": "the queue has no leader; it is unavailable until a majority of its replicas is reachable",
	"both_password_and_password_hash_are_provided": "specify either password or password_hash, not both",
}

var (
	// for a queue, exchange or binding
	argumentErrorPattern = lazyregexp.New(`^(invalid|inequivalent) arg '([\w.-]+)' for .* in vhost '`)
	atomPattern          = lazyregexp.New(`^[\[{]*([a-z_]+)(?:,([\w.-]+))?`)
	unknownKeyPattern    = lazyregexp.New(`^\[\{<<"([^"]*)">>.* are not recognised policy settings$`)
	binaryPattern        = lazyregexp.New(`<<(".*?")>>`) // a string in Erlang's notation
	policyFieldPattern   = lazyregexp.New(`^(pattern|priority|apply-to|definition)\b`)
)

// explainReason returns the field that a reason refers to, which may be empty, and a readable
// explanation.
func explainReason(reason any) (name, text string) {
	switch r := reason.(type) {
	case string:
		return explainStringReason(r)
	case list:
		if len(r) == 2 {
			atom, _ := r[0].(string)
			subject, _ := r[1].(string)
			if text, ok := atomTexts[atom]; ok && strings.HasPrefix(atom, "not_") {
				return subject, text
			} else if ok {
				return "", text
			}
		}
	}
	return "", strings.Trim(string(appendJSON(nil, reason)), `"`)
}

// explainDefinitionError returns the whole explanation for an invalid item of an import. name and text
// are the results of explainReason.
func explainDefinitionError(d *broker.DefinitionError, name, text string) string {
	if name != "" && !strings.HasPrefix(text, name) {
		text = name + " " + text
	}
	return d.Location + ": " + text
}

func explainStringReason(reason string) (name, text string) {
	if rest, ok := strings.CutPrefix(reason, "Validation failed\n\n"); ok { // from a policy or parameter
		rest = html.UnescapeString(strings.TrimSpace(rest))
		if m := unknownKeyPattern().FindStringSubmatch(rest); m != nil {
			return "definition." + m[1], "is not a policy setting"
		}
		return policyFieldPattern().FindString(rest), binaryPattern().ReplaceAllString(rest, "$1")
	}
	if m := argumentErrorPattern().FindStringSubmatch(reason); m != nil {
		name := m[2]
		if strings.HasPrefix(name, "x-") || name == "alternate-exchange" {
			name = "arguments." + name
		}
		return name, explainArgumentReason(m[1], reason)
	}
	if m := atomPattern().FindStringSubmatch(reason); m != nil && atomTexts[m[1]] != "" &&
		(m[1] == reason || reason[0] == '[' || reason[0] == '{') {
		if m[1] == "key_missing" {
			name = m[2]
		}
		return name, atomTexts[m[1]]
	}
	return "", reason
}

// explainArgumentReason explains an "invalid arg" or "inequivalent arg" reason. It searches from
// the end, because the object names in the reason may contain colons.
func explainArgumentReason(kind, reason string) string {
	if i := strings.LastIndex(reason, ": received "); kind == "inequivalent" && i >= 0 {
		return fmt.Sprintf("cannot be changed: %s", reason[i+len(": "):])
	}
	if i := strings.LastIndex(reason, "' of queue type rabbit_"); i >= 0 {
		return fmt.Sprintf("is not supported by %s queues",
			strings.TrimSuffix(reason[i+len("' of queue type rabbit_"):], "_queue"))
	}
	i := strings.LastIndex(reason, "': ")
	if i < 0 {
		return reason
	}
	why := reason[i+len("': "):]
	if m := atomPattern().FindStringSubmatch(why); m != nil && atomTexts[m[1]] != "" {
		return atomTexts[m[1]]
	}
	return strings.Trim(why, `"`)
}
