package history

import (
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

func TestOutcomeKeepsOtherProperties(t *testing.T) {
	want := Outcome{Queue: "q", ID: "7", Result: "acked", Key: "k", Attempts: 2, PublishedAt: 1, FinishedAt: 3,
		Attempt: Attempt{"c", queue.Worker{Connection: "w", Host: "h", User: "u"}, 2, "e"},
		Earlier: []Attempt{{Consumer: "first"}}, Amendment: Amendment{5, "rejected", 4, "ann", "trace"}}
	own := message.Table{{Name: "task", Value: "mentions x-outcome"}}
	for name, p := range map[string]message.Properties{
		"none":       {},
		"no headers": {Flags: message.FlagContentEncoding | message.FlagDeliveryMode, ContentEncoding: "gzip", DeliveryMode: 2},
		"headers":    {Flags: message.FlagContentType | message.FlagHeaders | message.FlagPriority, ContentType: "a/b", Headers: own, Priority: 3},
		"forged":     {Flags: message.FlagHeaders, Headers: message.Table{own[0], {Name: Header, Value: "forged"}}},
	} {
		props := want.AppendProperties([]byte("before"), p.Append(nil))[len("before"):]
		if got, ok := ParseOutcome(props); !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the outcome is %+v, %t", name, got, ok)
		}
		got, err := message.ParseProperties(props)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		p.Flags, p.Headers = p.Flags|message.FlagHeaders, append(got.Headers[:1:1], own[:min(1, len(p.Headers))]...)
		if !reflect.DeepEqual(got, p) {
			t.Errorf("%s: got %+v, want %+v", name, got, p)
		}
	}
}

func TestParseOutcomeAllocatesOnlyItsStrings(t *testing.T) {
	want := Outcome{Queue: "jobs", ID: "4711", Result: Acked, Attempts: 1, FinishedAt: 1 << 40, BodyOmitted: true}
	props := want.AppendProperties(nil, []byte{0, 0})
	var got Outcome
	if n := testing.AllocsPerRun(10, func() { got, _ = ParseOutcome(props) }); n > 3 || !reflect.DeepEqual(got, want) {
		t.Errorf("%v allocations for %+v", n, got)
	}
}

func TestOutcomeFromAClient(t *testing.T) {
	fields := message.Table{{Name: fieldQueue, Value: "q"}, {Name: fieldQueue, Value: "second"},
		{Name: fieldID, Value: true}, {Name: fieldAttempts, Value: int16(2)},
		{Name: fieldFinishedAt, Value: "now"}, {Name: fieldBodyOmitted, Value: "yes"},
		{Name: fieldEarlier, Value: message.Array{"text", message.Table{{Name: fieldHost, Value: "h"}}}}}
	p := message.Properties{Flags: message.FlagHeaders, Headers: message.Table{{Name: Header, Value: fields}}}
	want := Outcome{Queue: "q", Attempts: 2, Earlier: []Attempt{{Worker: queue.Worker{Host: "h"}}}}
	if got, ok := ParseOutcome(p.Append(nil)); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %t", got, ok)
	}
}

func TestOutcomeOmitsLongID(t *testing.T) {
	for size, want := range map[int]int{MaxIDBytes: MaxIDBytes, MaxIDBytes + 1: 0} {
		o := Outcome{Queue: "q", ID: strings.Repeat("x", size)}
		if got, ok := ParseOutcome(o.AppendProperties(nil, []byte{0, 0})); !ok || len(got.ID) != want {
			t.Errorf("an ID of %d bytes was recorded with %d", size, len(got.ID))
		}
	}
}

func TestFilter(t *testing.T) {
	props := (&Outcome{Queue: "q", ID: "7", Result: "acked", FinishedAt: 10}).AppendProperties(nil, []byte{0, 0})
	for f, want := range map[Filter]bool{
		{}: true, {ID: "7", Queue: "q", Result: "acked", Since: 10, Until: 11}: true,
		{ID: "77"}: false, {Queue: "r"}: false, {Result: "expired"}: false, {Since: 11}: false, {Until: 10}: false,
	} {
		if _, got := f.Match(&queue.Content{Props: props}); got != want {
			t.Errorf("%+v: got %t", f, got)
		}
		if _, got := f.Match(&queue.Content{Props: []byte{0, 0}}); got {
			t.Errorf("%+v matches a message without an outcome", f)
		}
	}
}

// FuzzOutcome checks that any properties can be searched, and that valid ones stay valid.
func FuzzOutcome(f *testing.F) {
	o := Outcome{Queue: "q", ID: "7", Result: "acked"}
	whole := o.AppendProperties(nil, []byte{0xc0, 0, 1, 'a', 1, 'b'})
	for n := range len(whole) + 1 {
		f.Add(whole[:n])
	}
	f.Fuzz(func(t *testing.T, props []byte) {
		if got, ok := ParseOutcome(props); ok && got.ID != string(headOf(props).id) {
			t.Errorf("the ID is %q, but %q is indexed", got.ID, headOf(props).id)
		}
		if _, err := message.ScanProperties(props); err != nil {
			return
		}
		props = o.AppendProperties(nil, props)
		if _, err := message.ScanProperties(props); err != nil || string(headOf(props).id) != o.ID {
			t.Errorf("the copy has the ID %q: %v", headOf(props).id, err)
		}
	})
}
