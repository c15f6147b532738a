package frontend

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/gobwas/ws"

	"github.com/leveretmq/leveret/internal/locality"
)

// webSocket turns the frames that a client sends into a byte stream. It decodes them in place, in the buffer of the
// protocol, and consumes all that a read has returned. So it has no buffer of its own, and a read may end or be
// interrupted at any byte. The reader owns it.
type webSocket struct {
	conn       *Conn
	page       pageTrust
	from       locality.Place
	binaryOnly bool
	early      []byte // arrived with the HTTP request, and is not decoded yet

	header     [ws.MaxHeaderSize]byte // the first headerSize bytes of the next header
	headerSize int
	source     bytes.Reader               // for ws.ReadHeaderBuffer, which would make local variables escape
	scratch    [ws.MaxHeaderSize - 2]byte // likewise

	frame      ws.Header // the current frame; Length is what remains of its payload
	maskOffset int
	control    []byte // the start of a control frame's payload, if a read has ended inside it
	fragmented bool   // a continuation frame must follow
	text       bool   // the current message is text
	utf8       utf8Checker
	pongs      pongBacklog

	// end is why the stream ends after the payload that was decoded: io.EOF for a close frame, or a violation.
	end     error
	endCode ws.StatusCode // for the close frame in response; 0 for none
	ended   bool          // that frame has been sent
}

// ready reports whether a read would return without new data from the socket.
func (w *webSocket) ready() bool { return w.early != nil || w.end != nil }

// read implements Socket.Read.
func (w *webSocket) read(b []byte) (n int, err error) {
	s := w.conn.in
	for w.end == nil && len(b) > 0 {
		if w.early != nil {
			n = copy(b, w.early)
			if w.early = w.early[n:]; len(w.early) == 0 {
				w.early = nil
			}
		} else if n, err = s.readRaw(b); err != nil {
			return 0, err
		}
		if n = w.decode(b[:n]); n > 0 {
			return n, nil
		}
		// Only control frames have arrived. A cold socket must not wait for more with the protocol's buffer.
		if s.cold && s.betweenFrames && w.headerSize == 0 && w.frame.Length == 0 && w.end == nil {
			return 0, ErrIdle
		}
	}
	if w.end != nil && !w.ended { // only now, so that the responses to earlier messages precede the close frame
		w.ended = true
		w.finish()
	}
	return 0, w.end
}

// decode replaces the frames in b with their unmasked payload, whose size it returns.
func (w *webSocket) decode(b []byte) (n int) {
	for rest := b; len(rest) > 0 && w.end == nil; {
		if w.frame.Length == 0 {
			var complete bool
			if rest, complete = w.takeHeader(rest); !complete || w.end != nil {
				break
			}
		}
		piece := rest[:min(int64(len(rest)), w.frame.Length)]
		rest = rest[len(piece):]
		ws.Cipher(piece, w.frame.Mask, w.maskOffset)
		w.maskOffset = (w.maskOffset + len(piece)) % 4
		w.frame.Length -= int64(len(piece))
		switch {
		case w.frame.OpCode.IsControl():
			w.takeControl(piece)
		case w.text && !w.utf8.valid(piece, w.frame.Fin && w.frame.Length == 0):
			w.fail(ws.StatusInvalidFramePayloadData, errInvalidText)
		default:
			n += copy(b[n:], piece)
		}
	}
	return n
}

var (
	errInvalidText = errors.New("a text message is not valid UTF-8")
	errText        = errors.New("this protocol accepts only binary messages")
	errLongLength  = errors.New("the payload length is not in its shortest encoding")
	errShortClose  = errors.New("a close frame has an incomplete status code")
)

