package exchange

import (
	"errors"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// replyText returns the text of a 406 error, or "" if err is nil.
func replyText(t *testing.T, err error) string {
	t.Helper()
	var e *message.Error
	if err == nil {
		return ""
	}
	if !errors.As(err, &e) || e.Code != message.PreconditionFailed {
		t.Fatal("not a 406:", err)
	}
	return e.Text
}

// The texts of x-consistent-hash and x-recent-history are RabbitMQ 3.10.8's.
func TestCheckDeclare(t *testing.T) {
	const length = ", 'x-recent-history-length' must be a positive integer"
	const size = "Missing or invalid argument, 'x-cache-size' must be an integer greater than 0"
	const delayed = "Invalid argument, 'x-delayed-type' must be an existing exchange type"
	ten := field("x-cache-size", int32(10))
	cases := []struct {
		name, kind string
		args       message.Table
		want       string
	}{
		{"any argument", "direct", message.Table{field("hash-header", int32(1))}, ""},
		{"hash of the key", consistentHash, nil, ""},
		{"hash of a header", consistentHash, message.Table{field("hash-header", "h")}, ""},
		{"hash of a property", consistentHash, message.Table{field("hash-property", "timestamp")}, ""},
		{"hash of both", consistentHash, message.Table{field("hash-header", "h"), field("hash-property", "message_id")},
			"hash-header and hash-property are mutually exclusive"},
		{"hash of an unsupported property", consistentHash, message.Table{field("hash-property", "type")},
			"Unsupported property: type"},
		{"hash of an empty property", consistentHash, message.Table{field("hash-property", "")},
			"Unsupported property: "},
		{"header is not a string", consistentHash, message.Table{field("hash-header", int32(3))},
			"invalid type 'signedint' for arg 'hash-header'"},
		{"property is not a string", consistentHash, message.Table{field("hash-property", true)},
			"invalid type 'bool' for arg 'hash-property'"},
		{"neither is a string", consistentHash,
			message.Table{field("hash-property", true), field("hash-header", int32(3))},
			"invalid type 'signedint' for arg 'hash-header'"},
		{"property is void", consistentHash, message.Table{field("hash-property", nil)},
			"invalid type 'void' for arg 'hash-property'"},
		{"no length", RecentHistory, nil, ""},
		{"byte", RecentHistory, message.Table{field("x-recent-history-length", int8(2))}, ""},
		{"long", RecentHistory, message.Table{field("x-recent-history-length", int64(2))}, ""},
		{"zero", RecentHistory, message.Table{field("x-recent-history-length", int32(0))},
			"Invalid argument 0" + length},
		{"negative", RecentHistory, message.Table{field("x-recent-history-length", int16(-1))},
			"Invalid argument -1" + length},
		{"unsigned", RecentHistory, message.Table{field("x-recent-history-length", uint8(2))},
			"Invalid argument 2" + length},
		{"float", RecentHistory, message.Table{field("x-recent-history-length", float32(2))},
			"Invalid argument 2.0" + length},
		{"string", RecentHistory, message.Table{field("x-recent-history-length", "2")},
			`Invalid argument <<"2">>` + length},
		{"void", RecentHistory, message.Table{field("x-recent-history-length", nil)},
			"Invalid argument undefined" + length},
		{"cache", Deduplication, message.Table{ten}, ""},
		{"numbers as strings", Deduplication,
			message.Table{field("x-cache-size", "10"), field("x-cache-ttl", "5"),
				field("x-cache-persistence", "disk")}, ""},
		{"no cache size", Deduplication, nil, size},
		{"cache size zero", Deduplication, message.Table{field("x-cache-size", int32(0))}, size},
		{"cache size not numeric", Deduplication, message.Table{field("x-cache-size", "ten")}, size},
		{"TTL zero", Deduplication, message.Table{ten, field("x-cache-ttl", int32(0))},
			"Invalid argument, 'x-cache-ttl' must be an integer greater than 0"},
		{"TTL void", Deduplication, message.Table{ten, field("x-cache-ttl", nil)},
			"Invalid argument, 'x-cache-ttl' must be an integer greater than 0"},
		{"unknown persistence", Deduplication, message.Table{ten, field("x-cache-persistence", "tape")},
			"Invalid argument, 'x-cache-persistence' must be either 'disk' or 'memory'"},
		{"delayed", DelayedMessage, message.Table{field("x-delayed-type", "topic")}, ""},
		{"delayed without a type", DelayedMessage, nil, delayed},
		{"delayed with a numeric type", DelayedMessage, message.Table{field("x-delayed-type", int32(1))}, delayed},
		{"delayed twice", DelayedMessage, message.Table{field("x-delayed-type", DelayedMessage)}, delayed},
		{"delayed with an unknown type", DelayedMessage, message.Table{field("x-delayed-type", "nope")}, delayed},
		{"delayed with bad arguments", DelayedMessage,
			message.Table{field("x-delayed-type", consistentHash), field("hash-property", "x")},
			"Unsupported property: x"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if got := replyText(t, CheckDeclare(c.kind, c.args)); got != c.want {
				t.Fatalf("got %q, want %q", got, c.want)
			}
		})
	}
}

