package topic

import (
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"
)

var (
	strict    = Mapping{Strict: true}
	sparkplug = Mapping{Sparkplug: true}
	both      = Mapping{Strict: true, Sparkplug: true}
)

func TestMapping(t *testing.T) {
	for _, c := range []struct {
		m               Mapping
		name, key, back string
	}{
		{Mapping{}, "/a/ü/*/", ".a.ü.*.", "/a/ü/*/"},
		{Mapping{}, "a.b/c", "a.b.c", "a/b/c"},
		{Mapping{}, "spBv1.0/g", "spBv1.0.g", "spBv1/0/g"},
		{strict, "a.b/c", "a/b.c", "a.b/c"},
		{sparkplug, "spBv1.0/g/a.b", "spBv1___0.g.a.b", "spBv1.0/g/a/b"},
		{sparkplug, "spAv12.34/", "spAv12___34.", "spAv12.34/"},
		{sparkplug, "spBv1.0", "spBv1.0", "spBv1/0"},
		{sparkplug, "spBv.0/g", "spBv.0.g", "spBv/0/g"},
		{sparkplug, "spBv1./g", "spBv1..g", "spBv1//g"},
		{sparkplug, "spCv1.0/g", "spCv1.0.g", "spCv1/0/g"},
		{both, "spBv1.0/a.b", "spBv1___0.a/b", "spBv1.0/a.b"},
	} {
		const prefix = "./+" // must stay as it is
		if got := string(c.m.AppendRoutingKey([]byte(prefix), []byte(c.name))); got != prefix+c.key {
			t.Errorf("%+v: the key for %q is %q, want %q", c.m, c.name, got, prefix+c.key)
		}
		if got := string(c.m.AppendTopic([]byte(prefix), []byte(c.key))); got != prefix+c.back {
			t.Errorf("%+v: the topic for %q is %q, want %q", c.m, c.key, got, prefix+c.back)
		}
	}
}

func TestBindingKey(t *testing.T) {
	for _, c := range []struct {
		m           Mapping
		filter, key string
	}{
		{Mapping{}, "+/a*/+/#", "*.a*.*.#"},
		{strict, "a.b/+", "a/b.*"},
		{strict, "a.*/+", "a/*.*"},
		{sparkplug, "spBv1.0/+/#", "spBv1___0.*.#"},
	} {
		if key, filter := c.m.BindingKey(c.filter), c.m.Filter(c.key); key != c.key || filter != c.filter {
			t.Errorf("%+v: %q becomes %q, and %q becomes %q", c.m, c.filter, key, c.key, filter)
		}
	}
}

func TestAppendTopicReplacesWhatClientsRefuse(t *testing.T) {
	for key, want := range map[string]string{"": "_", "a.#.+": "a/_/_", "\x00\xFF\xC3ü\uFFFD": "___ü\uFFFD"} {
		if got := string(Mapping{}.AppendTopic(nil, []byte(key))); got != want {
			t.Errorf("the topic for %q is %q, want %q", key, got, want)
		}
	}
}

// A subscriber would miss messages if the exchange did not route all that its filter matches.
func TestStrictBindingMatchesWhatTheFilterMatches(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	matches := 0
	for range 100_000 {
		filter, name := randomPath(r, "/", "a", "a.b", "", "+", "+", "#"), []byte(randomPath(r, "/", "a", "a.b", ""))
		if len(name) == 0 || CheckFilter(filter) != nil {
			continue
		}
		want := Matches(filter, name)
		if KeyMatches(strict.BindingKey(filter), strict.AppendRoutingKey(nil, name)) != want {
			t.Fatalf("Matches(%q, %q) = %t, unlike the binding", filter, name, want)
		}
		if want {
			matches++
		}
	}
	if matches < 1000 {
		t.Fatalf("only %d cases match", matches)
	}
}

func TestNoAllocations(t *testing.T) {
	level := strings.Repeat("x", 100) // longer than the compiler's buffer for conversions to string
	name, filter, buffer := []byte("spBv1.0/"+level+"/b"), "+/"+level+"/#", make([]byte, 0, 512)
	binding := both.BindingKey(filter)
	if n := testing.AllocsPerRun(10, func() {
		key := both.AppendRoutingKey(buffer, name)
		if !KeyMatches(binding, key) || !Matches(filter, both.AppendTopic(key, key)[len(key):]) {
			t.Fatal("no match")
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func FuzzMapping(f *testing.F) {
	f.Add("spBv1.0/+/#", []byte("spBv1___0.a"))
	f.Add("$share/g/#", []byte("#.\xFF"))
	f.Fuzz(func(t *testing.T, filter string, key []byte) {
		for _, m := range []Mapping{{}, strict, sparkplug, both} {
			name := m.AppendTopic(nil, key)
			if len(name) == 0 || !utf8.Valid(name) || strings.ContainsAny(string(name), "+#\x00") {
				t.Fatalf("%+v: the topic for %q is %q", m, key, name)
			}
			_, inner, _, _ := SplitShared(filter)
			routed := KeyMatches(m.BindingKey(inner), m.AppendRoutingKey(nil, name))
			if m == strict && CheckFilter(inner) == nil && Matches(inner, name) && !routed {
				t.Fatalf("%q matches %q, but its binding does not", inner, name)
			}
		}
	})
}
