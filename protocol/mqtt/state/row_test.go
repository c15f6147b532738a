package state

import (
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// The bytes are those of docs/internals/storage-format.md, and must stay readable.
func TestRowFormat(t *testing.T) {
	h := header{kind: rowRetainedWill, deadline: 300, stamp: 1, key: []byte("id"), topic: []byte("a/b")}
	c := queue.Content{Route: []byte("\x01x\x01k"), Props: []byte{0, 0}, Native: []byte{2, 1}, Body: []byte("bye")}
	row := h.wrap(c)
	if want := "\x04\xd8\x04\x02\x02id\x03a/b\x00\x00"; string(row.Props) != want {
		t.Errorf("got the properties %q, want %q", row.Props, want)
	}
	if gotHeader, got, ok := unwrap(row); !ok || !reflect.DeepEqual(gotHeader, h) || !reflect.DeepEqual(got, c) {
		t.Errorf("got %+v, %+v and %v", gotHeader, got, ok)
	}
}

func FuzzUnwrap(f *testing.F) {
	f.Add([]byte("\x04\xd8\x04\x02\x02id\x03a/b\x00\x00"))
	f.Add([]byte("\x01\x00\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(t *testing.T, props []byte) {
		h, c, ok := unwrap(queue.Content{Props: props})
		if !ok {
			return
		}
		again, rest, ok := unwrap(h.wrap(c))
		if !ok || !reflect.DeepEqual(again, h) || string(rest.Props) != string(c.Props) {
			t.Errorf("%+v became %+v", h, again)
		}
	})
}
