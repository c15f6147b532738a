package queue

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/message"
)

// TestDeclareArguments checks that the argument descriptions match what ParseArguments accepts.
func TestDeclareArguments(t *testing.T) {
	unchecked := map[string]bool{"x-delivery-limit": true, "x-consumer-timeout": true} // as in RabbitMQ
	requires := map[string]message.Field{}
	for _, k := range workKeys {
		if strings.HasSuffix(k.requires, "-by") {
			requires[k.name] = message.Field{Name: "x-" + k.requires, Value: "type"}
		} else if k.requires != "" {
			requires[k.name] = message.Field{Name: "x-" + k.requires, Value: int64(1)}
		}
	}
	for _, a := range DeclareArguments() {
		var good, bad []any
		switch a.Kind {
		case "count", "duration", "octets":
			good, bad = []any{a.Min, a.Max}, []any{a.Min - 1, "x"}
		case "flag":
			good, bad = []any{true, false}, []any{int64(1)}
		case "age":
			good, bad = []any{"7D"}, []any{"soon", int64(1)}
		case "text":
			good, bad = []any{"type"}, []any{int64(1)}
		case "choice":
			bad = []any{"other"}
			for _, c := range a.Choices {
				good = append(good, c)
			}
		default:
			t.Errorf("%s has the kind %q", a.Name, a.Kind)
		}
		if len(a.Types) == 0 || a.Description != "" && !strings.HasSuffix(a.Description, ".") {
			t.Errorf("%+v", a)
		}
		for _, kind := range a.Types {
			check := func(v any) error {
				args := message.Table{{Name: a.Name, Value: v}}
				if a.Name != "x-queue-type" {
					args = append(args, message.Field{Name: "x-queue-type", Value: kind})
				}
				if a.Name != "x-dead-letter-exchange" && kind != "stream" {
					args = append(args, message.Field{Name: "x-dead-letter-exchange", Value: "x"})
				}
				for key := a.Name[2:]; requires[key].Name != ""; key = requires[key].Name[2:] {
					args = append(args, requires[key])
				}
				if a.Name == "x-group-max-in-flight" {
					args = append(args, message.Field{Name: "x-group-mode", Value: GroupFair})
				}
				_, err := ParseArguments("/", "q", args)
				return err
			}
			for _, v := range good {
				if err := check(v); err != nil && a.Name != "x-queue-type" { // a stream has no dead-letter exchange
					t.Errorf("%s queue with %s = %v: %v", kind, a.Name, v, err)
				}
			}
			for _, v := range bad {
				if check(v) == nil && !unchecked[a.Name] {
					t.Errorf("%s queue with %s = %v is accepted", kind, a.Name, v)
				}
			}
		}
	}
}
