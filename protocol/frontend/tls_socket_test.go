package frontend

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/nonblock"
	"github.com/leveretmq/leveret/internal/testkit"
)

// heldConn counts its writes. While hold is true, it keeps them in held.
type heldConn struct {
	net.Conn
	writes int
	hold   bool
	held   []byte
}

func (c *heldConn) Write(b []byte) (int, error) {
	if c.writes++; c.hold {
		c.held = append(c.held, b...)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// secureBoth completes a handshake on a connection.
func secureBoth(t *testing.T, near, far net.Conn) (server *Socket, client *tls.Conn) {
	server, _ = newTestSocket(tlsServer(near, testTLSConfig(t)))
	client = tls.Client(far, &tls.Config{InsecureSkipVerify: true})
	done := make(chan error)
	go func() { done <- client.Handshake() }()
	testkit.Check(t, server.secure.tls.Handshake())
	testkit.Check(t, <-done)
	server.secure.establish()
	return server, client
}

func TestTLSReadReturnsAllWholeRecords(t *testing.T) {
	near, far := loopback(t)
	network := &heldConn{Conn: far}
	s, client := secureBoth(t, near, network)
	network.hold = true
	for _, record := range []string{"a", "b", "c", "d"} {
		_, err := io.WriteString(client, record)
		testkit.Check(t, err)
	}
	cut := len(network.held) - 1
	testkit.Check(t, client.CloseWrite())
	testkit.Check(t, far.SetWriteDeadline(time.Time{})) // which CloseWrite has set
	read := func(send []byte, want string) {
		t.Helper()
		_, err := far.Write(send)
		testkit.Check(t, err)
		testkit.Check(t, s.Wait())
		testkit.Equal(t, "HasInput before the read", s.HasInput(), true)
		b := make([]byte, 10)
		n, err := s.Read(b)
		testkit.Check(t, err)
		testkit.Equal(t, "the read", string(b[:n]), want)
		testkit.Equal(t, "HasInput after the read", s.HasInput(), false)
	}
	read(network.held[:cut], "abc")
	read(network.held[cut:], "d")
	_, err := s.Read(make([]byte, 1))
	testkit.Equal(t, "the end", err, io.EOF)
}

func TestTLSWriteSendsManyRecordsAtOnce(t *testing.T) {
	near, far := loopback(t)
	network := &heldConn{Conn: near}
	s, _ := secureBoth(t, network, far)
	network.hold, network.writes = true, 0
	w := newTestWriter(s.nc)
	send(w, string(make([]byte, 3*tlsBatchBytes)))
	w.running.Wait()
	testkit.Equal(t, "writes", network.writes, 3)
	testkit.Equal(t, "the idle buffer", cap(s.secure.unsent), 0)
}

// The last Flush has encrypted all its output when it finds the socket full.
func TestTLSFlushLeavesUnsentRecordsToTheWriter(t *testing.T) {
	near, far := loopback(t)
	s, client := secureBoth(t, near, far)
	w := newTestWriter(s.nc)
	defer w.Close()
	var want []byte
	for piece := make([]byte, 50_000); w.isDrained(0); want = append(want, piece...) {
		rand.Read(piece)
		appendString(w.Lock(), string(piece))
		w.UnlockBuffered()
		w.Flush()
	}
	got := make([]byte, len(want))
	_, err := io.ReadFull(client, got)
	testkit.Check(t, err)
	testkit.Equal(t, "the output is intact", bytes.Equal(got, want), true)
}

func TestTLSCloseWriteWaitsForAFullSocket(t *testing.T) {
	near, far := loopback(t)
	s, client := secureBoth(t, near, far)
	closed, _ := loopback(t)
	s.secure.writer = nonblock.NewWriter(closed) // accepts nothing, like a full socket
	closed.Close()
	c := &Conn{nc: s.nc, in: s}
	c.closeWrite(time.Minute)
	testkit.Equal(t, "close_notify is unsent", s.secure.hasUnsent(), false)
	testkit.Check(t, client.SetReadDeadline(time.Now().Add(10*time.Second)))
	_, err := client.Read(make([]byte, 1))
	testkit.Equal(t, "the end", err, io.EOF)
}
