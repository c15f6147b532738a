package streams

import (
	"errors"
	"strings"
	"testing"
)

// TestReadChecks shows that a Load detects each kind of wrong read. In each case a reader has got the
// messages 1 and 2 of the five that the named publisher has sent.
func TestReadChecks(t *testing.T) {
	body := func(number uint32) []byte { return messageID{0, number}.body(20) }
	for _, test := range []struct {
		position, offset uint64
		body             []byte
		want             string
	}{
		{2, 2, body(3), ""},
		{1, 1, body(2), ""},
		{1, 1, body(3), "names two messages"},
		{2, 2, body(2), "duplicate or out of order"},
		{2, 2, body(4), "messages are missing"},
		{2, 2, body(6), "never published"},
		{2, 2, append(body(3)[:19], 0), "never published"},
		{2, 1, body(2), "got offset 1 instead of 2"},
		{0, 1, body(2), "got offset 1 instead of 0"},
		{3, 3, body(3), "no reader got the offsets from 2 to 2"},
	} {
		l := NewLoad(t, Options{BodyBytes: 20})
		l.named.flags, l.maxEnd = make([]uint8, 5), 5
		if err := l.recordRead(&task{}, 0, body(1), body(2)); err != nil {
			t.Fatal(err)
		}
		err := l.recordRead(&task{progress: test.position}, test.offset, test.body)
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("offset %d for a reader at %d: got %v, want %q", test.offset, test.position, err, test.want)
		}
	}
}

// TestLossIsCounted checks that a confirmed message stays unread when a later one is read.
func TestLossIsCounted(t *testing.T) {
	var g ledger
	p := g.addPublisher("a publisher", true)
	p.flags = make([]uint8, 2)
	g.confirm(p, 1)
	g.confirm(p, 2)
	if err := g.record(0, messageID{p.id, 2}); err != nil {
		t.Fatal(err)
	}
	if got := g.firstUnread(); g.unread != 1 || !strings.HasPrefix(got, "message 1 ") {
		t.Errorf("%d messages are unread, the first is %q; want only message 1", g.unread, got)
	}
}

// TestOffsetChecks checks that the stored offset may go back only to one that its own connection has not read back.
func TestOffsetChecks(t *testing.T) {
	for _, ownConnection := range []bool{true, false} {
		l, k := NewLoad(t, Options{BodyBytes: 20}), &task{}
		first := l.nextOffset()
		err := errors.Join(l.recordOffset(k, first, ownConnection), l.recordOffset(k, l.nextOffset(), true))
		if err != nil {
			t.Fatal(err)
		}
		if err := l.recordOffset(k, first, false); (err != nil) != ownConnection {
			t.Errorf("read back by its own connection: %v; going back to it: %v", ownConnection, err)
		}
	}
}
