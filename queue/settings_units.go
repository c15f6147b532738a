package queue

import (
	"errors"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
)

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
	if k := settingsByName[key]; k != nil {
		return k.value.kind
	}
	return ""
}

// ExplainSetting returns why NormalizeSetting has not converted a value that begins like a duration or a size.
func ExplainSetting(key string, v any) error {
	switch settingKind(key) {
	case "duration":
		return units.Milliseconds.Explain(v)
	case "octets":
		return units.Bytes.Explain(v)
	case "age":
		if units.Seconds.Explain(v) != nil && checkAge(v, nil) != "" {
			return errAge
		}
	}
	return nil
}

var errAge = errors.New("must be a duration of whole seconds, such as 7d or 1h30m")

// NormalizeArgument is NormalizeSetting for an argument that a person wrote in JSON. It skips the arguments that
// accept any value, because an existing queue may have the text itself.
func NormalizeArgument(name string, v any) any {
	if k := findArgument(name); k != nil && !k.unchecked {
		return NormalizeSetting(k.name, v)
	}
	return v
}

// NormalizeArguments applies NormalizeArgument to t in place.
func NormalizeArguments(t message.Table) {
	for i, f := range t {
		t[i].Value = NormalizeArgument(f.Name, f.Value)
	}
}
