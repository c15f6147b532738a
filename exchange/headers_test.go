package exchange

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

func field(name string, v any) message.Field { return message.Field{Name: name, Value: v} }

// TestHeaders covers cases that the recordings omit, with the results of RabbitMQ 3.10.8: modes
// without fields, duplicate names, and names that resemble "x-".
func TestHeaders(t *testing.T) {
	one, two := int32(1), int32(2)
	messages := []message.Table{
		0: nil,
		1: {field("a", one)},
		2: {field("a", two)},
		3: {field("a", one), field("a", two)},
		4: {field("a", two), field("a", one)},
		5: {field("b", one), field("a", one)},
		6: {field("a", one), field("a", one)},
		7: {field("x-foo", one)},
		8: {field("x-match", "any")},
		9: {field("X-foo", one)},
	}
	cases := []struct {
		name string
		args message.Table
		want []int
	}{
		{"no arguments match all", nil, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}},
		{"any without fields matches nothing", message.Table{field("x-match", "any")}, nil},
		{"any-with-x without fields matches nothing", message.Table{field("x-match", "any-with-x")}, nil},
		{"any ignores x- fields", message.Table{field("x-match", "any"), field("x-foo", one)}, nil},
		{"any with x", message.Table{field("x-match", "any-with-x"), field("x-foo", one)}, []int{7}},
		{"all with x", message.Table{field("x-match", "all-with-x"), field("x-foo", one)}, []int{7}},
		{"all ignores x- fields", message.Table{field("a", two), field("x-foo", one)}, []int{2, 4}},
		{"the x- prefix is case sensitive", message.Table{field("x-match", "any"), field("X-foo", one)}, []int{9}},
		{"the first duplicate header is compared", message.Table{field("a", one)}, []int{1, 3, 5, 6}},
		{"duplicate binding fields, all", message.Table{field("a", one), field("a", two)}, []int{3}},
		{"duplicate binding fields, equal", message.Table{field("a", one), field("a", one)}, []int{6}},
		{"duplicate binding fields, any", message.Table{field("x-match", "any"), field("a", one),
			field("a", two)}, []int{1, 3, 5, 6}},
		{"order is ignored", message.Table{field("b", one), field("a", one)}, []int{5}},
		{"void requires presence", message.Table{field("a", nil)}, []int{1, 2, 3, 4, 5, 6}},
		{"invalid x-match acts as all", message.Table{field("x-match", one), field("a", two)}, []int{2, 4}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			r := mustNew(t, "headers").Bind(Binding{Dest: queue(1), Args: c.args})
			var got []int
			for i, m := range messages {
				if len(ids(r, "", m)) > 0 {
					got = append(got, i)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Fatalf("matches %v, want %v", got, c.want)
			}
		})
	}
}

// A queue with many matching bindings is returned once, and its other bindings still apply after
// one is removed.
func TestHeadersRoutesToEachQueueOnce(t *testing.T) {
	r := mustNew(t, "headers")
	args := func(n int) message.Table {
		return message.Table{field("x-match", "any"), field("n", int64(n)), field("all", true)}
	}
	for n := range 500 {
		r = r.Bind(Binding{Dest: queue(uint64(n % 3)), Args: args(n)})
	}
	if got := ids(r, "", message.Table{field("all", true)}); !slices.Equal(got, []uint64{0, 1, 2}) {
		t.Fatal("got", got)
	}
	r = r.Unbind(Binding{Dest: queue(1), Args: args(1)})
	if got := ids(r, "", message.Table{field("n", int8(1))}); len(got) != 0 {
		t.Fatal("a removed binding still matches:", got)
	}
	if got := ids(r, "", message.Table{field("n", int8(4))}); !slices.Equal(got, []uint64{1}) {
		t.Fatal("got", got)
	}
}

func TestHeadersOfTruncatedTable(t *testing.T) {
	r := mustNew(t, "headers").Bind(Binding{Dest: queue(1), Args: message.Table{field("a", int32(1))}})
	good := message.AppendTable(nil, message.Table{field("a", int32(1)), field("b", "text")})[4:]
	for cut := range good {
		got := len(r.Route(Message{Headers: good[:cut]}, nil))
		if want := cut >= len("\x01aI\x00\x00\x00\x01"); (got == 1) != want {
			t.Fatalf("%d bytes of %d: %d destinations", cut, len(good), got)
		}
	}
}

