package frontend

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// failingListener is a listener whose Accept returns temporary errors, and then a permanent one.
type failingListener struct {
	net.Listener
	left int
}

type temporaryError struct{ error }

func (temporaryError) Temporary() bool { return true }

func (f *failingListener) Accept() (net.Conn, error) {
	if f.left--; f.left > 0 {
		return nil, temporaryError{errors.New("too many open files")}
	}
	return nil, errors.New("broken")
}

func (f *failingListener) Close() error { return nil }

func TestServeRetriesTemporaryErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &Acceptor{opt: Options{Logger: slog.New(slog.DiscardHandler)}, listeners: map[net.Listener]struct{}{}}
		l, begin := &failingListener{left: 4}, time.Now()
		if err := a.Serve(l); err == nil || err.Error() != "broken" {
			t.Errorf("got %v", err)
		}
		if took := time.Since(begin); took != 35*time.Millisecond { // 5 + 10 + 20
			t.Errorf("waited %v", took)
		}
	})
}

// TestChurnIsConsistent checks that the closed counts never exceed the opened counts. Their
// difference is the number of open connections or channels, which must not be negative.
func TestChurnIsConsistent(t *testing.T) {
	a, stop := new(Acceptor), make(chan struct{})
	r := new(Registry).Add(a)
	var churners sync.WaitGroup
	churners.Go(func() { // until stop
		for {
			select {
			case <-stop:
				return
			default:
				a.counters.opened.Add(1)
				a.counters.channelsOpened.Add(1)
				a.counters.channelsClosed.Add(1)
				a.counters.closed.Add(1)
			}
		}
	})
	for r.Churn().Closed < 1_000_000 {
		if c := r.Churn(); c.Closed > c.Opened || c.ChannelsClosed > c.ChannelsOpened {
			t.Errorf("%+v", c)
			break
		}
	}
	close(stop)
	churners.Wait()
}

// remoteConn is a connection with a chosen client address.
type remoteConn struct {
	net.Conn
	addr net.Addr
}

func (c remoteConn) RemoteAddr() net.Addr { return c.addr }

func TestLoopbackClients(t *testing.T) {
	for addr, want := range map[net.Addr]bool{
		&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}: true,
		&net.TCPAddr{IP: net.IPv6loopback}:       true,
		&net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}: false,
		&net.UnixAddr{Name: "socket"}:            true,
	} {
		if got := (&Conn{nc: remoteConn{addr: addr}}).place().IsLocal; got != want {
			t.Errorf("isLoopback() = %t for %v, want %t", got, addr, want)
		}
	}
}
