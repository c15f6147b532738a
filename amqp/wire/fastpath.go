package wire

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message"
)

// Message is a basic.publish with its content. The slices point into the read buffer.
type Message struct {
	message.Publish
	Channel     uint16
	Props, Body []byte
	Size        int // of its three frames, in bytes
}

// PeekMessage parses the next message into m if all its frames are in the buffer and its body is a
// single frame. Skip(m.Size) consumes it. PeekMessage returns false for anything unusual or
// invalid, and the caller then reads the frames one by one with Head and Payload.
func (r *Reader) PeekMessage(m *Message) bool {
	if r.w-r.r < 3*FrameOverhead {
		return false
	}
	all := r.buf[r.r:r.w]
	m.Channel = binary.BigEndian.Uint16(all[1:])
	method, b := cutFrame(all, FrameMethod, m.Channel)
	if !IsPublish(method) {
		return false
	}
	header, b := cutFrame(b, FrameHeader, m.Channel)
	if len(header) < 14 || binary.BigEndian.Uint32(header) != classBasic<<16 {
		return false
	}
	body, b := cutFrame(b, FrameBody, m.Channel)
	if body == nil || uint64(len(body)) != binary.BigEndian.Uint64(header[4:]) {
		return false
	}
	m.Size = len(all) - len(b)
	if r.frameMax > 0 && uint32(m.Size) > r.frameMax { // stricter than needed: the limit is per frame
		return false
	}
	var err error
	m.Publish, err = ParsePublish(method)
	m.Props, m.Body = header[12:], body
	return err == nil
}

// cutFrame splits b after its first frame. payload is nil unless that frame is complete, valid and
// non-empty, and has the given type and channel.
func cutFrame(b []byte, kind uint8, channel uint16) (payload, rest []byte) {
	if len(b) <= FrameOverhead || b[0] != kind || binary.BigEndian.Uint16(b[1:]) != channel {
		return nil, nil
	}
	end := uint64(binary.BigEndian.Uint32(b[3:])) + FrameOverhead
	if end > uint64(len(b)) || b[end-1] != FrameEnd || end == FrameOverhead {
		return nil, nil
	}
	return b[7 : end-1], b[end:]
}

// AckSize is the size of a basic.ack frame, in bytes.
const AckSize = FrameOverhead + 13

// PeekAcks counts the basic.ack frames at the start of the buffer that are for one channel, do not
// have the multiple flag, and have consecutive delivery tags starting at tag. Skip(n*AckSize)
// consumes them.
func (r *Reader) PeekAcks() (ch uint16, tag uint64, n int) {
	const prefix = FrameMethod<<56 | 13<<8 // an ack frame's first eight bytes, with channel 0
	if r.w-r.r < AckSize {
		return 0, 0, 0
	}
	b := r.buf[r.r:r.w]
	head := binary.BigEndian.Uint64(b)
	if head&^(0xffff<<40) != prefix {
		return 0, 0, 0
	}
	tag = binary.BigEndian.Uint64(b[11:])
	for ; len(b) >= AckSize; b = b[AckSize:] {
		if binary.BigEndian.Uint64(b) != head || binary.BigEndian.Uint32(b[7:]) != classBasic<<16|methodAck ||
			binary.BigEndian.Uint64(b[11:]) != tag+uint64(n) || b[19] != 0 || b[20] != FrameEnd {
			break
		}
		n++
	}
	return uint16(head >> 40), tag, n
}
