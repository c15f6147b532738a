package message

import "testing"

// The terms are those that RabbitMQ 3.10.8 prints.
func TestTerm(t *testing.T) {
	for _, c := range []struct {
		value any
		want  string
	}{
		{nil, "undefined"},
		{true, "true"},
		{int8(-1), "-1"},
		{uint32(4294967295), "4294967295"},
		{Timestamp(5), "5"},
		{1.0, "1.0"},
		{float32(-1.5), "-1.5"},
		{1e300, "1.0e300"},
		{Decimal{Scale: 2, Value: 1234}, "{2,1234}"},
		{"", "<<>>"},
		{"a\"b", `<<"a\"b">>`},
		{[]byte{0, 255}, "<<0,255>>"},
		{Array{}, "[]"},
		{Array{"abc", 2.5}, `[{longstr,<<"abc">>},{double,2.5}]`},
		{Table{{Name: "", Value: int32(256)}, {Name: "k", Value: Array{nil}}},
			`[{<<>>,signedint,256},{<<"k">>,array,[{void,undefined}]}]`},
	} {
		if got := Term(c.value); got != c.want {
			t.Errorf("Term(%#v) = %s, want %s", c.value, got, c.want)
		}
	}
	if got := TermText("a") + TermText([]byte("b")) + TermText(1.0); got != "ab1.0" {
		t.Errorf("TermText returned %s", got)
	}
}

func TestTypeName(t *testing.T) {
	for want, v := range map[string]any{
		"bool": true, "byte": int8(1), "unsignedbyte": uint8(1), "short": int16(1), "unsignedshort": uint16(1),
		"signedint": int32(1), "unsignedint": uint32(1), "long": int64(1), "float": float32(1), "double": 1.0,
		"decimal": Decimal{}, "longstr": "", "binary": []byte{}, "timestamp": Timestamp(1), "table": Table{},
		"array": Array{}, "void": nil,
	} {
		if got := TypeName(v); got != want {
			t.Errorf("%T is %q, want %q", v, got, want)
		}
	}
}
