package filter

import (
	"math"
	"math/big"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
)

// FuzzSQL checks that an expression and its negation are valid together, and never both match.
func FuzzSQL(f *testing.F) {
	r, messages := loadRecording(f)
	for i, c := range r.Cases {
		if c.SQL != nil && i%4 == 0 {
			f.Add(*c.SQL)
		}
	}
	f.Fuzz(func(t *testing.T, sql string) {
		plain, err := Compile(table(SQLArgument, sql))
		if err != nil {
			return
		}
		negated, err := Compile(table(SQLArgument, "NOT("+sql+")"))
		if tokens, _ := tokenize(sql); err != nil && len(tokens) < maxTokens-3 && len(sql) < maxCharacters-5 {
			t.Fatalf("the negation is invalid: %v", err)
		}
		for i, m := range messages {
			if plain.Match(m, recordedAt) && negated != nil && negated.Match(m, recordedAt) {
				t.Fatalf("message %d matches the expression and its negation", i)
			}
		}
	})
}

// FuzzFilterAndMessage checks that a valid filter stays valid as an argument, and evaluates any message.
func FuzzFilterAndMessage(f *testing.F) {
	r, _ := loadRecording(f)
	for i, c := range r.Cases {
		if i%8 == 0 {
			f.Add(c.encodedFilters(f)[0], testkit.Unhex(f, r.Messages[i%len(r.Messages)]))
		}
	}
	f.Fuzz(func(t *testing.T, encodedFilter, encodedMessage []byte) {
		if _, _, err := amqp10.Cut(encodedFilter); err != nil {
			return
		}
		var m amqp10.Message
		if compiled, _ := attach(t, [][]byte{encodedFilter}); compiled != nil && m.Parse(encodedMessage) == nil {
			compiled.Match(&m, recordedAt)
		}
	})
}

// FuzzLike compares LIKE with a regular expression.
func FuzzLike(f *testing.F) {
	for _, source := range []string{"", "%", "a%a", "%a_ü%b", "_%_", "%__語%", "%ab%ab%", "__"} {
		for _, s := range []string{"", "a", "aba", "aaüüb", "日本語", "ab\nab", "ü"} {
			f.Add(source, s)
		}
	}
	f.Add(strings.Repeat("ü_%", 50), strings.Repeat("ü語ü", 50))
	wildcards := strings.NewReplacer("%", ".*", "_", ".")
	f.Fuzz(func(t *testing.T, source, s string) {
		p, err := compilePattern(source, noEscape)
		if err != nil || !utf8.ValidString(source) || len(source) > maxCharacters {
			return
		}
		got := p.match([]byte(s))
		re, err := regexp.Compile("(?s)^" + wildcards.Replace(regexp.QuoteMeta(source)) + "$")
		if err == nil && utf8.ValidString(s) && !got.is(re.MatchString(s)) {
			t.Fatalf("%q LIKE %q is %v", s, source, got.is(true))
		}
	})
}

func exact(v value) *big.Rat {
	if v.kind == float {
		return new(big.Rat).SetFloat64(v.float())
	}
	r := new(big.Rat).SetUint64(v.bits)
	if v.negative {
		r.Neg(r)
	}
	return r
}

// FuzzNumbers compares the order of numbers and the arithmetic of integers with math/big.
func FuzzNumbers(f *testing.F) {
	for _, x := range []uint64{0, 7, 1<<53 + 1, 1 << 63, math.MaxUint64} {
		for _, y := range []uint64{0, 2, 1 << 53, math.MaxUint64} {
			f.Add(x, false, y, false)
			f.Add(x, true, y, false)
			f.Add(x, true, y, true)
		}
	}
	f.Fuzz(func(t *testing.T, x uint64, xNegative bool, y uint64, yNegative bool) {
		a, b := withSign(xNegative, x), withSign(yNegative, y)
		for _, other := range []value{b, finite(b.float()), finite(a.float())} {
			order, _ := compare(a, other)
			if reverse, _ := compare(other, a); order != exact(a).Cmp(exact(other)) || reverse != -order {
				t.Fatalf("%v and %v compare as %d and %d", exact(a), exact(other), order, reverse)
			}
		}
		i, j := exact(a).Num(), exact(b).Num()
		wanted := map[op]*big.Int{opAdd: new(big.Int).Add(i, j), opSubtract: new(big.Int).Sub(i, j),
			opMultiply: new(big.Int).Mul(i, j)}
		if y != 0 {
			wanted[opRemainder] = new(big.Int).Rem(i, j)
		}
		for op, want := range wanted {
			got := calculate(op, a, b)
			if fits := want.BitLen() <= 64; fits != (got.kind == integer) || fits && exact(got).Num().Cmp(want) != 0 {
				t.Fatalf("operation %d of %v and %v: got %v, want %v", op, i, j, exact(got), want)
			}
		}
	})
}
