package frontend

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestBytesAcked checks the counter that shows the progress of a client that reads slowly.
func TestBytesAcked(t *testing.T) {
	near, far := loopback(t)
	s, _ := newTestSocket(near)
	before := s.bytesAcked()
	b := make([]byte, 1000)
	for _, step := range []func() (int, error){ // the reply also acknowledges the earlier bytes
		func() (int, error) { return near.Write(b) }, func() (int, error) { return io.ReadFull(far, b) },
		func() (int, error) { return far.Write(b[:1]) }, func() (int, error) { return near.Read(b) },
	} {
		if _, err := step(); err != nil {
			t.Fatal(err)
		}
	}
	if n := s.bytesAcked() - before; n != 1000 {
		t.Errorf("%d bytes acknowledged, want 1000", n)
	}
}

// A stall keeps the frames of a client that has left, but not forever.
func TestStallOutlastsClient(t *testing.T) {
	for name, k := range map[string]struct {
		leaves, resets bool
		stall, took    time.Duration
		want           error
	}{
		"connected":       {false, false, time.Hour, time.Hour, nil},
		"closed, shorter": {true, false, time.Minute, time.Minute, nil},
		"closed, longer":  {true, false, time.Hour, 62 * time.Second, errAbandoned},
		"reset, shorter":  {true, true, time.Second, time.Second, nil},
		"reset, longer":   {true, true, time.Hour, 2 * time.Second, syscall.ECONNRESET},
	} {
		t.Run(name, func(t *testing.T) {
			near, far := loopback(t)
			if k.resets {
				_ = far.(*net.TCPConn).SetLinger(0) // the result of the stall shows a failure
			}
			if k.leaves {
				far.Close()
				awaitHangUp(t, near)
			}
			synctest.Test(t, func(t *testing.T) {
				c, begin := bareConn(t, near), time.Now()
				c.acceptor.opt.Timeouts.setDefaults()
				c.in.onWakeup = func() (next time.Time, _ error) { return next, nil }
				err := c.Stall(nil, func() bool { return time.Since(begin) < k.stall })
				if !errors.Is(err, k.want) || time.Since(begin) != k.took {
					t.Errorf("got %v after %v, want %v after %v", err, time.Since(begin), k.want, k.took)
				}
			})
		})
	}
}

// A confirm that fails must not discard the publishes that the client sent before it left.
func TestFailedWriteKeepsInput(t *testing.T) {
	for name, linger := range map[string]int{"closed": -1, "reset": 0} {
		t.Run(name, func(t *testing.T) {
			near, far := loopback(t)
			_, err := io.WriteString(far, "publish")
			if err := errors.Join(err, far.(*net.TCPConn).SetLinger(linger), far.Close()); err != nil {
				t.Fatal(err)
			}
			awaitHangUp(t, near)
			synctest.Test(t, func(t *testing.T) {
				c := bareConn(t, near)
				c.in.onWakeup = func() (next time.Time, _ error) { return next, nil }
				for !c.out.Discarding() { // the first write to a closed socket succeeds
					send(c.out, "confirm")
					c.out.running.Wait()
				}
				if err := c.WakeStalled(time.Now()); err != nil {
					t.Errorf("a short stall ended with %v", err)
				}
				if err := c.WakeStalled(time.Now().Add(-clientCheckDelay)); !IsDisconnect(err) {
					t.Errorf("a long stall got %v", err)
				}
				if got, err := io.ReadAll(near); string(got) != "publish" || err != nil {
					t.Errorf("read %q, %v", got, err)
				}
			})
		})
	}
}

// awaitHangUp waits until the kernel knows that the peer has left. A read would clear the error of a reset.
func awaitHangUp(t *testing.T, nc net.Conn) {
	_ = nc.SetReadDeadline(time.Now().Add(time.Minute)) // fails only on a closed socket, which Read reports
	if err := rawConn(nc).Read(func(fd uintptr) bool { return checkFD(int(fd), 0) != nil }); err != nil {
		t.Fatal(err)
	}
}
