package link

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

const (
	defaultPrefetch       = 1000
	defaultReconnectDelay = 5 * time.Second
	maxReconnectDelay     = 24 * time.Hour
	maxURIs               = 64
	maxNameBytes          = 255
)

// params reads the keys of one JSON object, and collects its problems in RabbitMQ's wording.
type params struct {
	name     string // of the object, for error messages
	fields   message.Table
	known    []string // the keys that were asked for
	problems *[]string
}

// decodeValue converts JSON to the value of a field table.
func decodeValue(value json.RawMessage) (any, error) {
	t, err := broker.ParseTable("the value", slices.Concat([]byte(`{"v":`), value, []byte("}")))
	if err != nil || len(t) != 1 {
		return nil, invalid("the value must be JSON without null, and with keys of at most 255 bytes")
	}
	return t[0].Value, nil
}

// parse calls read with the keys of a JSON object, and returns the problems that it has found.
func parse(name string, value json.RawMessage, read func(p *params)) error {
	v, err := decodeValue(value)
	if err != nil {
		return err
	}
	root := params{problems: new([]string)}
	root.object(name, v, read)
	return root.err()
}

func (p *params) err() error {
	if len(*p.problems) == 0 {
		return nil
	}
	return invalid(*p.problems...)
}

const validationFailed = "Validation failed\n\n"

// invalid returns the error that the HTTP API reports with status 400.
func invalid(problems ...string) error {
	return &broker.Error{Kind: broker.Invalid, Text: validationFailed + strings.Join(problems, "\n") + "\n"}
}

// oneLine returns the text of an error for a status or the log.
func oneLine(err error) string {
	return strings.ReplaceAll(strings.TrimSpace(strings.TrimPrefix(err.Error(), validationFailed)), "\n", "; ")
}

func (p *params) problem(format string, args ...any) {
	*p.problems = append(*p.problems, fmt.Sprintf(format, args...))
}

// wrong reports a value of the wrong type. It quotes no value that could be or contain a URI.
func (p *params) wrong(key, want string, v any) {
	got := message.Term(v)
	if s, _ := v.(string); strings.ContainsAny(s, ":@") || strings.ContainsAny(got, "{[") || len(got) > 64 {
		got = "of type " + message.TypeName(v)
	}
	p.problem("%s should be %s, actually was %s", key, want, got)
}

// object calls read with the keys of v, and reports those that read has not asked for.
func (p *params) object(name string, v any, read func(p *params)) {
	child := &params{name: name, fields: p.asTable(name, v), problems: p.problems}
	read(child)
	var unknown []string
	for _, f := range child.fields {
		if !slices.Contains(child.known, f.Name) {
			unknown = append(unknown, message.Term(f.Name))
		}
	}
	if unknown != nil {
		p.problem("Unrecognised terms [%s] in %s", strings.Join(unknown, ","), name)
	}
}

func (p *params) asTable(key string, v any) message.Table {
	t, ok := v.(message.Table)
	if a, isArray := v.(message.Array); !ok && (!isArray || len(a) > 0) { // RabbitMQ exports an empty object as []
		p.wrong(key, "an object", v)
	}
	return t
}

// get returns the value of the first of keys that is present, and that key. Later keys are older spellings.
func (p *params) get(keys ...string) (key string, v any, ok bool) {
	p.known = append(p.known, keys...)
	for _, key := range keys {
		if v, ok := p.fields.Get(key); ok {
			return key, v, true
		}
	}
	return "", nil, false
}

// require reports a missing key.
func (p *params) require(key string) {
	if _, _, ok := p.get(key); !ok {
		p.problem("Key %q not found in %s", key, p.name)
	}
}

// The following methods store a key's value in *to and return true if the key is present. Otherwise they leave the
// default in *to.

func (p *params) text(to *string, keys ...string) bool {
	key, v, ok := p.get(keys...)
	switch s, isString := v.(string); {
	case !ok:
	case !isString:
		p.wrong(key, "binary", v)
	case len(s) > maxNameBytes:
		p.problem("%s is too long: %d bytes, maximum is %d", key, len(s), maxNameBytes)
	default:
		*to = s
	}
	return ok
}

func (p *params) choice(to *string, key string, valid ...string) bool {
	_, v, ok := p.get(key)
	if s, _ := v.(string); slices.Contains(valid, s) {
		*to = s
	} else if ok {
		p.wrong(key, `one of [<<"`+strings.Join(valid, `">>,<<"`)+`">>]`, v)
	}
	return ok
}

func (p *params) flag(to *bool, keys ...string) bool {
	key, v, ok := p.get(keys...)
	if b, isBool := v.(bool); isBool {
		*to = b
	} else if ok {
		p.wrong(key, "boolean", v)
	}
	return ok
}

func (p *params) number(to *float64, keys ...string) bool {
	key, v, ok := p.get(keys...)
	n, isNumber := v.(float64)
	if i, isInt := v.(int64); isInt {
		n, isNumber = float64(i), true
	}
	switch invalid := broker.ExplainParameter(key, v); {
	case !ok:
	case invalid != nil:
		p.problem("%s %v", key, invalid)
	case !isNumber:
		p.wrong(key, "a number", v)
	case n < 0:
		p.wrong(key, "a number greater than or equal to 0", v)
	default:
		*to = n
	}
	return ok
}

// count is like number for a whole number. A value above limit is lowered to it.
func (p *params) count(to *int64, limit int64, keys ...string) bool {
	n := float64(*to)
	ok := p.number(&n, keys...)
	*to = int64(min(n, float64(limit)))
	return ok
}

func (p *params) table(to *message.Table, key string) {
	if _, v, ok := p.get(key); ok {
		*to = p.asTable(key, v)
	}
}

// uris reads a required key that holds a URI or a list of URIs.
func (p *params) uris(key, defaultVHost string) (all []client.URI) {
	p.require(key)
	_, v, ok := p.get(key)
	list, isList := v.(message.Array)
	if ok && !isList {
		list = message.Array{v}
	}
	if ok && (len(list) == 0 || len(list) > maxURIs) {
		p.problem("%s should list between 1 and %d URIs", key, maxURIs)
		return nil
	}
	for _, v := range list {
		s, isString := v.(string)
		if !isString {
			p.wrong(key, "list", v)
			continue
		}
		u, err := client.ParseURI(s, defaultVHost)
		if err != nil {
			p.problem("%s is not a valid URI: %v", key, err)
		}
		all = append(all, u)
	}
	return all
}

// transfer holds the settings that all kinds of links share.
type transfer struct {
	prefetch       int64 // 0 means that only maxBufferBytes limits the unacknowledged messages
	confirms       bool  // acknowledge after the destination's confirm, not after publishing
	reconnectDelay time.Duration
}

func defaultTransfer() transfer { return transfer{defaultPrefetch, true, defaultReconnectDelay} }

func (t *transfer) read(p *params, prefetchKeys ...string) (ackMode string) {
	p.count(&t.prefetch, math.MaxUint16, prefetchKeys...)
	// no-ack runs as on-publish, which is at least as safe and lets the prefetch limit apply.
	if p.choice(&ackMode, "ack-mode", "no-ack", "on-publish", "on-confirm") {
		t.confirms = ackMode == "on-confirm"
	}
	var seconds float64
	if p.number(&seconds, "reconnect-delay") {
		t.reconnectDelay = time.Duration(min(seconds, maxReconnectDelay.Seconds()) * float64(time.Second))
		if seconds > 0 {
			t.reconnectDelay = max(t.reconnectDelay, firstRetry)
		}
	}
	return ackMode
}
