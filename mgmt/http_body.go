package mgmt

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

// jsonBody holds the members of a request's JSON object. An empty or null body is an empty object.
// On RabbitMQ's routes, a null member counts as absent, because typed clients send null for unset fields, and unknown
// members are ignored. On Leveret's, checkInput has refused both.
type jsonBody map[string]json.RawMessage

// readObject reads the body as a JSON object and checks that it has the required members. Like
// RabbitMQ, it ignores the Content-Type.
func (c *request) readObject(required ...string) (jsonBody, error) {
	b, err := c.object()
	if err != nil {
		return nil, err
	}
	return b, b.require(required)
}

// trimBody also removes the byte order mark that PowerShell sends.
func trimBody(raw []byte) []byte { return bytes.TrimSpace(bom.Trim(raw)) }

var errTooDeep = badRequest(fmt.Sprintf("the request body is nested deeper than %d levels", broker.MaxJSONDepth))

func parseObject(raw []byte) (jsonBody, error) {
	b := jsonBody{}
	if raw = trimBody(raw); len(raw) == 0 {
		return b, nil
	}
	if broker.MeasureJSON(raw).Depth > broker.MaxJSONDepth {
		return nil, errTooDeep
	}
	if err := json.Unmarshal(raw, &b); err != nil {
		if raw[0] == '"' && json.Valid(raw) {
			return nil, badRequest("invalid payload: the request body JSON-decoded to a string. Is the input doubly-JSON-encoded?")
		}
		if fault := meta.DescribeJSONError(raw); fault != "" {
			return nil, badRequest("not_json: " + fault)
		}
		return nil, badRequest("not_json")
	}
	maps.DeleteFunc(b, func(_ string, value json.RawMessage) bool { return string(value) == "null" })
	return b, nil
}

// json encodes the object again, for requests that the broker parses itself.
func (b jsonBody) json() json.RawMessage {
	raw, _ := json.Marshal(b) // cannot fail: the values are valid JSON
	return raw
}

// erlangLineWidth is the width at which RabbitMQ wraps Erlang terms in its error texts.
const erlangLineWidth = 80

// require returns an error that lists the missing members as an Erlang term, or nil.
func (b jsonBody) require(names []string) error {
	var absentKeys []string
	for _, name := range names {
		if _, ok := b[name]; !ok {
			absentKeys = append(absentKeys, "{key_missing,"+name+"}")
		}
	}
	if len(absentKeys) == 0 {
		return nil
	}
	text := "[" + strings.Join(absentKeys, ",") + "]"
	if len(text) > erlangLineWidth {
		text = "[" + strings.Join(absentKeys, ",\n ") + "]"
	}
	return badRequest(text)
}

// getString returns a member that must be a string, or "" if it is absent.
func (b jsonBody) getString(name string) (string, error) {
	var s string
	raw, ok := b[name]
	if ok && json.Unmarshal(raw, &s) != nil {
		return "", badRequest(list{"not_string", name})
	}
	return s, nil
}

// getBool returns a boolean member, or false if it is absent. Like RabbitMQ, it also accepts the
// strings "true" and "false".
func (b jsonBody) getBool(name string) (bool, error) {
	raw, ok := b[name]
	if !ok {
		return false, nil
	}
	switch string(raw) {
	case "true", `"true"`:
		return true, nil
	case "false", `"false"`:
		return false, nil
	}
	return false, badRequest(list{"not_boolean", raw})
}

// getInt returns an integer member. Like RabbitMQ, it also accepts a string of digits.
func (b jsonBody) getInt(name string) (int64, error) {
	n, err := strconv.ParseInt(strings.Trim(string(b[name]), `"`), 10, 64)
	if err != nil {
		return 0, badRequest(list{"not_int", name})
	}
	return n, nil
}

// getQuantity returns a member that is a duration or a size, as a number of u. A string must have a unit.
func (b jsonBody) getQuantity(name string, u units.Unit) (int64, error) {
	if text, err := b.getString(name); err == nil && !units.IsNumber(text) {
		return u.Parse(text)
	}
	return u.Parse(string(b[name]))
}

// getText returns a member that is a string or a number, as text.
func (b jsonBody) getText(name string) string {
	if text, err := b.getString(name); err == nil {
		return text
	}
	return string(b[name])
}

// parsePastTime returns a time in Unix milliseconds. name is its field in an error.
func parsePastTime(name string, text api.Time, now time.Time) (int64, error) {
	ms, err := units.ParsePastTime(string(text), now)
	if err != nil {
		return 0, badField(name, err.Error())
	}
	return ms, nil
}

// parseTable converts a member that must be an object to a field table, such as the arguments of a
// queue or the headers of a message.
func parseTable(name string, raw json.RawMessage) (message.Table, error) {
	if err := broker.CheckIntegers(name, raw); err != nil {
		return nil, err
	}
	return broker.ParseTable(name, raw)
}

// readArguments is parseTable for the arguments of a queue, an exchange or a binding.
func (c *request) readArguments(b jsonBody) (message.Table, error) {
	args, err := parseTable("arguments", b["arguments"])
	return args, cmp.Or(err, c.broker().Limits.CheckArguments(args))
}

// getStrings reads several string members.
func (b jsonBody) getStrings(into map[string]*string) (err error) {
	for name, to := range into {
		if *to, err = b.getString(name); err != nil {
			return err
		}
	}
	return nil
}

// getBools reads several boolean members.
func (b jsonBody) getBools(into map[string]*bool) (err error) {
	for name, to := range into {
		if *to, err = b.getBool(name); err != nil {
			return err
		}
	}
	return nil
}

// maxNameBytes limits the names of queues and exchanges, which AMQP sends as short strings
// (specification, section 4.2.5.3).
const maxNameBytes = 255
