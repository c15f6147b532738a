package mgmt

import (
	"math"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// TestArgumentsHash compares the hashes with those of RabbitMQ 4.2.
func TestArgumentsHash(t *testing.T) {
	for _, c := range []struct {
		want  string
		value any
	}{
		{"hadFaw", int64(1)}, {"Shgbyw", int64(-3)}, {"IesN1g", int64(5_000_000_000)}, {"ggWFJA", int64(-5_000_000_000)},
		{"E7TSWA", int64(math.MinInt64)}, {"hlDQEg", int32(1 << 27)}, {"GT7UVw", int64(-1 << 27)}, {"RNC_3Q", int64(-1<<27 - 1)}, {"KHkvXw", uint8(7)},
	} {
		if got := argumentsHash(message.Table{{Name: "n", Value: c.value}}); got != c.want {
			t.Errorf("%T %v: %s, want %s", c.value, c.value, got, c.want)
		}
	}
	for want, f := range map[string]message.Field{
		"_sQtSA": {Name: "b", Value: true}, "fF0G0A": {Name: "f", Value: 1.5}, "wyka5A": {Name: "f", Value: math.Copysign(0, -1)}, "xnHf8w": {Name: "f", Value: float32(0.5)},
		"kPbrOA": {Name: "l", Value: message.Array{"a", int64(1)}}, "jkxtaQ": {Name: "a", Value: message.Array{}}, "yNIC_w": {Name: "t", Value: message.Table{{Name: "x", Value: "y"}}},
		"nUcNOQ": {Name: "t", Value: message.Table{}}, "Ye2pOA": {Name: "u", Value: "é"}, "xDY5TA": {Name: "e", Value: ""}, "PxDlWA": {Name: "x", Value: []byte{0, 255}},
		"u_iyzQ": {Name: "123456789012", Value: "thirty octets are two and a half"}, "a2dUZw": {Name: "d", Value: message.Decimal{Scale: 2, Value: 1234}},
		"jywFew": {Name: "s", Value: message.Timestamp(1511771123)}, "cyoRKA": {Name: "s", Value: message.Timestamp(math.MaxUint64)}, "wLtq5A": {Name: "v"},
	} {
		if got := argumentsHash(message.Table{f}); got != want {
			t.Errorf("%v: %s, want %s", f, got, want)
		}
	}
	x, y := message.Field{Name: "x-match", Value: "any"}, message.Field{Name: "region", Value: "eu"}
	if a, b := argumentsHash(message.Table{x, y}), argumentsHash(message.Table{y, x}); a != "SK1MpA" || b != a {
		t.Errorf("%s, and in another order %s", a, b)
	}
}
