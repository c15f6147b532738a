package frontend

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// written returns what s writes to a socket.
func written(t *testing.T, s *Segment) string {
	t.Helper()
	a, b := net.Pipe()
	got := make(chan []byte)
	go func() {
		all, _ := io.ReadAll(b)
		got <- all
	}()
	if err := s.writeTo(a); err != nil {
		t.Fatal(err)
	}
	a.Close()
	return string(<-got)
}

func appendString(s *Segment, data string) { s.Extend(append(s.Bytes(), data...)) }

func TestSegmentInterleavesReferences(t *testing.T) {
	body := message.NewBody([]byte("firstsecond"))
	var s Segment
	appendString(&s, "<")
	s.AppendRef(body.Bytes()[:5], body)
	appendString(&s, "|")
	s.AppendRef(body.Bytes()[5:], body)
	appendString(&s, ">")
	const want = "<first|second>"
	if got := written(t, &s); got != want || s.Size() != len(want) {
		t.Errorf("wrote %q with size %d, want %q", got, s.Size(), want)
	}
	if len(s.bodies) != 1 {
		t.Errorf("the body is retained %d times, want once", len(s.bodies))
	}
	if s.reset(); s.Size() != 0 || len(s.b) != 0 || len(s.refs) != 0 || len(s.bodies) != 0 {
		t.Errorf("not empty after reset: %+v", s)
	}
}

// TestConfirmsComeBeforeDeliveries checks that confirms overtake a few deliveries, and nothing else.
func TestConfirmsComeBeforeDeliveries(t *testing.T) {
	deliver := func(s *Segment, size int) {
		appendString(s, strings.Repeat("d", size))
		s.deliveries += size
	}
	for _, c := range []struct {
		name      string
		fill      func(s *Segment)
		overtakes bool
	}{
		{"deliveries", func(s *Segment) { deliver(s, 10); deliver(s, 20) }, true},
		{"nothing", func(*Segment) {}, true},
		{"a reply", func(s *Segment) { appendString(s, "reply"); deliver(s, 10) }, false},
		{"a returned message", func(s *Segment) { deliver(s, 10); appendString(s, "return") }, false},
		{"many deliveries", func(s *Segment) { deliver(s, maxOvertakenBytes+1) }, false},
	} {
		var s Segment
		c.fill(&s)
		rest := string(s.b)
		appendString(&s, "confirm")
		s.overtake(len(rest))
		want := rest + "confirm"
		if c.overtakes {
			want = "confirm" + rest
		}
		if got := written(t, &s); got != want {
			t.Errorf("%s: got %q, want %q", c.name, got, want)
		}
	}
}
