package meta

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func allFieldTypes() message.Table {
	return message.Table{
		{Name: "t", Value: true}, {Name: "b", Value: int8(-1)}, {Name: "B", Value: uint8(200)}, {Name: "s", Value: int16(-2)},
		{Name: "u", Value: uint16(60000)}, {Name: "I", Value: int32(-3)}, {Name: "i", Value: uint32(1 << 31)},
		{Name: "l", Value: int64(-4)}, {Name: "f", Value: float32(0.5)}, {Name: "d", Value: 0.25},
		{Name: "D", Value: message.Decimal{Scale: 2, Value: 314}}, {Name: "S", Value: "text\xff"}, {Name: "x", Value: []byte{0, 1}},
		{Name: "T", Value: message.Timestamp(7)}, {Name: "V", Value: nil},
		{Name: "F", Value: message.Table{{Name: "in", Value: message.Array{int32(1), "a", nil}}}},
	}
}

// sampleDefinitions returns definitions of each kind, with names that are not valid UTF-8.
func sampleDefinitions() []Definition {
	limit, signer := idLimit(4097), loginKey("\x00\xff")
	return []Definition{
		&limit, &signer,
		&VHost{Name: "v\x00\xff."},
		&VHost{Name: "v", Description: "d\xff", Tags: []string{"t"}, DefaultQueueType: "quorum",
			Tracing: true, Protected: true,
			Limits: Limits{"max-queues": -1, "max-connections": 1<<63 - 1}},
		&User{Name: "\xffu", PasswordHash: "hash", Algorithm: SHA512, Tags: []string{"administrator", "", "\xfe"}},
		&User{Name: "u", Limits: Limits{"max-channels": -1 << 63}},
		&Permission{User: "u", VHost: "v", Configure: "^$", Write: strings.Repeat("a|", 70_000), Read: ""},
		&TopicPermission{User: "u\xff", VHost: "v", Exchange: "", Write: "^$", Read: "("},
		&Policy{PolicyName: PolicyName{VHost: "v", Name: "p\xff"}, Pattern: "^a", ApplyTo: "queues", Priority: -7,
			Definition: json.RawMessage(`{"max-length":5}`)},
		&Policy{PolicyName: PolicyName{Operator: true, VHost: "v", Name: "p"}, Definition: json.RawMessage(`{}`)},
		&Parameter{ParameterName{"shovel", "v", "n"}, json.RawMessage(`{"a":[1,null,"\u00e4"]}`)},
		&GlobalParameter{"cluster_name", json.RawMessage(`"rabbit@host"`)},
		&Exchange{ID: 1<<63 - 1, VHost: "v", Name: "x\xff", Kind: "topic", Durable: true,
			Internal: true, Arguments: allFieldTypes()},
		&Queue{ID: 3, VHost: "v", Name: "q\xff", Durable: true, AutoDelete: true, Arguments: allFieldTypes()},
		&Queue{ID: 4, VHost: "v", Name: "r", Durable: true, Home: 1,
			Replicas: []Replica{{1, 5, false, false, true, true, false, false, 0},
				{1 << 63, 1<<64 - 1, true, true, false, false, true, false, 0}}},
		&Binding{VHost: "v", Source: "x", Dest: "q", Key: "\xff\x00.#", Arguments: allFieldTypes()},
		&Binding{VHost: "v", Source: "x", Dest: "y", ToExchange: true},
	}
}

func newZero(v Definition) Definition {
	return reflect.New(reflect.TypeOf(v).Elem()).Interface().(Definition)
}

func TestRoundTrip(t *testing.T) {
	for _, v := range sampleDefinitions() {
		t.Run(reflect.TypeOf(v).Elem().Name(), func(t *testing.T) {
			change := putChanges(v)[0]
			got := newZero(v)
			if err := decodeInto(change.Key, change.Value, got); err != nil {
				t.Fatal(err)
			}
			if !reflect.DeepEqual(got, v) {
				t.Fatalf("got  %+v\nwant %+v", got, v)
			}
			if len(change.Key) > 2000 {
				t.Fatal("key is too long:", len(change.Key))
			}
		})
	}
}