// takeHeader consumes the bytes of b that belong to the next header, and starts the frame if that is complete.
func (w *webSocket) takeHeader(b []byte) (rest []byte, complete bool) {
	had := w.headerSize
	w.headerSize += copy(w.header[had:], b)
	w.source.Reset(w.header[:w.headerSize])
	h, err := ws.ReadHeaderBuffer(&w.source, w.scratch[:])
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return nil, false
	}
	size := w.headerSize - w.source.Len()
	w.headerSize = 0
	state := ws.StateServerSide
	if w.fragmented {
		state |= ws.StateFragmented
	}
	if err == nil {
		err = ws.CheckHeader(h, state)
	}
	switch {
	case err != nil:
		w.fail(ws.StatusProtocolError, err)
	case size != ws.HeaderSize(h):
		w.fail(ws.StatusProtocolError, errLongLength)
	case h.OpCode == ws.OpText && w.binaryOnly:
		w.fail(ws.StatusUnsupportedData, errText)
	case !h.OpCode.IsControl():
		w.fragmented = !h.Fin
		w.text = h.OpCode == ws.OpText || h.OpCode == ws.OpContinuation && w.text
	}
	w.frame, w.maskOffset = h, 0
	return b[size-had:], true
}

// takeControl consumes a piece of a control frame's payload, which has at most 125 bytes.
func (w *webSocket) takeControl(payload []byte) {
	if w.frame.Length > 0 {
		w.control = append(w.control, payload...)
		return
	}
	if w.control != nil {
		payload, w.control = append(w.control, payload...), nil
	}
	switch w.frame.OpCode {
	case ws.OpPing:
		if !w.pongs.send(w.conn.out, payload) {
			w.fail(ws.StatusPolicyViolation, errUnreadPongs)
		}
	case ws.OpClose:
		w.takeClose(payload)
	}
}

func (w *webSocket) takeClose(payload []byte) {
	code, reason := ws.ParseCloseFrameData(payload)
	err := ws.CheckCloseFrameData(code, reason)
	switch {
	case len(payload) == 0:
		w.end = io.EOF
	case len(payload) == 1:
		w.fail(ws.StatusProtocolError, errShortClose)
	case code >= 1012 && code <= 1014 && utf8.ValidString(reason): // registered after RFC 6455
		w.end, w.endCode = io.EOF, code
	case err == ws.ErrProtocolInvalidUTF8:
		w.fail(ws.StatusInvalidFramePayloadData, err)
	case err != nil || code >= 5000:
		w.fail(ws.StatusProtocolError, fmt.Errorf("invalid close status %d", code))
	default:
		w.end, w.endCode = io.EOF, code
	}
}

func (w *webSocket) fail(code ws.StatusCode, err error) {
	w.end, w.endCode = fmt.Errorf("%w: %w", ErrWebSocket, err), code
}

// finish sends the close frame for w.end. It waits for the write, because a protocol closes the socket of a client
// that is gone without writing.
func (w *webSocket) finish() {
	c := w.conn
	if w.end != io.EOF {
		c.sendClose(w.endCode, w.end.Error())
		c.linger()
		return
	}
	c.sendClose(w.endCode, "")
	c.DisableReset()
	c.out.WaitDrained(0, farewellTimeout)
}

// utf8Checker validates text that arrives in pieces.
type utf8Checker struct {
	partial [utf8.UTFMax]byte // the first n bytes of a character that the last piece has begun
	n       uint8
}

// valid reports whether b is a valid continuation of the text. last is true if the text ends with b.
func (c *utf8Checker) valid(b []byte, last bool) bool {
	for ; c.n > 0 && len(b) > 0; b = b[1:] {
		c.partial[c.n] = b[0]
		if c.n++; utf8.FullRune(c.partial[:c.n]) {
			if !utf8.Valid(c.partial[:c.n]) {
				return false
			}
			c.n = 0
		}
	}
	for i := len(b) - 1; i >= 0 && i > len(b)-utf8.UTFMax; i-- {
		if utf8.RuneStart(b[i]) {
			if !utf8.FullRune(b[i:]) {
				c.n, b = uint8(copy(c.partial[:], b[i:])), b[:i]
			}
			break
		}
	}
	return utf8.Valid(b) && (!last || c.n == 0)
}
