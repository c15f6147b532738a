package bench

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	sp "github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// maxCommandBytes is the size of the largest stream protocol frame that is accepted. Brokers do not
// apply the negotiated frame size to deliveries.
const maxCommandBytes = 1 << 30

// correlationID is the ID of every request, because a connection has only one in flight.
const correlationID = 1

// A codeError is a response code other than OK.
type codeError sp.Code

func (e codeError) Error() string {
	reason := map[sp.Code]string{
		sp.StreamDoesNotExist:       "the stream does not exist",
		sp.StreamAlreadyExists:      "the stream already exists; delete it, or use it with --passive",
		sp.StreamNotAvailable:       "the stream has no leader, or no replica on this node",
		sp.AuthenticationFailure:    "wrong user name or password",
		sp.AuthenticationLoopback:   "the user may connect only from localhost",
		sp.VirtualHostAccessFailure: "no access to the virtual host",
		sp.AccessRefused:            "access refused",
		sp.PreconditionFailed:       "an argument is invalid, or differs from that of an existing queue",
	}[sp.Code(e)]
	if reason == "" {
		reason = "see the broker's log"
	}
	return fmt.Sprintf("the broker responded with code %v: %s", sp.Code(e), reason)
}

// nextCommand waits for the next stream protocol frame, and returns its key and fields. The fields
// are valid until the next call.
func (s *scanner) nextCommand() (sp.Key, []byte, error) {
	if s.w-s.r < sp.HeaderSize {
		if err := s.fill(sp.HeaderSize); err != nil {
			return 0, nil, err
		}
	}
	announced := binary.BigEndian.Uint32(s.buf[s.r:])
	if announced < sp.HeaderSize-4 || announced > maxCommandBytes {
		return 0, nil, fmt.Errorf("the broker sent a frame of %d bytes; check that this is its stream protocol port",
			announced)
	}
	size := 4 + int(announced)
	for s.w-s.r < size { // the buffer grows only with the data that arrives
		if err := s.fill(min(size, 2*(s.w-s.r))); err != nil {
			return 0, nil, err
		}
	}
	b := s.buf[s.r : s.r+size]
	s.r += size
	return sp.Key(binary.BigEndian.Uint16(b[4:])), b[sp.HeaderSize:], nil
}

// receiveCommand returns the next frame other than a heartbeat. It returns an error if the broker
// closes the connection or ends the use of a stream, and errClosed after startClose.
func (c *conn) receiveCommand() (sp.Key, *sp.Decoder, error) {
	for {
		key, fields, err := c.scan.nextCommand()
		if err == nil && key == sp.Heartbeat {
			if err = c.write(sp.AppendHeartbeat(nil)); err == nil {
				continue
			}
		}
		d := sp.NewDecoder(fields)
		switch {
		case key == sp.Close|sp.Response, err != nil && c.closing.Load():
			// Credit that crosses the broker's response can reset the connection.
			return key, d, errClosed
		case errors.Is(err, errDropped):
			err = errors.New("the broker dropped the connection")
		case key == sp.Close:
			d.Uint32() // the correlation ID
			err = fmt.Errorf("the broker closed the connection with code %v: %s", d.Code(), d.Text())
		case key == sp.MetadataUpdate:
			d.Code()
			err = fmt.Errorf("stream %q was deleted or has lost its leader", d.Text())
		}
		return key, d, err
	}
}

// expectCommand waits for a frame with the given key.
func (c *conn) expectCommand(want sp.Key) (*sp.Decoder, error) {
	key, d, err := c.receiveCommand()
	if err == nil && key != want {
		err = fmt.Errorf("the broker sent command %v, not %v", key, want)
	}
	return d, err
}

// beginRequest starts a frame with a correlation ID.
func beginRequest(key sp.Key) sp.Frame { return sp.Begin(nil, key, 1).Uint32(correlationID) }

// request sends a frame from beginRequest, and waits for a response with the code OK. It returns the
// fields after the code. No delivery or confirm may arrive in between.
func (c *conn) request(f sp.Frame) (*sp.Decoder, error) {
	frame := f.End()
	if err := c.write(frame); err != nil {
		return nil, err
	}
	d, err := c.expectCommand(sp.Key(binary.BigEndian.Uint16(frame[4:])) | sp.Response)
	if err != nil {
		return nil, err
	}
	d.Uint32() // the correlation ID
	if code := d.Code(); d.Err() == nil && code != sp.OK {
		return nil, codeError(code)
	}
	return d, d.Err()
}

// streamHandshake logs in and opens the virtual host.
func (c *conn) streamHandshake(t target, o brokerOptions) error {
	plain := []byte("\x00" + t.user + "\x00" + t.password)
	for _, f := range []sp.Frame{
		beginRequest(sp.PeerProperties).Properties(sp.Properties{{Key: "product", Value: "leveret bench"}}),
		beginRequest(sp.SASLHandshake),
		beginRequest(sp.SASLAuthenticate).Text("PLAIN").Count(len(plain)).Raw(plain),
	} {
		if _, err := c.request(f); err != nil {
			return err
		}
	}
	tune, err := c.expectCommand(sp.Tune)
	if err != nil {
		return err
	}
	c.frameMax = minLimit(tune.Uint32(), o.FrameMax)
	heartbeat := tune.Uint32()
	if o.Heartbeat >= 0 {
		heartbeat = uint32(o.Heartbeat)
	}
	if err := c.write(sp.Begin(nil, sp.Tune|sp.Response, 1).Uint32(c.frameMax).Uint32(heartbeat).End()); err != nil {
		return err
	}
	_, err = c.request(beginRequest(sp.Open).Text(t.vhost))
	return err
}

// startStreamClose implements startClose for the stream protocol.
func (c *conn) startStreamClose(grace time.Duration) error {
	c.closing.Store(true)
	_ = c.net.SetReadDeadline(time.Now().Add(grace)) // ends the reader if the broker does not respond
	return c.write(beginRequest(sp.Close).Code(sp.OK).Text("done").End())
}

// awaitStreamClose discards frames until the connection is closed.
func (c *conn) awaitStreamClose() error {
	for {
		if _, _, err := c.receiveCommand(); errors.Is(err, errClosed) {
			return nil
		} else if err != nil {
			return err
		}
	}
}
