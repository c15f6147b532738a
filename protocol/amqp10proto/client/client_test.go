package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// events is a Handler that describes each call.
type events chan string

func (e events) WaitForSpace(int) {}
func (e events) Credited()        {}
func (e events) Cancelled()       { e <- "cancelled" }
func (e events) Blocked(r string) { e <- "blocked: " + r }
func (e events) Failed(err error) { e <- "failed: " + err.Error() }

func (e events) Deliver(tag uint64, encoded []byte, _ bool) { e <- fmt.Sprintf("%d=%s", tag, encoded) }

func (e events) Settled(first, last uint64, s wire.State) {
	e <- fmt.Sprintf("%d-%d %s", first, last, wire.Name(s.Code))
}

func (e events) expect(t *testing.T, want ...string) {
	t.Helper()
	for _, w := range want {
		if got := <-e; !strings.Contains(got, w) || len(got) > 500 {
			t.Fatalf("got %q, want %q", got, w)
		}
	}
}

// greeting returns what a server sends before its attach. Its session window holds two frames of the minimum size.
func greeting() []byte {
	b := wire.AppendSASLMechanisms([]byte(wire.SASLHeader), []string{"PLAIN"})
	b = append(wire.AppendSASLOutcome(b, wire.SASLOK), wire.AMQPHeader...)
	b = (&wire.Open{MaxFrameSize: wire.Some(wire.MinFrameSize)}).Append(b)
	return (&wire.Begin{IncomingWindow: 2}).Append(b, 0)
}

func attached(l Link) []byte {
	a := wire.Attach{Receiver: !l.Receiver, Source: new(wire.Terminus).Source(), Target: new(wire.Terminus).Target(),
		MaxMessageSize: 2000}
	return a.Append(greeting(), 0)
}

func flow(seen, window, credit uint32) []byte {
	return (&wire.Flow{NextIncomingID: wire.Some(seen), IncomingWindow: window, Handle: wire.Some(0),
		LinkCredit: wire.Some(credit)}).Append(nil, 0)
}

func transfer(id uint32, payload string, more bool) []byte {
	b := append((&wire.TransferHead{DeliveryID: id}).Append(nil), payload...)
	wire.FinishTransfer(b, len(payload), more)
	return b
}

func disposition(first, last uint32, state uint64) []byte {
	d := wire.Disposition{Receiver: true, First: first, Last: last, Settled: true, State: wire.State{Code: state}}
	return d.Append(nil, 0)
}

// peer is a client with the server's end of its connection.
type peer struct {
	*Conn
	events
	server net.Conn
}

// dial connects to a server that sends script, and then only what the test writes.
func dial(t *testing.T, l Link, query string, script []byte) (p peer, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	accepted := make(chan net.Conn)
	go func() {
		c, _ := listener.Accept()
		_, _ = c.Write(script) // the client may hang up first
		accepted <- c
	}()
	u, _ := amqp091.ParseURI("amqp://u:p@"+listener.Addr().String()+query, "/")
	p.events = make(events, 16)
	p.Conn, err = Dial(context.Background(), u, Options{Link: l, Handler: p.events})
	p.server = <-accepted
	t.Cleanup(func() {
		if _ = p.server.Close(); p.Conn != nil {
			_ = p.Close()
		}
	})
	return p, err
}