// The encoding must not change, because existing data directories contain it.
func TestEncodingIsStable(t *testing.T) {
	cases := []struct {
		name       string
		v          Definition
		key, value string
	}{
		{"vhost", &VHost{Name: "/", Description: "d", DefaultQueueType: "quorum", Tags: []string{"a", "b"}, Tracing: true, Limits: Limits{"y": 1, "x": -1}},
			"\x02\x00\x01/", "\x04\x01/\x01d\x06quorum\x02\x01a\x01b\x01\x02\x01x\x01y\x01\x02"},
		{"user", &User{Name: "u", PasswordHash: "h", Tags: []string{"t"}, Limits: Limits{"l": 300}},
			"\x03\x00\x01u", "\x04\x01u\x01h\x00\x01\x01t\x01\x01l\xd8\x04"},
		{"permission", &Permission{User: "u", VHost: "/", Configure: "c", Write: "w", Read: "r"},
			"\x04\x00\x01u\x00\x01/", "\x04\x01u\x01/\x01c\x01w\x01r"},
		{"exchange", &Exchange{ID: 300, VHost: "/", Name: "x", Kind: "direct", Durable: true, Internal: true, User: "u"},
			"\x05\x00\x01/\x00\x01x", "\x04\xac\x02\x01/\x01x\x06direct\x05\x00\x00\x00\x00\x01u"},
		{"queue", &Queue{ID: 1, VHost: "/", Name: "q", Durable: true, Arguments: message.Table{{Name: "a", Value: true}}, User: "u"},
			"\x06\x00\x01/\x00\x01q", "\x04\x01\x01/\x01q\x01\x00\x00\x00\x04\x01at\x01\x01u"},
		{"exclusive queue in a cluster", &Queue{ID: 1, VHost: "/", Name: "q", Exclusive: true, Owner: "c", Home: 300},
			"\x06\x00\x01/\x00\x01q", "\x05\x01\x01/\x01q\x02\x00\x00\x00\x00\x00\x01c\xac\x02"},
		{"replicated queue", &Queue{ID: 1, VHost: "/", Name: "q", Durable: true, Replicas: []Replica{{Node: 0, ID: 300}, {Node: 2, ID: 7, Added: true}}},
			"\x06\x00\x01/\x00\x01q", "\x06\x01\x01/\x01q\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\xac\x02\x00\x02\x07\x01"},
		{"node with a storage epoch", &Node{ID: 2, Name: "n", Address: "a", StorageEpoch: 300}, "\x0e\x00\x012", "\x04\x02\x01n\x01a\x02\xac\x02"},
		{"node", &Node{ID: 2, Name: "n", Address: "a", Forgotten: true}, "\x0e\x00\x012", "\x04\x02\x01n\x01a\x01"},
		{"binding", &Binding{VHost: "/", Source: "x", Dest: "q", Key: "k"},
			"\x07\x00\x01/\x00\x01x\x00\x01q\x00\x01q\x00\x01k\x00\x00", "\x04\x01/\x01x\x01q\x01k\x00\x00\x00\x00\x00"},
		{"topic permission", &TopicPermission{User: "u", VHost: "/", Exchange: "x", Write: "w", Read: "r"},
			"\x08\x00\x01u\x00\x01/\x00\x01x", "\x04\x01u\x01/\x01x\x01w\x01r"},
		{"policy", &Policy{PolicyName: PolicyName{VHost: "/", Name: "p"}, Pattern: "^", ApplyTo: "all", Priority: -1, Definition: json.RawMessage(`{}`)},
			"\x09\x00\x01/\x00\x01p", "\x04\x00\x01/\x01p\x01^\x03all\x01\x02{}"},
		{"operator policy", &Policy{PolicyName: PolicyName{Operator: true, VHost: "/", Name: "p"}, Definition: json.RawMessage(`{}`)},
			"\x0a\x00\x01/\x00\x01p", "\x04\x01\x01/\x01p\x00\x00\x00\x02{}"},
		{"parameter", &Parameter{ParameterName{"c", "/", "n"}, json.RawMessage(`1`)},
			"\x0b\x00\x01c\x00\x01/\x00\x01n", "\x04\x01c\x01/\x01n\x011"},
		{"global parameter", &GlobalParameter{"n", json.RawMessage(`"v"`)}, "\x0c\x00\x01n", "\x04\x01n\x03\"v\""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			got := putChanges(c.v)[0]
			if string(got.Key) != c.key || string(got.Value) != c.value {
				t.Fatalf("got %q: %q", got.Key, got.Value)
			}
		})
	}
}

func TestBindingIdentity(t *testing.T) {
	a, b := message.Field{Name: "a", Value: int32(1)}, message.Field{Name: "b", Value: "x"}
	base := Binding{VHost: "v", Source: "x", Dest: "q", Key: "k", Arguments: message.Table{a, b}}
	cases := map[string]struct {
		change func(*Binding)
		same   bool
	}{
		"order of arguments": {func(o *Binding) { o.Arguments = message.Table{b, a} }, true},
		"no arguments":       {func(o *Binding) { o.Arguments = nil }, false},
		"type of an argument": {func(o *Binding) {
			o.Arguments = message.Table{{Name: "a", Value: int64(1)}, b}
		}, false},
		"key":                          {func(o *Binding) { o.Key = "K" }, false},
		"to an exchange":               {func(o *Binding) { o.ToExchange = true }, false},
		"vhost":                        {func(o *Binding) { o.VHost = "w" }, false},
		"same bytes split differently": {func(o *Binding) { o.Source, o.Dest = "xq", "" }, false},
		"unchanged":                    {func(o *Binding) { *o = base }, true},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			other := base
			c.change(&other)
			if got := string(other.key()) == string(base.key()); got != c.same {
				t.Fatal("keys are equal:", got)
			}
		})
	}
}

