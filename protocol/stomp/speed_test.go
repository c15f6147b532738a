package stomp

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
)

const roundMessages = 200

// roundTrips returns a function that sends roundMessages messages to the client's own subscription, receives them and,
// if they need it, acknowledges each.
func roundTrips(t testing.TB, ack, headers string) func() {
	c := startNode(t, Settings{}).dial()
	connected, err := c.Login()
	if err != nil {
		t.Fatal(err)
	}
	c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q", "ack:"+ack)
	frame := "SEND\ndestination:/queue/q\ncontent-length:128\n" + headers + "\n" + strings.Repeat("x", 128) + "\x00"
	sends, ackStart := bytes.Repeat([]byte(frame), roundMessages), "ACK\nid:T_1@@"+connected.Get("session")+"@@"
	perSend := 1 + strings.Count(headers, "receipt:")
	in, out, received := make([]byte, 256<<10), []byte{}, int64(0)
	return func() {
		_, err := c.Write(append(out, sends...))
		if err != nil {
			t.Fatal(err)
		}
		for n, frames := 0, 0; frames < perSend*roundMessages; frames += bytes.Count(in[:n], []byte{0}) {
			if n, err = c.Read(in); err != nil {
				t.Fatal(err)
			}
		}
		out = in[:0]
		for i := 0; i < roundMessages && ack != "auto"; i++ {
			received++
			out = append(strconv.AppendInt(append(out, ackStart...), received, 10), "\n\n\x00"...)
		}
	}
}

var roundTripKinds = map[string][2]string{
	"auto":    {"auto", ""},
	"acked":   {"client-individual", "receipt:r\n"},
	"headers": {"auto", "content-type:text/plain\ncorrelation-id:c\nreply-to:/temp-queue/a%2Fb\nk:a\\cb\n"},
}

func TestMessagesAllocateNothing(t *testing.T) {
	for name, kind := range roundTripKinds {
		// A read may allocate, and the race detector makes pools lose some buffers.
		if n := testing.AllocsPerRun(50, roundTrips(t, kind[0], kind[1])); n > roundMessages/5 {
			t.Errorf("%s: %v allocations for %d messages", name, n, roundMessages)
		}
	}
}

func BenchmarkRoundTrip(b *testing.B) {
	for name, kind := range roundTripKinds {
		b.Run(name, func(b *testing.B) {
			round := roundTrips(b, kind[0], kind[1])
			for b.ReportAllocs(); b.Loop(); {
				round()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*roundMessages), "ns/message")
		})
	}
}
