package queue

import (
	"bytes"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func nativeMessage(body, native string, persistent bool) Message {
	m := newMessage(body, persistent)
	m.Native = []byte(native)
	return m
}

func TestStoredFormOfEnvelope(t *testing.T) {
	c := nativeMessage("body", "\x01native", true).Content
	c.Hidden = new("hidden")
	whole := append(c.appendHead(nil), c.Body...)
	const want = "\x01x\x03key" + "\x1c\x00\x00\x00" + "\x00\x03\x07\x00\x00\x00\x01native" +
		"\x00\x01\x06\x00\x00\x00hidden" + "\x10\x00\x01" + "body"
	equal(t, whole, []byte(want))
	equal(t, c.payloadSize(), len(want))
	got := parseContent(whole)
	equal(t, *got.Hidden, "hidden")
	got.Hidden = c.Hidden // equal compares the pointers
	equal(t, got, c)
	whole[len(c.Route)+4+len(nativeMarker)+3] = 0xff // make the envelope longer than the properties
	equal(t, len(parseContent(whole).Native), 0)
}

// The markers are unambiguous only as long as properties cannot continue after them.
func TestPropertiesCannotLookLikeAPrefix(t *testing.T) {
	for _, marker := range []string{nativeMarker, hiddenMarker} {
		if _, err := message.ScanProperties([]byte(marker + "\x01\x00\x00\x00x\x00\x00")); err == nil {
			t.Errorf("accepted properties that start with %q", marker)
		}
		c := Content{Route: testRoute, Props: []byte(marker), Body: []byte("\x01\x00\x00\x00x\x00\x00")}
		equal(t, parseContent(append(c.appendHead(nil), c.Body...)), c)
	}
}

func TestEnvelopeInEveryLocation(t *testing.T) {
	large := strings.Repeat("x", minSharedBodySize)
	for name, tt := range map[string]struct {
		persistent bool
		before     func(*fixture)
		after      func(*fixture)
	}{
		"arena":     {},
		"spilled":   {before: func(f *fixture) { f.q.opt.ArenaBytes = 1 }},
		"log cache": {persistent: true},
		"disk":      {persistent: true, after: func(f *fixture) { f.log.cached = f.log.end }},
		"made persistent for replication": {after: func(f *fixture) {
			for next := uint64(1); next != 0; {
				var err error
				next, err = f.q.Persist(next)
				equal(t, err, nil)
			}
			f.q = f.queue(1, true, nil)
			f.log.restore(map[uint64]*Queue{1: f.q}, true)
		}},
		"restart": {persistent: true, after: func(f *fixture) {
			f.q = f.queue(1, true, nil)
			f.log.restore(map[uint64]*Queue{1: f.q}, true)
		}},
	} {
		f := newFixture(t, true, nil)
		if tt.before != nil {
			tt.before(f)
		}
		want := []Message{nativeMessage("a", "\x01first", tt.persistent), newMessage("b", tt.persistent),
			nativeMessage(large, "\x01"+strings.Repeat("n", 128<<10), tt.persistent)}
		want[2].Shared = message.NewBody(bytes.Clone(want[2].Body))
		b := NewBatch()
		for _, m := range want {
			if m.Shared != nil {
				m.Body = m.Shared.Bytes()
			}
			b.Publish(m, []*Queue{f.q})
		}
		if b.Commit(f.log); tt.after != nil {
			tt.after(f)
		}
		page, err := f.q.Browse(t.Context(), BrowseOptions{Limit: 3, Truncate: 0})
		if err != nil || len(page.Items) != len(want) {
			t.Fatalf("%s: browsed %d messages: %v", name, len(page.Items), err)
		}
		for i, m := range want {
			var got Content
			f.q.Get(f.q.NewGetter(), true, func(d Delivery, _ int, _ bool) { got = d.Clone() })
			f.sched.runPageIns()
			if !bytes.Equal(got.Native, m.Native) || !bytes.Equal(got.Props, m.Props) ||
				!bytes.Equal(got.Body, m.Body) || !bytes.Equal(page.Items[i].Native, m.Native) {
				t.Errorf("%s: message %d has changed", name, i)
			}
		}
	}
}

func TestEnvelopeDoesNotCountAsBody(t *testing.T) {
	args := message.Table{{Name: "x-max-length-bytes", Value: int32(4)}}
	f := newFixture(t, true, args)
	publish := func(body string) {
		b := NewBatch()
		b.Publish(nativeMessage(body, strings.Repeat("\x01", 1000), true), []*Queue{f.q})
		b.Commit(f.log)
	}
	publish("aa")
	publish("bb")
	f.q = f.queue(1, true, args)
	f.log.restore(map[uint64]*Queue{1: f.q}, true)
	f.checkCounts(2, 0)
	publish("cc")
	equal(t, f.drain(), "[bb cc]")
}

func TestStoringAnEnvelopeDoesNotAllocate(t *testing.T) {
	c, scratch := nativeMessage("body", "\x01native", true).Content, make([]byte, 0, 100)
	equal(t, testing.AllocsPerRun(10, func() {
		c.storedProps(&scratch)
		parseContent(c.appendHead(scratch[:0]))
	}), 0)
}
