package exchange

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// TestDeclareArguments checks that the descriptions agree with what CheckDeclare accepts.
func TestDeclareArguments(t *testing.T) {
	needed := message.Table{{Name: "x-cache-size", Value: int64(1)}, {Name: "x-delayed-type", Value: "fanout"}}
	for _, a := range DeclareArguments() {
		good, bad := []any{a.Min}, []any{a.Min - 1, "x"}
		switch a.Kind {
		case "choice":
			good, bad = nil, []any{"other", int64(1)}
			for _, c := range a.Choices {
				good = append(good, c)
			}
		case "text":
			good, bad = []any{"x"}, []any{int64(1)}
		}
		if a.Name == "alternate-exchange" { // validated by the broker, along with permissions
			bad = nil
		}
		for _, kind := range a.Types {
			check := func(v any) error {
				others := slices.DeleteFunc(slices.Clone(needed),
					func(f message.Field) bool { return f.Name == a.Name })
				return CheckDeclare(kind, append(others, message.Field{Name: a.Name, Value: v}))
			}
			for _, v := range good {
				if err := check(v); err != nil {
					t.Errorf("%s with %s = %v: %v", kind, a.Name, v, err)
				}
			}
			for _, v := range bad {
				if check(v) == nil {
					t.Errorf("%s with %s = %v is accepted", kind, a.Name, v)
				}
			}
		}
	}
}
