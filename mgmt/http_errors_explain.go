package mgmt

import (
	"fmt"
	"html"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/lazyregexp"
)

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