// FuzzHeaders checks that routing never panics on an arbitrary header table. A valid table must
// match a binding with the same fields, and must not match one with an extra field.
func FuzzHeaders(f *testing.F) {
	f.Add(message.AppendTable(nil, message.Table{field("a", int32(1)), field("b", "x")})[4:])
	f.Add(message.AppendTable(nil, message.Table{field("x-a", nil), field("b", 1.5),
		field("c", message.Table{field("d", true)})})[4:])
	f.Add([]byte("\x01aS\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		table, err := message.ParseFields(encoded)
		r := mustNew(t, "headers")
		all := r.Bind(Binding{Dest: queue(1), Args: append(message.Table{field("x-match", "all-with-x")}, table...)})
		got := len(all.Route(Message{Headers: encoded}, nil))
		if _, again := table.Get("x-match"); err == nil && !again && !hasNestedValue(encoded) && got != 1 {
			t.Fatalf("%v does not match itself", table)
		}
		more := r.Bind(Binding{Dest: queue(1), Args: append(message.Table{field("\xff\xffmissing", nil)}, table...)})
		if _, present := table.Get("\xff\xffmissing"); err == nil && !present &&
			len(more.Route(Message{Headers: encoded}, nil)) != 0 {
			t.Fatalf("%v matches with a header missing", table)
		}
	})
}

// hasNestedValue reports whether a table contains a table or an array. Nested values are compared
// byte by byte, and a nested boolean may be any byte on the wire, so they need not match their own
// re-encoding.
func hasNestedValue(encoded []byte) bool {
	nested := false
	_ = message.ScanTable(encoded, func(_ []byte, typ byte, _ []byte) bool {
		nested = nested || typ == 'F' || typ == 'A'
		return true
	})
	return nested
}

// The index finds the same destinations as a linear scan, whichever pair a binding is indexed under
// and after other bindings are removed.
func TestHeadersAgreesWithOracle(t *testing.T) {
	modes := []any{nil, "all", "all", "all-with-x", "any", "any-with-x"}
	values := []any{int8(1), int64(1), int32(2), float64(1), "1", true, nil, uint64(1 << 63), message.Array{}}
	for seed := range testkit.Seeds[uint64](0, 40, 10) {
		rnd := rand.New(rand.NewPCG(seed, 3))
		table := func(limit int) (fields message.Table) {
			for range rnd.IntN(limit + 1) {
				fields = append(fields, field([]string{"a", "b", "c", "x-d"}[rnd.IntN(4)],
					values[rnd.IntN(len(values))]))
			}
			return fields
		}
		router := mustNew(t, "headers")
		var bindings []Binding
		for range 80 {
			args := table(3)
			if mode := modes[rnd.IntN(len(modes))]; mode != nil {
				args = append(args, field("x-match", mode))
			}
			b := Binding{Dest: Dest{ID: rnd.Uint64N(30), Exchange: rnd.IntN(4) == 0}, Args: args}
			router, bindings = router.Bind(b), append(bindings, b)
			if rnd.IntN(3) == 0 {
				victim := newEntry(bindings[rnd.IntN(len(bindings))])
				router = router.Unbind(Binding{Dest: victim.dest, Args: parseCanonical(t, victim.args)})
				bindings = slices.DeleteFunc(bindings, func(b Binding) bool {
					n := newEntry(b)
					return n.compare(&victim) == 0
				})
			}
			headers := message.AppendTable(nil, table(5))[4:]
			got, want := router.Route(Message{Headers: headers}, nil), routeByLinearScan(bindings, headers)
			if !slices.Equal(got, want) {
				t.Fatalf("seed %d, headers %q: got %v, want %v of %v", seed, headers, got, want, bindings)
			}
		}
	}
}

func routeByLinearScan(bindings []Binding, headers []byte) []Dest {
	var out []Dest
	for _, b := range bindings {
		if newHeaderMatch(b.Args, false).matches(scanHeaders(headers, nil, false)) {
			out = append(out, b.Dest)
		}
	}
	return sortedUnique(out)
}

func parseCanonical(t *testing.T, canonical string) message.Table {
	t.Helper()
	if canonical == "" {
		return nil
	}
	table, _, err := message.ParseTable([]byte(canonical))
	if err != nil {
		t.Fatal(err)
	}
	return table
}
