package frontend

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// loopback returns the two ends of a TCP connection.
func loopback(t testing.TB) (near, far net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if far, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if near, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close(); far.Close() })
	return near, far
}

// newTestSocket returns a socket and a counter of its wake-ups.
func newTestSocket(nc net.Conn) (*Socket, *int) {
	s, n := newSocket(nc, new(atomic.Uint64)), new(int)
	s.onWakeup = func() (time.Time, error) {
		*n++
		return time.Time{}, nil
	}
	return s, n
}

func TestSocketIsNotIdleWithinAFrame(t *testing.T) {
	near, far := loopback(t)
	s, _ := newTestSocket(near)
	s.cold = false
	s.coldAt = time.Now()
	wakeups := 0
	s.onWakeup = func() (time.Time, error) {
		if wakeups++; wakeups == 3 { // between frames, it would be idle by now
			far.Write([]byte("x"))
		}
		return time.Time{}, nil
	}
	s.Wake()
	if n, err := s.Read(make([]byte, 16)); n != 1 || err != nil {
		t.Fatalf("read %d, %v", n, err)
	}
}

func TestNoWakeIsLost(t *testing.T) {
	kinds := []struct {
		name string
		ends func(t testing.TB) (near, far net.Conn)
	}{
		{"tcp", loopback},
		{"pipe", func(testing.TB) (net.Conn, net.Conn) { return net.Pipe() }},
	}
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			near, far := k.ends(t)
			s := newSocket(near, new(atomic.Uint64))
			done := errors.New("done")
			const rounds = 2000
			seen := make(chan struct{}, rounds)
			n := 0
			s.onWakeup = func() (time.Time, error) {
				if n++; n == rounds {
					return time.Time{}, done
				}
				seen <- struct{}{}
				return time.Time{}, nil
			}
			go func() {
				for range rounds - 1 {
					s.Wake()
					<-seen
				}
				s.Wake()
			}()
			err := s.Wait()
			if err == nil {
				_, err = s.Read(make([]byte, 1))
			}
			if !errors.Is(err, done) {
				t.Errorf("got %v", err)
			}
			far.Close()
		})
	}
}

func TestSocketReadsPendingDataAfterWake(t *testing.T) {
	near, far := loopback(t)
	s, n := newTestSocket(near)
	if _, err := far.Write([]byte("abc")); err != nil {
		t.Fatal(err)
	}
	s.Wake()
	buf := make([]byte, 3)
	for got := 0; got < 3; {
		m, err := s.Read(buf[got:])
		if err != nil {
			t.Fatal(err)
		}
		got += m
	}
	if string(buf) != "abc" || *n != 1 {
		t.Errorf("got %q after %d wake-ups", buf, *n)
	}
}

func TestWaitReturnsAtEndOfStream(t *testing.T) {
	near, far := loopback(t)
	s, _ := newTestSocket(near)
	far.Close()
	if err := s.Wait(); err != nil {
		t.Errorf("wait: %v", err)
	}
	if n, err := s.Read(make([]byte, 1)); n != 0 || err == nil {
		t.Errorf("read %d, %v, want the end", n, err)
	}
}

// TestWaitWithoutPeeking uses a connection that is not a plain socket, as with TLS. Wait must then
// read one byte, which the next Read returns.
func TestWaitWithoutPeeking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		defer a.Close()
		defer b.Close()
		s := newSocket(b, new(atomic.Uint64))
		wakeups := 0
		s.onWakeup = func() (time.Time, error) { wakeups++; return time.Time{}, nil }
		go func() { // ends when the data has been read
			s.Wake()
			time.Sleep(time.Minute)
			a.Write([]byte("hello"))
		}()
		if err := s.Wait(); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 5)
		if _, err := io.ReadFull(s, got); err != nil || string(got) != "hello" {
			t.Errorf("read %q, %v", got, err)
		}
		if wakeups == 0 {
			t.Error("a wake-up did not interrupt the wait")
		}
	})
}
