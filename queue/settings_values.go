package queue

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/queue/selector"
)

// valueSpec describes the valid values of a setting.
type valueSpec struct {
	kind     string // see ArgumentInfo.Kind
	min, max int64
	choices  []string
	// check returns "" for a valid value, and otherwise the reason. t holds the other arguments. If check is nil, every
	// value is accepted.
	check    func(v any, t message.Table) string
	expected string // the valid values in words, or ""
}

func (spec valueSpec) validInPolicy(v any) bool {
	if n, ok := v.(int64); ok && spec.kind == "duration" && spec.max == maxTTL && n > maxTTL {
		return true // RabbitMQ limits only the argument; Milliseconds caps the value
	}
	return spec.check == nil || spec.check(v, nil) == ""
}

// value is a valid value of a setting. Its kind decides which fields are set.
type value struct {
	number   int64         // a count, a size, or a duration or age in milliseconds
	duration time.Duration // a duration or an age
	text     string        // a text or a choice
	on       bool          // a flag
}

func (spec *valueSpec) read(raw any) (v value) {
	v.number, _ = message.Int(raw)
	v.text, _ = raw.(string)
	v.on = raw == true
	switch spec.kind {
	case "duration":
		v.duration = Milliseconds(v.number)
	case "age":
		v.duration, _ = units.ParseAge(v.text)
		v.number = v.duration.Milliseconds()
	}
	return v
}

// Milliseconds converts n milliseconds to a Duration, capped at ten years.
func Milliseconds(n int64) time.Duration { return time.Duration(min(n, maxTTL)) * time.Millisecond }

// The errors of these values say what is expected. Use them for a setting that RabbitMQ does not have.
var (
	flagValue     = expect(valueSpec{kind: "flag"}, "true or false", func(v any) bool { return v == true || v == false })
	limitValue    = rangeValue("count", 1, maxWorkCount)
	periodValue   = rangeValue("duration", 1, maxRatePeriod.Milliseconds())
	selectorValue = expectText(selector.Syntax, func(s string) bool { return selector.Selector(s).Valid() })
	storeValue    = expectText("the name of a configured store: 1 to 64 letters, digits, hyphens or underscores",
		isStoreName)
)

// expect completes spec with a check whose error names the valid values.
func expect(spec valueSpec, expected string, valid func(v any) bool) valueSpec {
	spec.expected = expected
	spec.check = func(v any, _ message.Table) string {
		if valid(v) {
			return ""
		}
		return "expected " + expected
	}
	return spec
}

// expectText accepts the strings that are valid and not empty.
func expectText(expected string, valid func(s string) bool) valueSpec {
	return expect(valueSpec{kind: "text"}, expected, func(v any) bool {
		s, _ := v.(string)
		return s != "" && valid(s)
	})
}

func nameValue(what string) valueSpec {
	return expectText(what+" of 1 to 255 bytes", func(s string) bool { return len(s) <= selector.MaxNameLen })
}

func rangeValue(kind string, minValue, maxValue int64) valueSpec {
	what := "an integer"
	if kind == "duration" {
		what = "milliseconds"
	}
	return expect(valueSpec{kind: kind, min: minValue, max: maxValue},
		fmt.Sprintf("%s from %d to %d", what, minValue, maxValue), func(v any) bool {
			n, ok := message.Int(v)
			return ok && n >= minValue && n <= maxValue
		})
}

func choiceValue(choices ...string) valueSpec {
	return expect(valueSpec{kind: "choice", choices: choices}, strings.Join(choices, " or "), func(v any) bool {
		s, _ := v.(string)
		return slices.Contains(choices, s)
	})
}

func hasHeaderName(text string) error {
	if text != "" && selector.HeaderName(text) == "" {
		return errors.New("has no header name")
	}
	return nil
}

func isTrimmed(text string) error {
	if text != strings.TrimSpace(text) {
		return errors.New("must not begin or end with a space")
	}
	return nil
}

