package contract_test

import (
	"cmp"
	"encoding/binary"
	"io"
	"log/slog"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

func streamProtocol(logger *slog.Logger) protocol {
	start := func(_ *testing.T, b *broker.Broker) *frontend.Acceptor {
		return streamproto.New(streamproto.Options{Broker: b, Logger: logger,
			Timeouts: frontend.Timeouts{RefusedLogin: silentClose(logger)}}).Acceptor
	}
	return protocol{name: frontend.StreamProtocol, label: "stream", dial: dialStream, start: start, pulls: true,
		refusesImmediately: true, heartbeats: true, overhead: len(dataSection) + 5}
}

// dataSection starts the AMQP 1.0 section that holds a body. A type and a size of one or four bytes follow.
const dataSection = "\x00\x53\x75"

// streamReplyCodes maps response codes to the reply codes that the contract expects.
var streamReplyCodes = map[wire.Code]int{wire.AuthenticationFailure: 403, wire.VirtualHostAccessFailure: 403,
	wire.AccessRefused: 403, wire.PreconditionFailed: 406, wire.FrameTooLarge: 406}

// streamClient has one publisher, which it declares with its first message.
type streamClient struct{ *client }

func streamRequest(key wire.Key) wire.Frame { return wire.Begin(nil, key, 1).Uint32(0) }

func (s streamClient) send(f wire.Frame) { _, _ = s.nc.Write(f.End()) } // read reports a failed socket

func dialStream(c *client, user, password string) {
	s, published, subscriptions := streamClient{c}, uint64(0), uint8(0)
	c.publish = func(queue, body string) {
		if published++; published == 1 {
			s.send(streamRequest(wire.DeclarePublisher).Uint8(0).Text("").Text(queue))
		}
		m := append(binary.BigEndian.AppendUint32([]byte(dataSection+"\xb0"), uint32(len(body))), body...)
		s.send(wire.Begin(nil, wire.Publish, 1).Uint8(0).Count(1).Uint64(published).Count(len(m)).Raw(m))
	}
	c.consume = func(queue string) {
		subscriptions++
		s.send(streamRequest(wire.Subscribe).Uint8(subscriptions).Text(queue).
			OffsetSpec(wire.OffsetSpec{Type: wire.OffsetFirst}).Uint16(1000))
	}
	c.ack = func(uint64) {} // the subscription has credit for all messages
	plain := []byte("\x00" + user + "\x00" + password)
	s.send(streamRequest(wire.SASLAuthenticate).Text("PLAIN").Count(len(plain)).Raw(plain))
	go s.read() // ends when the server or the test closes the socket
}

// read reports the frames as events. A closed socket is the protocol's only form of 320 CONNECTION_FORCED.
func (s streamClient) read() {
	defer s.nc.Close()
	defer s.report("error 320")
	for {
		var head [wire.HeaderSize]byte
		if _, err := io.ReadFull(s.nc, head[:]); err != nil {
			return
		}
		d := wire.NewDecoder(head[:])
		fields := make([]byte, d.Uint32()-4)
		if _, err := io.ReadFull(s.nc, fields); err != nil {
			return
		}
		if code := s.handle(wire.Key(d.Uint16()), wire.NewDecoder(fields)); code != wire.OK {
			s.report("error %d", cmp.Or(streamReplyCodes[code], int(code)))
		}
	}
}

// handle acts on a frame, and returns its response code.
func (s streamClient) handle(key wire.Key, d *wire.Decoder) wire.Code {
	switch key {
	case wire.Heartbeat:
	case wire.Tune:
		s.send(wire.Begin(nil, wire.Tune, 1).Uint32(d.Uint32()).Uint32(uint32(s.keepAlive)))
		s.send(streamRequest(wire.Open).Text("/"))
	case wire.PublishConfirm:
		d.Uint8()
		for range d.Count(8) {
			s.report("confirm %d", d.Uint64())
		}
	case wire.PublishError:
		d.Raw(1 + 4 + 8) // the publisher, the count and the first ID
		return d.Code()
	case wire.Deliver:
		d.Uint8()
		s.deliver(d.Chunk())
	case wire.MetadataUpdate:
		return d.Code()
	default:
		d.Uint32()
		code := d.Code()
		if code == wire.OK && key == wire.Open|wire.Response {
			s.report("open")
		}
		return code
	}
	return wire.OK
}

// deliver reports the messages of a chunk, with tags that count from 1.
func (s streamClient) deliver(chunk wire.Chunk) {
	data, tag := chunk.Data[0], chunk.Offset
	for range chunk.Entries {
		e, size, _ := entries.Cut(data)
		data = data[size:]
		if err := e.Messages(func(m []byte) {
			tag++
			s.report("message %d %s", tag, bodyOf(m))
		}); err != nil {
			s.report("malformed entry: %v", err)
		}
	}
}

// bodyOf joins the data sections of a message. It finds them by the end of their short or long descriptor.
func bodyOf(m []byte) (body []byte) {
	for d, last := wire.NewDecoder(m), byte(0); d.Len() > 0; {
		before := last
		if last = d.Uint8(); last != 0x75 || before != 0x53 && before != 0 {
			continue
		}
		switch d.Uint8() {
		case 0xa0:
			body = append(body, d.Raw(int(d.Uint8()))...)
		case 0xb0:
			body = append(body, d.Bytes()...)
		}
	}
	return body
}
