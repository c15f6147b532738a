package broker

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// DefinitionError reports which item made an import fail. Err keeps RabbitMQ's wording, which often
// names neither the object nor the key.
type DefinitionError struct {
	// Location names the item and, unless Err does, the key. For example:
	// queues[0] (name "orders", vhost "/"), key "arguments.x-message-ttl".
	Location string
	Err      error
}

// Error returns the location and the cause.
func (e *DefinitionError) Error() string { return e.Location + ": " + e.Err.Error() }

// Unwrap returns the cause.
func (e *DefinitionError) Unwrap() error { return e.Err }

// definitionItem is one element of a section of definitions.
type definitionItem struct {
	section string
	index   int
	raw     json.RawMessage
}

// identifyingKeys are the keys whose values tell the items of a section apart.
var identifyingKeys = []string{"name", "user", "component", "exchange", "source", "destination", "vhost"}

// readItem reads one item. Its errors carry its location, including those of the checks that run later.
func (i *importer) readItem(item definitionItem, read func(*importer, json.RawMessage) error) error {
	i.current = item
	first := len(i.checks)
	err := i.checkInput(func() error { return i.checkItemSize(item) })
	if err == nil {
		err = read(i, item.raw)
	}
	for n, check := range i.checks[first:] {
		i.checks[first+n] = func() error { return i.locate(item, check()) }
	}
	return i.locate(item, err)
}

// locate adds the location of an item to its error. It returns nil if err is nil. It does not take mu.
func (i *importer) locate(item definitionItem, err error) error {
	if err == nil {
		return nil
	}
	location := fmt.Sprintf("%s[%d]", item.section, item.index)
	fields, _ := decodeObject(item.raw)
	var names []string
	for _, key := range identifyingKeys {
		if value, ok := fields[key].(string); ok && (key != "vhost" || i.onlyVHost == "") {
			names = append(names, fmt.Sprintf("%s %.100q", key, value))
		}
	}
	if names != nil {
		location += " (" + strings.Join(names, ", ") + ")"
	}
	if key := i.invalidKey(item.section, fields, err); key != "" {
		location += fmt.Sprintf(", key %.100q", key)
	}
	return &DefinitionError{location, err}
}

// keysByErrorCode maps the code of an *Error to the key that causes it.
var keysByErrorCode = map[string]string{
	"no_such_vhost": "vhost", "no_such_user": "user", "tags_not_present": "tags", "not_base64": "password_hash",
	"both_password_and_password_hash_are_provided": "password",
}

// invalidKey returns the key of an item that caused err, or "" if err names the key itself or concerns
// the whole item. It validates each value alone, and picks the one that fails with the text of err. A
// successful import therefore does not have to track keys.
func (i *importer) invalidKey(section string, fields map[string]any, err error) string {
	if e, ok := errors.AsType[*Error](err); ok && keysByErrorCode[e.Code] != "" {
		return keysByErrorCode[e.Code]
	}
	caused := func(cause error) bool { return cause != nil && strings.Contains(err.Error(), cause.Error()) }
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if text, ok := fields[key].(string); ok && caused(i.checkText(key, text)) {
			return key
		}
	}
	switch section {
	case "vhosts":
		if strings.Contains(err.Error(), "queue type") || strings.Contains(err.Error(), "queue_type_feature") {
			return "default_queue_type"
		}
	case "users":
		if _, given := fields["password"]; !given && caused(i.b.opt.Rules.checkPassword("")) {
			return "password"
		}
	case "policies":
		return i.invalidPolicyKey("", fields, caused)
	case "parameters":
		if value, ok := fields["value"].(map[string]any); ok {
			return i.invalidPolicyKey("value.", value, caused)
		} else if caused(invalidf("not_json")) {
			return "value"
		}
	case "exchanges", "queues", "bindings":
		arguments, _ := fields["arguments"].(map[string]any)
		for _, key := range slices.Sorted(maps.Keys(arguments)) {
			table, cause := tableOfJSON(map[string]any{key: arguments[key]})
			if cause == nil {
				_, _, cause = message.ParseTable(message.AppendTable(nil, table))
			}
			if caused(cause) {
				return "arguments." + key
			}
		}
	}
	return ""
}

// checkText validates the string value of one key.
func (i *importer) checkText(key, text string) error {
	switch key {
	case "name", "component":
		return checkNames(text)
	case "exchange", "type", "source", "destination", "routing_key":
		return checkLengths(text)
	case "configure", "write", "read":
		return i.checkPatterns([]string{text})
	case "password":
		return i.b.opt.Rules.checkPassword(text)
	}
	return nil
}

// invalidPolicyKey returns the path of the key in a policy's definition whose error caused accepts.
func (i *importer) invalidPolicyKey(prefix string, policy map[string]any, caused func(error) bool) string {
	if caused(errors.New("no policy provided")) {
		return prefix + "definition"
	}
	definition, _ := objectOfPairs(policy["definition"]).(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(definition)) {
		problem, _ := i.b.Policies.definitionProblem(meta.PolicyName{}, map[string]any{key: definition[key]})
		if problem != "" && caused(errors.New(problem)) {
			return prefix + "definition." + key
		}
	}
	return ""
}
