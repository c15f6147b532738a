package wire

import (
	"bytes"
	"errors"
	"io"
	"math/rand"
	"reflect"
	"testing"
	"testing/iotest"

	"github.com/leveretmq/leveret/internal/message"
)

// FuzzParseMethod checks that parsing never panics, that a decoded method survives a round trip,
// and that every error is of a kind that package amqp handles.
func FuzzParseMethod(f *testing.F) {
	rnd := rand.New(rand.NewSource(4))
	for _, m := range allMethods() {
		f.Add(payload(m))
		fillRandom(rnd, m)
		f.Add(payload(m))
	}
	f.Add([]byte("\x00\x32\x00\x0a\x00\x00\x05aa"))
	f.Add([]byte("\x00\x63\x00\x01"))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := ParseMethod(b)
		if err != nil {
			var reply *message.Error
			if !errors.Is(err, ErrUnknownMethod) && !errors.Is(err, message.ErrBadTable) && !errors.As(err, &reply) {
				t.Fatalf("error %v", err)
			}
			return
		}
		class, method := m.ID()
		if c, n, ok := MethodID(b); !ok || c != class || n != method {
			t.Fatalf("%d,%d decoded as %s", c, n, m.Name())
		}
		encoded := payload(m)
		again, err := ParseMethod(encoded)
		if err != nil || reflect.TypeOf(again) != reflect.TypeOf(m) || !bytes.Equal(payload(again), encoded) {
			t.Fatalf("%+v\nbecame %+v, error %v", m, again, err)
		}
	})
}

// FuzzHotMethods checks that the hand-written parsers accept the same input as the generated ones,
// apart from UTF-8 validation, and return the same values.
func FuzzHotMethods(f *testing.F) {
	f.Add(payload(&BasicPublish{Exchange: "x", RoutingKey: "k", Mandatory: true}))
	f.Add(payload(&BasicAck{DeliveryTag: 1, Multiple: true}))
	f.Add([]byte("\x00\x3c\x00\x28\x00\x00\xff"))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, pubErr := ParsePublish(b)
		tag, multiple, ackErr := ParseAck(b)
		var d message.Decoder
		if len(b) >= 4 {
			d = message.NewDecoder(b[4:])
		}
		switch {
		case IsPublish(b):
			var m BasicPublish
			m.decode(&d)
			if ok := d.Complete(); ok != (pubErr == nil) {
				t.Fatalf("publish: error %v, generated %v", pubErr, ok)
			}
			if pubErr == nil && (string(p.Exchange) != m.Exchange || string(p.RoutingKey) != m.RoutingKey ||
				p.Mandatory != m.Mandatory || p.Immediate != m.Immediate) {
				t.Fatalf("%+v read as %+v", m, p)
			}
		case IsAck(b):
			var m BasicAck
			m.decode(&d)
			if ok := d.Complete(); ok != (ackErr == nil) || ok && m != (BasicAck{tag, multiple}) {
				t.Fatalf("ack: %d %t %v, generated %+v %v", tag, multiple, ackErr, m, ok)
			}
		}
	})
}

// FuzzReader checks that Reader returns the same frames as parseFrameOracle, however the stream is
// split into reads and whichever method reads the payload.
func FuzzReader(f *testing.F) {
	f.Add(frame(FrameMethod, 1, payload(&BasicPublish{})), uint8(0))
	f.Add(append(AppendHeartbeat(nil), AppendBody(nil, 1, pattern(100), 0)...), uint8(1))
	f.Add(frame(FrameHeader, 1, pattern(InitialFrameMax)), uint8(2))
	f.Add([]byte("\x03\x00\x01\xff\xff\xff\xff"), uint8(3))
	f.Add([]byte("\x01\x00\x01\x00\x00\x00\x01a\x00"), uint8(1))
	f.Add(frame(FrameMethod, 0, nil)[:7], uint8(2))
	f.Fuzz(func(t *testing.T, stream []byte, mode uint8) {
		var src io.Reader = bytes.NewReader(stream)
		switch mode & 3 {
		case 1:
			src = iotest.OneByteReader(src)
		case 2:
			src = &waitingReader{Reader: iotest.HalfReader(src)}
		case 3:
			src = iotest.DataErrReader(src)
		}
		r := NewReader(src)
		for rest := stream; ; {
			want, after, wantErr := parseFrameOracle(rest)
			_, got, err := readFrame(r, mode&4 != 0)
			if err == nil != (wantErr == nil) || err == nil && !bytes.Equal(got, want) {
				t.Fatalf("at %d: %q, error %v\nwant %q, error %v", len(stream)-len(rest), got, err, want, wantErr)
			}
			var a, b *message.Error
			if errors.As(err, &a) != errors.As(wantErr, &b) || a == nil && err != wantErr {
				t.Fatalf("at %d: error %v, want %v", len(stream)-len(rest), err, wantErr)
			}
			if err != nil {
				return
			}
			rest = after
		}
	})
}

// parseFrameOracle parses the first frame of a stream that is completely in memory.
func parseFrameOracle(b []byte) (payload, rest []byte, err error) {
	if len(b) == 0 {
		return nil, nil, io.EOF
	}
	if len(b) < 7 {
		return nil, nil, io.ErrUnexpectedEOF
	}
	d := message.NewDecoder(b[3:])
	size := d.Uint32()
	if size > InitialFrameMax {
		return nil, nil, message.Errorf(message.FrameError, "too large")
	}
	if len(d.Rest()) < int(size)+1 {
		return nil, nil, io.ErrUnexpectedEOF
	}
	if d.Rest()[size] != FrameEnd {
		return nil, nil, message.Errorf(message.FrameError, "end")
	}
	return d.Rest()[:size], d.Rest()[size+1:], nil
}