// The texts are those of RabbitMQ 3.10.8, and of 4.0 for x-local-random.
func TestCheckBindingKeys(t *testing.T) {
	const integer, greater = "The binding key must be an integer: ", "The binding key must be greater than 0"
	weight := func(key string) Binding { return Binding{Dest: queue(1), Key: key} }
	cases := []struct {
		name, kind string
		b          Binding
		want       string
	}{
		{"weight", consistentHash, weight("10"), ""},
		{"sign", consistentHash, weight("+5"), ""},
		{"leading zeros", consistentHash, weight("005"), ""},
		{"a huge weight", consistentHash, weight("99999999999999999999999999"), ""},
		{"empty", consistentHash, weight(""), integer + "<<>>"},
		{"only a sign", consistentHash, weight("+"), integer + `<<"+">>`},
		{"a word", consistentHash, weight("a"), integer + `<<"a">>`},
		{"a fraction", consistentHash, weight("1.5"), integer + `<<"1.5">>`},
		{"an exponent", consistentHash, weight("1e3"), integer + `<<"1e3">>`},
		{"hexadecimal", consistentHash, weight("0x10"), integer + `<<"0x10">>`},
		{"infinite", consistentHash, weight("inf"), integer + `<<"inf">>`},
		{"underscore", consistentHash, weight("1_0"), integer + `<<"1_0">>`},
		{"leading space", consistentHash, weight(" 5"), integer + `<<" 5">>`},
		{"trailing space", consistentHash, weight("5 "), integer + `<<"5 ">>`},
		{"zero", consistentHash, weight("0"), greater},
		{"negative", consistentHash, weight("-1"), greater},
		{"negative zero", consistentHash, weight("-0"), greater},
		{"any key, at random", randomType, weight("x"), ""},
		{"any key, modulo", modulusHash, weight("x"), ""},
		{"local", localRandomType, weight(""), ""},
		{"local with a key", localRandomType, weight("k"), "Non empty binding 'k' key not permitted"},
		{"local to an exchange", localRandomType, Binding{Dest: Dest{1, true}}, "Destination not found"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if got := replyText(t, CheckBinding(c.kind, nil, c.b)); got != c.want {
				t.Fatalf("got %q, want %q", got, c.want)
			}
			declared := message.Table{field("x-delayed-type", c.kind)}
			if got := replyText(t, CheckBinding(DelayedMessage, declared, c.b)); got != c.want {
				t.Fatalf("delayed: got %q, want %q", got, c.want)
			}
		})
	}
}

// The texts are RabbitMQ 3.10.8's.
func TestCheckBindingMatch(t *testing.T) {
	const badType, badValue = "PRECONDITION_FAILED - Invalid x-match field type ", "PRECONDITION_FAILED - Invalid x-match field value "
	const longstr, modes = "; expected longstr", "; expected all, any, all-with-x, or any-with-x"
	cases := []struct {
		name  string
		match any
		want  string
	}{
		{"all", "all", ""},
		{"any", "any", ""},
		{"all-with-x", "all-with-x", ""},
		{"any-with-x", "any-with-x", ""},
		{"unknown", "some", badValue + `<<"some">>` + modes},
		{"case sensitive", "ALL", badValue + `<<"ALL">>` + modes},
		{"empty", "", badValue + `<<>>` + modes},
		{"quotes", "a\"\\\n", badValue + `<<"a\"\\\n">>` + modes},
		{"unprintable", "a\"b\\c\n\x00é", badValue + `<<97,34,98,92,99,10,0,195,169>>` + modes},
		{"Latin-1", "\xff\xfe", badValue + "<<\"\xff\xfe\">>" + modes},
		{"void", nil, badType + "void (value undefined)" + longstr},
		{"binary", []byte("any"), badType + `binary (value <<"any">>)` + longstr},
		{"bool", true, badType + "bool (value true)" + longstr},
		{"table", message.Table{field("a", int32(1)), field("b", "c")},
			badType + `table (value [{<<"a">>,signedint,1},{<<"b">>,longstr,<<"c">>}])` + longstr},
		{"array", message.Array{int32(1), nil}, badType + "array (value [{signedint,1},{void,undefined}])" + longstr},
		{"decimal", message.Decimal{Scale: 1, Value: 2}, badType + "decimal (value {1,2})" + longstr},
		{"double", 1.5, badType + "double (value 1.5)" + longstr},
		{"a huge double", 1e30, badType + "double (value 1.0e30)" + longstr},
		{"float", float32(5), badType + "float (value 5.0)" + longstr},
		{"timestamp", message.Timestamp(5), badType + "timestamp (value 5)" + longstr},
		{"byte", int8(-5), badType + "byte (value -5)" + longstr},
		{"unsignedbyte", uint8(5), badType + "unsignedbyte (value 5)" + longstr},
		{"short", int16(5), badType + "short (value 5)" + longstr},
		{"unsignedshort", uint16(5), badType + "unsignedshort (value 5)" + longstr},
		{"signedint", int32(5), badType + "signedint (value 5)" + longstr},
		{"unsignedint", uint32(5), badType + "unsignedint (value 5)" + longstr},
		{"long", int64(5), badType + "long (value 5)" + longstr},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			args := message.Table{field("a", int32(1)), field("x-match", c.match)}
			for _, kind := range []string{"direct", "fanout", "topic"} {
				if err := CheckBinding(kind, nil, Binding{Args: args}); err != nil {
					t.Fatalf("%s: %v", kind, err)
				}
			}
			got, err := "", CheckBinding("headers", nil, Binding{Args: args})
			var reply *message.Error
			if errors.As(err, &reply) {
				got = reply.Error()
			}
			if got != c.want || (err == nil) != (c.want == "") {
				t.Fatalf("got  %q\nwant %q", got, c.want)
			}
		})
	}
	if err := CheckBinding("headers", nil, Binding{}); err != nil {
		t.Fatal(err)
	}
}
