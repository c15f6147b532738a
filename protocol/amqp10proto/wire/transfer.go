package wire

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// Flow is the performative that updates the windows of a session and, if it has a handle, the credit of a link.
type Flow struct {
	NextIncomingID                                 Optional
	IncomingWindow, NextOutgoingID, OutgoingWindow uint32
	Handle, DeliveryCount, LinkCredit, Available   Optional
	Drain, Echo                                    bool
	Properties                                     Raw
}

// Parse decodes a frame body.
func (p *Flow) Parse(body []byte) error {
	code, d := open(body)
	*p = Flow{d.uint(), d.required(d.uint()), d.required(d.uint()), d.required(d.uint()),
		d.uint(), d.uint(), d.uint(), d.uint(), d.bool(), d.bool(), d.rawMap()}
	return d.result(code)
}

// Append appends the frame.
func (p *Flow) Append(dst []byte, channel uint16) []byte {
	e := beginFrame(dst, channel, CodeFlow)
	e.optional(p.NextIncomingID)
	e.uint(p.IncomingWindow)
	e.uint(p.NextOutgoingID)
	e.uint(p.OutgoingWindow)
	e.optional(p.Handle)
	e.optional(p.DeliveryCount)
	e.optional(p.LinkCredit)
	e.optional(p.Available)
	e.flag(p.Drain)
	e.flag(p.Echo)
	e.raw(p.Properties)
	return e.endFrame(len(dst))
}

// Remaining returns how much is left of a window or of link credit. The receiver granted amount when its counter was
// at seen, and the sender's counter is now at sent. The counters wrap around.
func Remaining(seen, amount, sent uint32) uint32 {
	inFlight := uint32(max(int32(sent-seen), 0))
	return amount - min(amount, inFlight)
}

// Transfer is a received transfer, which carries a message or a part of one.
type Transfer struct {
	Handle             uint32
	DeliveryID         Optional
	DeliveryTag        []byte
	MessageFormat      uint32
	Settled            Optional // 0 or 1
	More               bool
	ReceiverSettleMode Optional
	State              Raw
	Resume, Aborted    bool
	Payload            []byte
}

// Parse decodes a frame body.
func (p *Transfer) Parse(body []byte) error {
	code, d := open(body)
	*p = Transfer{Handle: d.required(d.uint()), DeliveryID: d.uint(), DeliveryTag: d.binary(),
		MessageFormat: d.uint().N, Settled: d.flag(), More: d.bool(), Payload: d.rest}
	if d.left > 0 {
		p.ReceiverSettleMode, p.State, p.Resume, p.Aborted = d.ubyte(), d.raw(), d.bool(), d.bool()
	}
	return d.result(code)
}

// TransferHead is what precedes the payload in a transfer frame that this package encodes. It has a fixed size, so
// that a message can be encoded behind it before the size of the frame is known. The delivery tag is the delivery ID.
type TransferHead struct {
	Channel            uint16
	Handle, DeliveryID uint32
	Settled            bool
}

// TransferHeadSize is the size of an encoded TransferHead, including the frame header.
const TransferHeadSize = 33

// Append appends the start of a transfer frame. The caller then calls FinishTransfer.
func (h *TransferHead) Append(dst []byte) []byte {
	start := len(dst)
	dst = append(dst, "\x00\x00\x00\x00\x02\x00CC\x00\x53\x14\xc0\x14\x06\x70HHHH\x70IIII\xa0\x04TTTT\x43\x42\x42"...)
	b := dst[start : start+TransferHeadSize]
	binary.BigEndian.PutUint16(b[6:], h.Channel)
	binary.BigEndian.PutUint32(b[15:], h.Handle)
	binary.BigEndian.PutUint32(b[20:], h.DeliveryID)
	binary.BigEndian.PutUint32(b[26:], h.DeliveryID)
	if h.Settled {
		b[31] = 0x41
	}
	return dst
}

// FinishTransfer sets the size of the payload in the frame that starts at frame[0], and whether further frames of the
// message follow.
func FinishTransfer(frame []byte, payloadSize int, more bool) {
	binary.BigEndian.PutUint32(frame, uint32(TransferHeadSize+payloadSize))
	if more {
		frame[32] = 0x41
	}
}

// The delivery states. All but Received are outcomes.
const (
	Received = 0x23 + iota
	Accepted
	Rejected
	Released
	Modified
)

// State is the state of a delivery.
type State struct {
	Code  uint64 // Received, an outcome or an unknown descriptor; 0 if the state is null
	Error *Error // of Rejected
	// The fields of Modified.
	DeliveryFailed, UndeliverableHere bool
	Annotations                       Raw
}

// ParseState decodes Terminus.DefaultOutcome. A null or malformed state gives the zero State.
func ParseState(raw Raw) State {
	if raw == nil {
		return State{}
	}
	d := decoder{b: raw, left: 1}
	if s := d.state(); d.err == nil {
		return s
	}
	return State{}
}

// Raw encodes the state.
func (s State) Raw() Raw { return s.append(nil) }

func (s *State) append(dst []byte) []byte {
	e := beginList(dst, s.Code)
	switch s.Code {
	case Rejected:
		e.error(s.Error)
	case Modified:
		e.flag(s.DeliveryFailed)
		e.flag(s.UndeliverableHere)
		e.raw(s.Annotations)
	}
	return e.end()
}

func (d *decoder) state() (s State) {
	if !d.next() {
		return s
	}
	code, fields := open(d.b)
	switch s.Code, d.b = code, fields.rest; code {
	case Rejected:
		s.Error = fields.error()
	case Modified:
		s.DeliveryFailed, s.UndeliverableHere, s.Annotations = fields.bool(), fields.bool(), fields.rawMap()
	case 0:
		s.Code = unknownCode
	}
	d.adopt(&fields)
	return s
}

// Disposition is the performative that reports the state of the deliveries from First to Last.
type Disposition struct {
	Receiver    bool // the role of the peer that sends the frame
	First, Last uint32
	Settled     bool
	State       State
}

// Parse decodes a frame body.
func (p *Disposition) Parse(body []byte) error {
	code, d := open(body)
	p.Receiver, p.First = d.required(d.flag()) != 0, d.required(d.uint())
	p.Last, p.Settled, p.State = d.uint().Or(p.First), d.bool(), d.state()
	return d.result(code)
}

// Append appends the frame.
func (p *Disposition) Append(dst []byte, channel uint16) []byte {
	e := beginFrame(dst, channel, CodeDisposition)
	e.bool(p.Receiver)
	e.uint(p.First)
	e.fieldIf(p.Last != p.First, amqp10.AppendUint(e.b, p.Last))
	e.flag(p.Settled)
	if p.State.Code != 0 {
		e.field(p.State.append(e.b))
	}
	return e.endFrame(len(dst))
}
