package amqp10proto

import (
	"fmt"
	"strings"
	"testing"
)

func TestStreamFilterLosesNoValue(t *testing.T) {
	const values, us, eu, one = "rabbitmq:stream-filter", "\xa1\x02us", "\xa3\x02eu", "\x54\x01"
	for _, c := range [][3]string{
		{values, "\xc0\x09\x02" + us + eu, "[us eu]"},
		{values, "\xe0\x08\x02\xa3\x02us\x02eu", "[us eu]"},
		{values, eu, "eu"},
		{values, "\xc0\x07\x02" + us + one, "invalid-field"},
		{offsetFilter, "\xa1\x021h", "1h"},
		{offsetFilter, "\xa1\x05frist", "invalid-field"},
		{offsetFilter, "\xa1\x021x", "invalid-field"},
	} {
		args, _, err := new(consumerLink).applyFilters(nil, filterSet(c[0], c[1]))
		if err != nil && !strings.Contains(fmt.Sprintf("%#v", err), c[2]) ||
			err == nil && fmt.Sprint(args[0].Value) != c[2] {
			t.Errorf("%s %q: got %v, %v; want %s", c[0], c[1], args, err, c[2])
		}
	}
}
