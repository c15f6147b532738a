package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

// rawConn is a client connection for MQTT or STOMP, over TCP or WebSocket. It sends its output before it waits for
// input.
type rawConn struct {
	nc     net.Conn
	in     *bufio.Reader // the protocol's bytes, without WebSocket's framing
	out    []byte
	opcode byte // of the WebSocket frames that it sends; 0 without WebSocket
}

const (
	// rawTimeout ends a run in which a broker has lost a message or stalls.
	rawTimeout = time.Minute

	opcodeText, opcodeBinary, opcodeClose = 1, 2, 8
)

// dialRaw connects over WebSocket if there is a subprotocol. The connection is closed when ctx ends.
func dialRaw(ctx context.Context, port int, subprotocol string, bufferBytes int) (*rawConn, error) {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", address(port))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = nc.Close() })
	c := &rawConn{nc: nc}
	c.in = bufio.NewReaderSize(c, bufferBytes)
	if subprotocol == "" {
		return c, nil
	}
	c.out = fmt.Appendf(nil, "GET /ws HTTP/1.1\r\nHost: %s\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"+
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: YmVuY2htYXJrIGNsaWVudA==\r\n"+
		"Sec-WebSocket-Protocol: %s\r\n\r\n", address(port), subprotocol)
	response, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		return nil, errors.Join(fmt.Errorf("WebSocket upgrade: %s", response.Status), response.Body.Close())
	}
	if c.opcode = opcodeText; subprotocol == "mqtt" {
		c.opcode = opcodeBinary
	}
	c.in = bufio.NewReaderSize(&frameReader{r: c.in}, bufferBytes)
	return c, nil
}

// Read sends the output, and then reads from the socket.
func (c *rawConn) Read(b []byte) (int, error) {
	if err := errors.Join(c.flush(), c.nc.SetReadDeadline(time.Now().Add(rawTimeout))); err != nil {
		return 0, err
	}
	return c.nc.Read(b)
}

func (c *rawConn) flush() (err error) {
	if len(c.out) > 0 {
		_, err = c.nc.Write(c.out)
		c.out = c.out[:0]
	}
	return err
}

// send adds a packet or frame of the protocol to the output.
func (c *rawConn) send(packet []byte) { c.out = c.appendPacket(c.out, packet) }

// appendPacket appends a packet of less than 64 KiB. Like a browser, it uses one masked WebSocket frame for it.
func (c *rawConn) appendPacket(dst, packet []byte) []byte {
	if c.opcode == 0 {
		return append(dst, packet...)
	}
	if dst = append(dst, 0x80|c.opcode); len(packet) < 126 {
		dst = append(dst, 0x80|byte(len(packet)))
	} else {
		dst = binary.BigEndian.AppendUint16(append(dst, 0x80|126), uint16(len(packet)))
	}
	const mask = "mask"
	dst = append(dst, mask...)
	for i, b := range packet {
		dst = append(dst, b^mask[i%len(mask)])
	}
	return dst
}

// awaitClose sends the output, and reads until the broker closes the connection.
func (c *rawConn) awaitClose() error {
	_, err := io.Copy(io.Discard, c.in)
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return err
	}
	return nil // a reset is a close too
}

// frameReader yields the payload of a server's WebSocket frames.
type frameReader struct {
	r         *bufio.Reader
	remaining int // of the current frame
}

// Read implements io.Reader.
func (f *frameReader) Read(b []byte) (int, error) {
	for f.remaining == 0 {
		if err := f.readHeader(); err != nil {
			return 0, err
		}
	}
	n, err := f.r.Read(b[:min(len(b), f.remaining)])
	f.remaining -= n
	return n, err
}

func (f *frameReader) readHeader() error {
	h, err := readBytes(f.r, 2)
	if err != nil {
		return err
	}
	opcode, size := h[0]&0x0f, int(h[1])
	if size >= 126 {
		if h, err = readBytes(f.r, 2+6*(size-126)); err != nil {
			return err
		}
		size = 0
		for _, b := range h {
			size = size<<8 | int(b)
		}
	}
	switch {
	case opcode == opcodeClose:
		return io.EOF
	case opcode > opcodeClose: // a ping, which no run is long enough to need an answer to
		_, err = f.r.Discard(size)
	default:
		f.remaining = size
	}
	return err
}
