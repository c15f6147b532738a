package stomp

import (
	"slices"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// supportedVersions is the version header of an ERROR frame.
const supportedVersions = "1.0,1.1,1.2"

// endFrameLocked completes the frame whose command and headers have been appended to s.Bytes, which gave b. If shared
// is not nil, it contains body. Over WebSocket, each frame is one message.
func (c *conn) endFrameLocked(s *frontend.Segment, b, body []byte, shared *message.Body) {
	b = wire.AppendBodyStart(b, len(body))
	if c.web {
		start := len(s.Bytes())
		text := !c.srv.opt.WebBinaryFrames && utf8.Valid(b[start:]) && utf8.Valid(body) // or browsers would disconnect
		var space [10]byte
		header := frontend.AppendWebSocketHeader(space[:0], text, len(b)-start+len(body)+len(wire.End))
		b = slices.Insert(b, start, header...)
	}
	if shared != nil && len(body) >= frontend.MinRefBytes {
		s.Extend(b)
		s.AppendRef(body, shared)
	} else {
		b = append(b, body...)
	}
	s.Extend(append(b, wire.End...))
}

// sendFrame appends a frame, which the reader's next flush writes. It leaves out headers without a name.
func (c *conn) sendFrame(command, body string, headers ...[2]string) {
	s := c.out.Lock()
	defer c.out.UnlockBuffered()
	b := append(append(s.Bytes(), command...), '\n')
	for _, h := range headers {
		if h[0] != "" {
			b = wire.AppendHeader(b, h[0], h[1])
		}
	}
	c.endFrameLocked(s, b, []byte(body), nil)
}

func (c *conn) sendError(e *errorFrame) {
	c.sendFrame("ERROR", e.detail, [2]string{"message", e.message}, [2]string{"content-type", "text/plain"},
		[2]string{"version", supportedVersions}, e.header)
}

func (c *conn) appendReceiptLocked(s *frontend.Segment, id []byte) {
	c.endFrameLocked(s, wire.AppendHeader(append(s.Bytes(), "RECEIPT\n"...), "receipt-id", id), nil, nil)
}

func (c *conn) appendHeartbeat(b []byte) []byte {
	if c.web {
		b = frontend.AppendWebSocketHeader(b, !c.srv.opt.WebBinaryFrames, len(wire.Heartbeat))
	}
	return append(b, wire.Heartbeat...)
}
