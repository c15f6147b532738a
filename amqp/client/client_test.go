package client

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestParseURI(t *testing.T) {
	for uri, want := range map[string]string{
		"amqp://":                           "amqp://|guest|guest|:5672|default",
		"amqp:///v":                         "amqp:///v|guest|guest|:5672|v",
		"amqp://u:p@/%2f":                   "amqp:///%2f|u|p|:5672|/",
		"AMQPS://h/":                        "amqps://h/|guest|guest|h:5671|default",
		"amqp://:1":                         "amqp://:1|guest|guest|localhost:1|default",
		"amqp://u%40:p^ @#?%2F@[::1]:9?a=b": "amqp://[::1]:9|u@|p^ @#?/|[::1]:9|default",
	} {
		u, err := ParseURI(uri, "default")
		got := strings.Join([]string{u.String(), u.User, u.Password, u.Address(), u.VHost}, "|")
		if err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", uri, got, err, want)
		}
	}
	for _, uri := range []string{"", "s3cret", "http://u:s3cret@h", "amqp://u:s3cret", "amqp://u:1/s3cret@h", "amqp://u:s3cret%@h",
		"amqp://h:0", "amqp://h:65536", "amqp://h/a/b", "amqp://h?heartbeat=s3cret", "amqp://h?verify=s3cret",
		"amqp://h?auth_mechanism=s3cret", "amqp://h?connection_timeout=0", "amqp://h/" + strings.Repeat("v", 256)} {
		if _, err := ParseURI(uri, "/"); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got error %v", uri, err)
		}
	}
}

// recorder is a Handler that keeps the bodies, and passes on the connection's error.
type recorder struct {
	bodies [][]byte
	failed chan error
}

func (r *recorder) Deliver(d *Delivery)          { r.bodies = append(r.bodies, bytes.Clone(d.Body)) }
func (r *recorder) Failed(err error)             { r.failed <- err }
func (*recorder) WaitForSpace(int)               {}
func (*recorder) ConsumerEnded(bool)             {}
func (*recorder) Confirmed(uint64, bool, bool)   {}
func (*recorder) Returned(_, _ []byte, _ uint32) {}
func (*recorder) Blocked(string)                 {}

func handshake(heartbeat uint16) (frames []byte) {
	frames = wire.AppendMethod(frames, 0, &wire.ConnectionStart{Mechanisms: "PLAIN"})
	frames = wire.AppendMethod(frames, 0, &wire.ConnectionTune{FrameMax: 4096, Heartbeat: heartbeat})
	frames = wire.AppendMethod(frames, 0, &wire.ConnectionOpenOk{})
	return wire.AppendMethod(frames, 1, &wire.ChannelOpenOk{})
}

// replay connects to a server that sends frames, and that then closes its socket unless it hangs. It returns the
// bodies that were delivered, and the error that ended the connection.
func replay(t *testing.T, frames []byte, hang bool) ([][]byte, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() { // exits when the client closes its socket
		if c, err := l.Accept(); err == nil {
			defer c.Close()
			if _, _ = c.Write(frames); !hang {
				_ = c.(*net.TCPConn).CloseWrite()
			}
			_, _ = io.Copy(io.Discard, c)
		}
	}()
	u, _ := ParseURI("amqp://"+l.Addr().String(), "/")
	r := &recorder{failed: make(chan error, 1)}
	c, err := Dial(t.Context(), u, Options{Handler: r})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	select {
	case err = <-r.failed:
	case <-time.After(time.Minute):
		t.Fatal("the connection has not ended")
	}
	return r.bodies, err
}

func deliver(size uint64, parts ...[]byte) []byte {
	frames := wire.AppendDeliver(nil, 1, "c", 1, false, message.AppendRoute(nil, "", "\xff"))
	return bytes.Join(append([][]byte{wire.AppendHeader(frames, 1, size, []byte{0, 0})}, parts...), nil)
}

func body(text string) []byte { return wire.AppendBody(nil, 1, []byte(text), 0) }

func TestServerFrames(t *testing.T) {
	otherChannel := wire.AppendMethod(wire.AppendHeartbeat(nil), 2, &wire.QueueBindOk{})
	for _, c := range []struct {
		frames     []byte
		body, want string
	}{
		{deliver(4, body("ab"), otherChannel, body("cd")), "abcd", "closed the connection"},
		{deliver(4, body("ab")), "", "closed the connection"},
		{deliver(4, body("ab"), body("cde")), "", "malformed"},
		{deliver(MaxBodyBytes + 1), "", "exceeds the limit"},
		{body("ab"), "", "frame of type 3"},
		{[]byte{1, 0, 1, 0xff, 0xff, 0xff, 0xff}, "", "frame_too_large"},
		{wire.AppendMethod(nil, 1, &wire.ChannelClose{ReplyCode: 404, ReplyText: "NOT_FOUND - no x"}), "", "NOT_FOUND - no x"},
	} {
		bodies, err := replay(t, append(handshake(0), c.frames...), false)
		if got := string(bytes.Join(bodies, nil)); got != c.body || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %q and %v, want %q and %s", got, err, c.body, c.want)
		}
	}
}

func TestMissedHeartbeatsEndTheConnection(t *testing.T) {
	if _, err := replay(t, handshake(1), true); !strings.Contains(err.Error(), "missed heartbeats") {
		t.Errorf("got %v", err)
	}
}

func FuzzServerFrames(f *testing.F) {
	f.Add(deliver(4, body("ab"), body("cd")))
	f.Add(wire.AppendHeader(wire.AppendMethod(nil, 1, &wire.BasicReturn{}), 1, 0, []byte{0, 0}))
	f.Fuzz(func(t *testing.T, frames []byte) {
		bodies, _ := replay(t, append(handshake(0), frames...), false)
		if n := len(bytes.Join(bodies, nil)); n > len(frames) {
			t.Errorf("%d bytes of frames yielded %d bytes of bodies", len(frames), n)
		}
	})
}
