package amqp

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// shortReadConn returns fewer bytes per read than an ack has, so that the read buffer never holds a
// complete ack or message.
type shortReadConn struct{ net.Conn }

func (d shortReadConn) Read(b []byte) (int, error) {
	return d.Conn.Read(b[:min(len(b), wire.AckSize-1)])
}

// fuzzFrameMax is small, so that little padding completes a corrupt frame.
const fuzzFrameMax = 8 << 10

// script turns arbitrary bytes into frames that a client could send: valid and invalid publishes,
// acks, heartbeats, and corrupted bytes.
type script struct {
	ops    []byte
	frames []byte
}

// next takes a number below n from ops.
func (s *script) next(n int) int {
	if len(s.ops) == 0 {
		return 0
	}
	v := int(s.ops[0]) % n
	s.ops = s.ops[1:]
	return v
}

func (s *script) write() []byte {
	for len(s.ops) > 0 {
		switch ch := uint16(1 + s.next(10)/9); s.next(8) {
		case 0, 1, 2:
			s.publish(ch)
		case 3, 4:
			tag := uint64(s.next(7))
			for range 1 + s.next(4) {
				s.frames = wire.AppendAck(s.frames, ch, tag, false)
				tag++
			}
		case 5:
			s.frames = wire.AppendAck(s.frames, ch, uint64(s.next(7)), true)
		case 6:
			s.frames = wire.AppendHeartbeat(s.frames)
		default:
			if len(s.frames) > 0 {
				s.frames[len(s.frames)-1-s.next(80)%len(s.frames)] = byte(s.next(256))
			}
		}
	}
	return s.frames
}

func (s *script) publish(ch uint16) {
	cc := message.Properties{Headers: message.Table{{Name: "CC", Value: []any{"q"}}}}
	props := [][]byte{{0, 0}, {0x10, 0, 2}, {0x10, 0, 3}, {0x18, 0, 1, 5}, cc.Append(nil), {0x10, 0},
		{0x01, 0, 1, 'x'}, {0x01, 0, 1, '9', '9'}}
	m := wire.BasicPublish{
		Exchange:   []string{"", "", "", "amq.fanout", "none", "amq.topic", "amq.topic"}[s.next(7)],
		RoutingKey: []string{"q", "q", "nowhere"}[s.next(3)],
	}
	m.Mandatory, m.Immediate = s.next(4) == 3, s.next(30) == 29
	body := make([]byte, []int{5, 1, 300, 0, 20 << 10}[s.next(5)])
	b := wire.AppendMethod(s.frames, ch, &m)
	b = wire.AppendHeader(b, ch, uint64(len(body)), props[s.next(len(props))])
	s.frames = wire.AppendBody(b, ch, body, uint32(fuzzFrameMax>>s.next(2)))
}

// outcome sends frames on a connection that has five unacked deliveries from q. It returns the
// methods with which the server closes the channels and the connection, and the messages that q
// then holds. If the server closes the socket after corrupt frames, its last reply may be lost, and
// ends is nil.
//
// With a backend, the user is external and may publish to amq.topic only with the key q.
func outcome(
	t *testing.T, backend *fakeBackend, change func(net.Conn) net.Conn, frames []byte,
) (ends, messages []string) {
	s := startServerWith(t, Options{CloseTimeout: 5 * time.Second, SilentClose: time.Millisecond,
		MaxMessageSize: 16 << 10}, backend.install)
	c := dialVia(t, s, change)
	c.login(allCapabilities())
	c.send(0, &wire.ConnectionTuneOk{ChannelMax: 10, FrameMax: fuzzFrameMax}, &wire.ConnectionOpen{VirtualHost: "/"})
	want[*wire.ConnectionOpenOk](c)
	c.channel(1).declare(1, "q")
	c.send(1, &wire.QueueBind{Queue: "q", Exchange: "amq.topic", RoutingKey: "#"})
	want[*wire.QueueBindOk](c)
	for i := range 5 {
		c.write(appendPublish(nil, 1, "q", []byte{'0' + byte(i)}))
		c.send(1, &wire.BasicGet{Queue: "q"})
		want[*wire.BasicGetOk](c)
		c.body()
	}
	// The zeros complete a frame that announces more bytes than were sent.
	c.write(append(wire.AppendMethod(frames, 0, &wire.ConnectionClose{}), make([]byte, fuzzFrameMax+100)...))
	for ended := false; !ended; {
		h, payload, err := c.next()
		if err != nil {
			ends = nil
			break
		}
		if h.Type != wire.FrameMethod {
			continue
		}
		m, _ := wire.ParseMethod(payload)
		switch m.(type) {
		case *wire.ChannelClose:
			ends = append(ends, fmt.Sprintf("%+v", m))
		case *wire.ConnectionClose, *wire.ConnectionCloseOk:
			ends, ended = append(ends, fmt.Sprintf("%+v", m)), true
		}
	}
	c.nc.Close()
	awaitAllClosed(s) // so that the deliveries are requeued
	return ends, drainQueue(t, s)
}

// drainQueue consumes and returns all messages of q.
func drainQueue(t *testing.T, s *Server) (messages []string) {
	c := dial(t, s).open(0).channel(1)
	for {
		c.send(1, &wire.BasicGet{Queue: "q", NoAck: true})
		_, m, err := c.receive()
		if err != nil {
			t.Fatal(err)
		}
		got, ok := m.(*wire.BasicGetOk)
		if !ok {
			return messages
		}
		messages = append(messages, fmt.Sprint(got.Redelivered, got.Exchange, got.RoutingKey, c.body()))
	}
}

// FuzzFastPath checks that the fast path and the frame-by-frame path have the same outcome, for an
// internal user and for external users with a blocking and a non-blocking backend.
func FuzzFastPath(f *testing.F) {
	for _, seed := range [][]byte{
		{0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0},
		{0, 3, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0},
		{0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0},
		{0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0},
		{0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 3, 6, 3},
		{0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0},
		{0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 9, 3, 0, 3, 1, 2},
		{9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0},
		{0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 5, 2, 0, 0, 0, 0, 0}, // a permitted routing key, then a forbidden one
	} {
		f.Add(seed, uint8(0))
		f.Add(seed, uint8(1))
		f.Add(seed, uint8(2))
	}
	f.Fuzz(func(t *testing.T, ops []byte, user uint8) {
		if len(ops) > 200 {
			return
		}
		frames := (&script{ops: ops}).write()
		backend := []*fakeBackend{nil, {t: t}, {t: t, nonBlocking: true}}[user%3]
		ends, messages := outcome(t, backend, func(nc net.Conn) net.Conn { return nc }, frames)
		wantEnds, wantMessages := outcome(t, backend, func(nc net.Conn) net.Conn { return shortReadConn{nc} }, frames)
		if ends != nil && wantEnds != nil && !slices.Equal(ends, wantEnds) {
			t.Errorf("fast path: %v\nframe by frame: %v", ends, wantEnds)
		}
		if !slices.Equal(messages, wantMessages) {
			t.Errorf("fast path %d messages: %.500s\nframe by frame %d: %.500s", len(messages), messages, len(wantMessages), wantMessages)
		}
	})
}
