package filter

import (
	"math"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

func table(pairs ...any) (t message.Table) {
	for i := 0; i < len(pairs); i += 2 {
		t = append(t, message.Field{Name: pairs[i].(string), Value: pairs[i+1]})
	}
	return t
}

// appendMap appends a described map of encoded keys and values.
func appendMap(dst []byte, descriptor uint64, elements ...[]byte) []byte {
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, descriptor))
	for _, each := range elements {
		dst = append(dst, each...)
	}
	return amqp10.EndMap(dst, start, len(elements)/2)
}

func str(s string) []byte { return amqp10.AppendString(nil, s) }
func sym(s string) []byte { return amqp10.AppendSymbol(nil, s) }

func withApplicationProperties(t testing.TB, elements ...[]byte) *amqp10.Message {
	return parseMessage(t, appendMap(nil, amqp10.SectionApplicationProperties, elements...))
}

func mustCompile(t testing.TB, pairs ...any) *Filter {
	f, err := Compile(table(pairs...))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestErrorsNameTheCause(t *testing.T) {
	const sql, props, app = SQLArgument, PropertiesArgument, ApplicationPropertiesArgument
	valid := table("subject", "a")
	for _, c := range []struct {
		args message.Table
		want string
	}{
		{table(sql, 1), "invalid x-stream-sql-filter: expected a string"},
		{table(sql, ""), "at character 1: expected a value, but the expression ends"},
		{table(sql, "'ü' = 1 2"), `at character 9: expected an operator, found "2"`},
		{table(sql, "a = 1 and b"), "at character 7: write AND for the keyword, or [and] for an application property"},
		{table(sql, "date = 1"), "DATE is not supported; write [date] for an application property"},
		{table(sql, "h.ttl > 0"), `unsupported field "h.ttl"`},
		{table(sql, "a = ü"), `at character 5: unexpected character "ü"`},
		{table(sql, "a = 'b"), "at character 5: the closing ' is missing"},
		{table(sql, "a LIKE 'b!' ESCAPE '!'"), "at character 8: the pattern ends with its escape character"},
		{table(sql, "a LIKE 'b' ESCAPE ''"), "at character 19: ESCAPE needs exactly one character"},
		{table(sql, "a = '\xff'"), "not valid UTF-8"},
		{table(sql, strings.Repeat("a", 4097)), "longer than 4096 characters"},
		{table(sql, strings.Repeat("(", 201)), "more than 200 tokens"},
		{table(props, "a"), "expected a table of 1 to 16 fields"},
		{table(app, table()), "expected a table of 1 to 16 fields"},
		{table(app, make(message.Table, 17)), "expected a table of 1 to 16 fields"},
		{table(props, table("message_id", "a")), `field "message_id": AMQP 1.0 has no property of this name`},
		{table(props, table("subject", 1)), "the value has the wrong type"},
		{table(props, table("subject", nil)), "the value has the wrong type"},
		{table(props, table("creation-time", "1")), "the value has the wrong type"},
		{table(app, table("a", "&x:b")), `field "a": unknown modifier: expected &p:, &s: or &&`},
		{table(sql, "a", props, valid), errMixed.Error()},
		{table(app, valid, sql, "a"), errMixed.Error()},
		{table(app, valid, props, valid, app, valid), errRepeated.Error()},
	} {
		if err := Check(c.args); err == nil || !strings.HasSuffix(err.Error(), c.want) {
			t.Errorf("%.80v: got %v, want %s", c.args, err, c.want)
		}
	}
}

func TestOtherArgumentsAreNoFilter(t *testing.T) {
	if f := mustCompile(t, "x-stream-offset", "first", "x-stream-filter", "a"); f != nil {
		t.Errorf("got the filter %v", f)
	}
}

// The management API shows consumer arguments as JSON.
func TestArgumentsAreReadableCopies(t *testing.T) {
	for want, encoded := range map[string][]byte{
		`{"x-stream-sql-filter":"a > 1"}`: amqp10.AppendString(amqp10.AppendDescriptor(nil, 0x120), "a > 1"),
		`{"x-stream-properties-filter":{"subject":"&p:a","user-id":"guest","message-id":{"ulong":"18446744073709551615"}}}`: appendMap(
			nil, 0x173, sym("subject"), str("&p:a"), sym("user-id"), amqp10.AppendBinary(nil, "guest"),
			sym("message-id"), amqp10.AppendUlong(nil, math.MaxUint64)),
		`{"x-stream-application-properties-filter":{"a":-1,"b":"&&p:"}}`: appendMap(
			nil, 0x174, str("a"), amqp10.AppendByte(nil, -1), str("b"), sym("&p:")),
	} {
		v, _, _ := amqp10.Cut(encoded)
		arg, err := Argument(v)
		clear(encoded)
		if got := message.AppendJSON(nil, message.Table{arg}); err != nil || string(got) != want {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
}

func TestTableValuesOfAMQP091Clients(t *testing.T) {
	r, messages := loadRecording(t)
	for _, c := range []struct {
		argument, name string
		value          any
		want           int // the index of the only matching message
	}{
		{PropertiesArgument, "user-id", "guest", 1},
		{PropertiesArgument, "absolute-expiry-time", message.Timestamp(4102444800), 1},
		{PropertiesArgument, "group-sequence", int8(3), 1},
		{ApplicationPropertiesArgument, "f", float32(0.1), 2},
	} {
		want := strings.Repeat(".", c.want) + "x" + strings.Repeat(".", len(r.Messages)-c.want-1)
		if got := result(mustCompile(t, c.argument, table(c.name, c.value)), messages); got != want {
			t.Errorf("%s: got %s, want %s", c.name, got, want)
		}
	}
}

func TestFirstComparableApplicationPropertyCounts(t *testing.T) {
	described := append(amqp10.AppendDescriptor(nil, 1), str("described")...)
	m := withApplicationProperties(t, sym("a"), str("symbol key"), str("a"), described, str("a"), str("first"),
		str("a"), str("second"))
	if !mustCompile(t, SQLArgument, "a = 'first'").Match(m, 0) {
		t.Error("the filter does not match")
	}
}

// A matcher that backtracks at each % would not finish.
func TestLikeWithManyWildcards(t *testing.T) {
	m := withApplicationProperties(t, str("s"), str(strings.Repeat("a", 10_000)))
	for _, part := range []string{"%a", "%_a"} {
		for end, want := range map[string]bool{"%b%": false, "%b": false, "%": true} {
			if mustCompile(t, SQLArgument, "s LIKE '"+strings.Repeat(part, 1000)+end+"'").Match(m, 0) != want {
				t.Errorf("%s...%s is not %v", part, end, want)
			}
		}
	}
}

func TestLongestPattern(t *testing.T) {
	s := strings.Repeat("𝄞", maxCharacters-len("s LIKE ''"))
	f := mustCompile(t, SQLArgument, "s LIKE '"+s+"'")
	for subject, want := range map[string]bool{s: true, s[4:]: false, s + "𝄞": false} {
		if f.Match(withApplicationProperties(t, str("s"), str(subject)), 0) != want {
			t.Errorf("the result for %d bytes is not %v", len(subject), want)
		}
	}
}

func TestPassesGrowWithTheWork(t *testing.T) {
	for sql, want := range map[string]int{
		"TRUE": 0, "a = 1 OR p.subject = b": 3, "a LIKE '%some_text%'": 2,
		"a LIKE '" + strings.Repeat("_", 200) + "'": 5,
	} {
		if got := mustCompile(t, SQLArgument, sql).Passes(); got != want {
			t.Errorf("%s: got %d, want %d", sql, got, want)
		}
	}
}

func BenchmarkMatch(b *testing.B) {
	_, messages := loadRecording(b)
	for name, f := range map[string]*Filter{
		"property": mustCompile(b, PropertiesArgument, table("subject", "&p:order.")),
		"sql":      mustCompile(b, SQLArgument, "p.subject LIKE 'order.%' AND s IN ('green', 'red') AND n * 2 > 5"),
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if !f.Match(messages[1], 0) {
					b.Fatal("the filter does not match")
				}
			}
		})
	}
}