func mustDial(t *testing.T, l Link, frames ...[]byte) peer {
	t.Helper()
	p, err := dial(t, l, "", slices.Concat(attached(l), slices.Concat(frames...)))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (p peer) send(frames ...[]byte) { _, _ = p.server.Write(slices.Concat(frames...)) }

// received aborts the connection, and returns all that the client has sent.
func (p peer) received() []byte {
	p.Abort(ErrClosed)
	all, _ := io.ReadAll(p.server)
	return all
}

var (
	receiver = Link{Address: "a", Receiver: true}
	sender   = Link{Address: "a"}
)

func TestHandshakeErrors(t *testing.T) {
	mechanisms := func(m string) []byte { return wire.AppendSASLMechanisms([]byte(wire.SASLHeader), []string{m}) }
	reason := &wire.Error{Condition: wire.NotFound, Description: strings.Repeat("x", 10_000)}
	start := greeting()[:bytes.Index(greeting(), []byte(wire.AMQPHeader))+wire.HeaderSize]
	for want, script := range map[string][]byte{
		"no AMQP 1.0 handshake":                   []byte("AMQP\x00\x00\x09\x01"),
		"does not offer the SASL mechanism PLAIN": mechanisms("EXTERNAL"),
		"login refused":                           wire.AppendSASLOutcome(mechanisms("PLAIN"), wire.SASLAuthFailed),
		"maximum frame size":                      []byte(wire.SASLHeader + "\xff\xff\xff\xff\x02\x01\x00\x00"),
		"max-frame-size of 33":                    (&wire.Open{MaxFrameSize: wire.Some(33)}).Append(slices.Clone(start)),
		"sent transfer instead of attach":         append(greeting(), transfer(0, "m", false)...),
		"in the client's role":                    attached(receiver),
		"ended the session: amqp:not-found: xxx":  wire.AppendEnd(greeting(), 0, reason),
		"detached the link: amqp:not-found: xxx": (&wire.Detach{Error: reason}).Append(
			(&wire.Attach{Receiver: true}).Append(greeting(), 0), 0),
	} {
		if _, err := dial(t, sender, "", script); err == nil || !strings.Contains(err.Error(), want) ||
			len(err.Error()) > 500 {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestInvalidFramesEndTheConnection(t *testing.T) {
	for _, c := range []struct {
		link   Link
		frames []byte
		want   string
	}{
		{sender, disposition(0, 0, wire.Accepted), "not sent"},
		{sender, disposition(0, math.MaxUint32, wire.Accepted), "not sent"},
		{sender, transfer(0, "m", false), "unexpected frame: transfer"},
		{receiver, append(transfer(0, "m", true), transfer(1, "m", false)...), "wrong delivery-id"},
		{receiver, []byte("\x7f\xff\xff\xff\x02\x00\x00\x00"), "maximum frame size"},
		{receiver, []byte("\x00\x00\x00\x0c\x02\x00\x00\x00\x00\x53\x14\x45"), "malformed transfer"},
		{receiver, (&wire.Detach{}).Append(nil, 0), "the server detached the link"},
	} {
		mustDial(t, c.link, c.frames).expect(t, c.want)
	}
}

func TestUnsettledDeliveriesAreLimited(t *testing.T) {
	p := mustDial(t, receiver)
	go p.send(bytes.Repeat(transfer(0, "", false), maxPrefetch+1))
	for range maxPrefetch {
		<-p.events
	}
	p.expect(t, "more messages than its link credit allows")
}

func TestSilentServerIsDetected(t *testing.T) {
	p, err := dial(t, receiver, "?idle_time_out=10", attached(receiver))
	if err != nil {
		t.Fatal(err)
	}
	p.expect(t, "missed heartbeats")
}

func TestAcceptSettlesOnlyTheDeliveredIDs(t *testing.T) {
	p := mustDial(t, receiver)
	p.Consume(4)
	aborted := "\x00\x00\x00\x18\x02\x00\x00\x00\x00\x53\x14\xc0\x0b\x0a\x43\x40\x40\x40\x40\x40\x40\x40\x40\x41"
	p.send(transfer(math.MaxUint32, "a", true), transfer(math.MaxUint32, "b", false), transfer(0, "c", false),
		transfer(1, "lost", true), []byte(aborted), transfer(2, "d", false), transfer(3, "e", false))
	p.expect(t, "1=ab", "2=c", "3=d", "4=e")
	// Wait for the flows of Consume and of the aborted delivery. Another goroutine sends the second.
	p.server.SetReadDeadline(time.Now().Add(testkit.WaitLimit))
	descriptor, buf := flow(0, 0, 0)[8:11], make([]byte, 1024)
	for seen := []byte(nil); bytes.Count(seen, descriptor) < 2; {
		n, err := p.server.Read(buf)
		if err != nil {
			t.Fatalf("the client sent only %q: %v", seen, err)
		}
		seen = append(seen, buf[:n]...)
	}
	p.Cancel()
	p.send(flow(0, 1, 0))
	p.expect(t, "cancelled")
	p.Accept(3)
	want := append(disposition(math.MaxUint32, 0, wire.Accepted), disposition(2, 2, wire.Accepted)...)
	if got := p.received(); !bytes.HasSuffix(got, want) {
		t.Errorf("the client sent %q", got)
	}
}

func TestSendFollowsCreditAndWindow(t *testing.T) {
	p := mustDial(t, sender)
	if blocked, _ := p.Send([]byte("m")); blocked != noCredit {
		t.Errorf("without credit: got %q", blocked)
	}
	if _, err := p.Send(make([]byte, 2001)); err == nil {
		t.Error("a message above max-message-size was sent")
	}
	p.send(flow(0, 2, 5))
	<-p.opened
	const payload = wire.MinFrameSize - wire.TransferHeadSize
	part, sent := strings.Repeat("m", payload), make(chan string)
	go func() {
		blocked, _ := p.Send([]byte(part+"m"), nil, []byte(part))
		p.Flush()
		sent <- blocked
	}()
	p.expect(t, windowClosed)
	p.send(flow(2, 1, 5))
	if blocked := <-sent; blocked != "" || <-p.events != "blocked: " {
		t.Errorf("after the window has opened: got %q", blocked)
	}
	if blocked, _ := p.Send([]byte("m")); blocked != windowClosed {
		t.Errorf("without a window: got %q", blocked)
	}
	p.send(disposition(0, 0, wire.Released), disposition(0, 1, wire.Accepted))
	p.expect(t, "1-1 released", "not sent")
	want := slices.Concat(transfer(0, part, true), transfer(0, part, true), transfer(0, "m", false))
	if got := p.received(); !bytes.HasSuffix(got, want) {
		t.Errorf("the client sent %q", got)
	}
}

// scriptedSocket is a server that sends fixed bytes and discards what it gets.
type scriptedSocket struct {
	net.Conn
	script io.Reader
}

func (s scriptedSocket) Read(b []byte) (int, error)       { return s.script.Read(b) }
func (s scriptedSocket) Write(b []byte) (int, error)      { return len(b), nil }
func (s scriptedSocket) SetWriteDeadline(time.Time) error { return nil }
func (s scriptedSocket) Close() error                     { return nil }

// Whatever a server sends, the connection must end with an error.
func FuzzServer(f *testing.F) {
	f.Add(slices.Concat(attached(receiver), transfer(0, "a", true), transfer(0, "b", false), flow(0, 1, 0)), true)
	f.Add(slices.Concat(attached(sender), flow(0, 1, 1), disposition(0, 0, wire.Rejected), wire.AppendClose(nil, nil)),
		false)
	f.Fuzz(func(t *testing.T, script []byte, receives bool) {
		c := newConn(Options{Link: Link{Receiver: receives}, Handler: make(events, len(script)+1)})
		c.tcp, c.sent = scriptedSocket{script: bytes.NewReader(script)}, 3
		c.socket = c.tcp
		r := newReader(c)
		if r.login("PLAIN", "u", "p") != nil {
			return
		}
		if _, err := r.open(Settings{}, Options{}); err != nil || r.attach() != nil {
			return
		}
		if r.run(); c.Close() == nil {
			t.Error("Close reports no error")
		}
	})
}
