package queue

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message"
)

// unlistedKinds has the kinds of the durations and sizes that are not in declareArguments. It is read-only.
var unlistedKinds = map[string]string{
	"consumer-disconnected-timeout": "duration",
	"local-max-age":                 "age",
	"local-max-length-bytes":        "octets",
}

// NormalizeSetting converts a duration or size such as "7d" to the form in which a policy key, or the argument
// x-KEY, is stored. It returns every other value unchanged, including an invalid one.
func NormalizeSetting(key string, v any) any {
	text, isText := v.(string)
	if !isText {
		return v
	}
	kind := unlistedKinds[key]
	if a := findDeclareArgument("x-" + key); a != nil {
		kind = a.kind
	}
	switch kind {
	case "duration":
		return units.Milliseconds.Normalize(v)
	case "octets":
		return units.Bytes.Normalize(v)
	case "age":
		text, _ = units.NormalizeAge(text)
	}
	return text
}

// NormalizeArgument is NormalizeSetting for an argument that a person wrote in JSON. It skips the arguments that
// accept any value, because an existing queue may have the text itself.
func NormalizeArgument(name string, v any) any {
	if a := findDeclareArgument(name); a == nil || a.check == nil {
		return v
	}
	return NormalizeSetting(strings.TrimPrefix(name, "x-"), v)
}

// NormalizeArguments applies NormalizeArgument to t in place.
func NormalizeArguments(t message.Table) {
	for i, f := range t {
		t[i].Value = NormalizeArgument(f.Name, f.Value)
	}
}

func findDeclareArgument(name string) *argument {
	if i := slices.IndexFunc(declareArguments, func(a argument) bool { return a.key == name }); i >= 0 {
		return &declareArguments[i]
	}
	return nil
}
