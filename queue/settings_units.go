package queue

import (
	"errors"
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
	switch settingKind(key) {
	case "duration":
		return units.Milliseconds.Normalize(v)
	case "octets":
		return units.Bytes.Normalize(v)
	case "age":
		text, _ = units.NormalizeAge(text)
	}
	return text
}

func settingKind(key string) string {
	if a := findDeclareArgument("x-" + key); a != nil {
		return a.kind
	}
	return unlistedKinds[key]
}

// ExplainSetting returns why NormalizeSetting has not converted a value that begins like a duration or a size.
func ExplainSetting(key string, v any) error {
	switch settingKind(key) {
	case "duration":
		return units.Milliseconds.Explain(v)
	case "octets":
		return units.Bytes.Explain(v)
	case "age":
		if text, _ := v.(string); units.Seconds.Explain(v) != nil && !isAge(text) {
			return errAge
		}
	}
	return nil
}

var errAge = errors.New("must be a duration of whole seconds, such as 7d or 1h30m")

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