// The errors of these values, and of the functions below, are the Erlang terms that RabbitMQ prints.
var (
	boolValue    = valueSpec{kind: "flag", check: checkBool}
	textValue    = valueSpec{kind: "text", check: checkString}
	bytesValue   = intValue("octets", 0, math.MaxInt64, "")
	percentValue = intValue("count", 0, 100, "max_value_exceeded")
)

func countValue(minValue int64) valueSpec { return intValue("count", minValue, math.MaxInt64, "") }
func durationValue(minValue int64) valueSpec {
	return intValue("duration", minValue, maxTTL, "value_too_large")
}

// intValue accepts integers from minValue, which must be 0 or 1, to maxValue. tooLarge is the
// reason reported for larger values.
func intValue(kind string, minValue, maxValue int64, tooLarge string) valueSpec {
	return valueSpec{kind: kind, min: minValue, max: maxValue, check: func(v any, _ message.Table) string {
		n, ok := message.Int(v)
		switch {
		case !ok:
			return checkInt(v, nil)
		case n < 0:
			return fmt.Sprintf("{value_negative,%d}", n)
		case n < minValue:
			return "{value_zero,0}"
		case n > maxValue:
			return fmt.Sprintf("{%s,%d}", tooLarge, n)
		}
		return ""
	}}
}

func checkInt(v any, _ message.Table) string {
	if _, ok := message.Int(v); !ok {
		return fmt.Sprintf(`"expected integer, got %s"`, message.TypeName(v))
	}
	return ""
}

func checkBool(v any, _ message.Table) string {
	if _, ok := v.(bool); !ok {
		return unacceptableType(v)
	}
	return ""
}

func unacceptableType(v any) string {
	return fmt.Sprintf("{unacceptable_type,%s}", message.TypeName(v))
}

func checkString(v any, _ message.Table) string {
	if _, ok := v.(string); !ok {
		return unacceptableType(v)
	}
	return ""
}

func checkVersion(v any, _ message.Table) string {
	n, ok := message.Int(v)
	switch {
	case !ok || n < 0:
		return bytesValue.check(v, nil)
	case n != 1 && n != 2:
		return fmt.Sprintf(`"unsupported queue version '%d'"`, n)
	}
	return ""
}

func checkDeadLetterKey(v any, t message.Table) string {
	if _, ok := v.(string); !ok {
		return unacceptableType(v)
	}
	if _, ok := t.Get("x-dead-letter-exchange"); !ok {
		return "routing_key_but_no_dlx_defined"
	}
	return ""
}

func checkAge(v any, _ message.Table) string {
	s, ok := v.(string)
	if !ok {
		return unacceptableType(v)
	}
	if _, ok := units.ParseAge(s); !ok {
		return "invalid_max_age"
	}
	return ""
}

func checkSegmentAge(v any, t message.Table) string {
	if checkAge(v, t) == "invalid_max_age" {
		return `"expected a positive number followed by Y, M, D, h, m or s, such as 1h"`
	}
	return checkString(v, t)
}

// oneOf accepts the given strings and reports the atom reason for any other string.
func oneOf(reason string, choices ...string) valueSpec {
	return choiceSpec(choices, func(string) string { return reason })
}

// namedChoice accepts the given strings and reports "unsupported <what>" for any other string.
func namedChoice(what string, choices ...string) valueSpec {
	return choiceSpec(choices, func(s string) string { return fmt.Sprintf(`"unsupported %s '%s'"`, what, s) })
}

func choiceSpec(choices []string, refuse func(string) string) valueSpec {
	return valueSpec{kind: "choice", choices: choices, check: func(v any, _ message.Table) string {
		s, ok := v.(string)
		switch {
		case !ok:
			return unacceptableType(v)
		case !slices.Contains(choices, s):
			return refuse(s)
		}
		return ""
	}}
}

func checkTagName(v any, t message.Table) string {
	if v == "" {
		return "empty_member_placement_tag"
	}
	return checkString(v, t)
}
