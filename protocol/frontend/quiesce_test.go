package frontend

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"
)

// Settle relies on hasData to wait for frames that a client has sent but the reader has not read.
// test/systems also runs this test on Windows.
func TestSocketReportsUnreadData(t *testing.T) {
	for name, wrap := range map[string]func(net.Conn) net.Conn{
		"plain": func(c net.Conn) net.Conn { return c },
		"TLS":   func(c net.Conn) net.Conn { return tls.Server(c, &tls.Config{}) },
	} {
		t.Run(name, func(t *testing.T) {
			near, far := loopback(t)
			s, _ := newTestSocket(wrap(near))
			if s.hasData() {
				t.Error("a new socket has unread data")
			}
			if _, err := far.Write([]byte("ab")); err != nil {
				t.Fatal(err)
			}
			// Reading the first byte proves that the second one has arrived.
			for _, want := range []bool{true, false} {
				if _, err := io.ReadFull(near, make([]byte, 1)); err != nil {
					t.Fatal(err)
				}
				if got := s.hasData(); got != want {
					t.Errorf("hasData() = %t, want %t", got, want)
				}
			}
		})
	}
}

func TestSettleWaitsForOperations(t *testing.T) {
	for name, end := range map[string]func(*Socket){
		"finished": (*Socket).EndOperation,
		"overdue":  func(s *Socket) { s.quiesce.giveUpAt = time.Now() },
	} {
		near, _ := loopback(t)
		s, _ := newTestSocket(near)
		s.quiesce.start()
		s.quiesce.subscribe()
		s.BeginOperation()
		s.quiesce.giveUpAt = s.quiesce.giveUpAt.Add(time.Hour) // the test may be stalled
		if s.reportQuiet().IsZero() || len(s.quiesce.waiting) == 0 {
			t.Errorf("%s: the reader is quiet during an operation", name)
		}
		if end(s); !s.reportQuiet().IsZero() || len(s.quiesce.waiting) > 0 {
			t.Errorf("%s: the reader is not quiet after the operation", name)
		}
	}
}