func TestLoadRejectsInvalidValues(t *testing.T) {
	queue := putChanges(&Queue{ID: 1, VHost: "/", Name: "q", Durable: true})[0]
	cases := []struct {
		name       string
		key, value string
		want       string
	}{
		{"no key", "", "\x01", "metadata: empty key"},
		{"an unknown kind", "\x63k", "\x01", `metadata: key "ck": unknown kind 99`},
		{"no value", string(queue.Key), "", "unknown format"},
		{"a newer format", string(queue.Key), "\x08" + string(queue.Value[1:]), "unknown format"},
		{"truncated value", string(queue.Key), string(queue.Value[:len(queue.Value)-1]), "corrupt"},
		{"trailing bytes", string(queue.Key), string(queue.Value) + "\x00", "corrupt"},
		{"unknown flag", string(queue.Key), "\x04\x01\x01/\x01q\x10\x00\x00\x00\x00", "corrupt"},
		{"replica count too large", string(queue.Key), "\x06" + string(queue.Value[1:]) + "\x00\x00\xff\xff\xff\xff\x7f\x01\x01", "corrupt"},
		{"replica id too large", string(queue.Key), "\x06" + string(queue.Value[1:]) + "\x00\x00\x01\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "corrupt"},
		{"string length too large", "\x04\x00\x01/", "\x04\xff\xff\xff\xff\x7f/", "corrupt"},
		{"tag count too large", "\x03\x00\x01u", "\x04\x01u\x01h\x00\xff\xff\xff\xff\x7f", "corrupt"},
		{"unterminated varint", "\x04\x00\x01/", "\x04\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80", "corrupt"},
		{"value of another key", "\x06\x00\x01/\x00\x01p", string(queue.Value), "another key"},
		{"truncated limits", "\x03\x00\x01u", "\x04\x01u\x01h\x00\x00\x02\x01x", "corrupt"},
		{"invalid JSON", "\x0c\x00\x01n", "\x04\x01n\x01{", "corrupt"},
		{"ordinary policy under an operator policy key", "\x0a\x00\x01/\x00\x01p", "\x04\x00\x01/\x01p\x00\x00\x00\x02{}", "another key"},
		{"policy without its virtual host", "\x09\x00\x01/\x00\x01p", "\x04\x00\x01/\x01p\x00\x00\x00\x02{}", "virtual host"},
		{"queue without its virtual host", string(queue.Key), string(queue.Value), "virtual host"},
		{"id too large", "\x04", "\x04\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "corrupt"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			err := New().Load([]byte(c.key), []byte(c.value))
			if err == nil || !strings.Contains(err.Error(), c.want) || !strings.HasPrefix(err.Error(), "metadata: ") {
				t.Fatal(err)
			}
		})
	}
}

func TestLoadRejectsDanglingBinding(t *testing.T) {
	b := &Binding{VHost: "/", Source: "x", Dest: "q", Key: "k"}
	s := New()
	s.PutVHost(&VHost{Name: "/"})
	s.PutExchange(&Exchange{ID: 1, VHost: "/", Name: "x", Durable: true})
	change := putChanges(b)[0]
	if err := s.Load(change.Key, change.Value); err == nil || !strings.Contains(err.Error(), "source or destination") {
		t.Fatal(err)
	}
	s.PutQueue(&Queue{ID: 2, VHost: "/", Name: "q", Durable: true})
	if err := s.Load(change.Key, change.Value); err != nil {
		t.Fatal(err)
	}
	if got := s.BindingsFrom(Name{"/", "x"}); len(got) != 1 || !reflect.DeepEqual(got[0], b) {
		t.Fatal("loaded", got)
	}
}

// FuzzLoad checks that arbitrary input never causes a panic, and that an accepted value can be
// encoded and loaded again under the same key.
func FuzzLoad(f *testing.F) {
	for _, v := range sampleDefinitions() {
		change := putChanges(v)[0]
		f.Add(change.Key, change.Value)
	}
	f.Fuzz(func(t *testing.T, k, value []byte) {
		for _, v := range sampleDefinitions() {
			got := newZero(v)
			if decodeInto(k, value, got) != nil {
				continue
			}
			change := putChanges(got)[0]
			if string(change.Key) != string(k) {
				t.Fatalf("%q was re-encoded under key %q", k, change.Key)
			}
			if err := decodeInto(change.Key, change.Value, newZero(v)); err != nil {
				t.Fatalf("%q: %v", k, err)
			}
		}
		s := New()
		s.PutVHost(&VHost{Name: "v"})
		_ = s.Load(k, value)
		for _, cs := range [][]Change{{{Key: k, Value: value}}, {{Key: k}}} {
			if r, err := DecodeChanges(cs); err == nil {
				_, _ = s.Compare(r)
			}
		}
	})
}
