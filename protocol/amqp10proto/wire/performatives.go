package wire

import (
	"fmt"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// The descriptors of the performatives.
const (
	CodeOpen = 0x10 + iota
	CodeBegin
	CodeAttach
	CodeFlow
	CodeTransfer
	CodeDisposition
	CodeDetach
	CodeEnd
	CodeClose
)

// The descriptors of the SASL frames.
const (
	CodeSASLMechanisms = 0x40 + iota
	CodeSASLInit
	CodeSASLChallenge
	CodeSASLResponse
	CodeSASLOutcome
)

const (
	codeError       = 0x1d
	codeSource      = 0x28
	codeTarget      = 0x29
	codeCoordinator = 0x30
)

// descriptorNames holds NAME for each symbolic descriptor amqp:NAME:list.
var descriptorNames = map[uint64]string{
	CodeOpen: "open", CodeBegin: "begin", CodeAttach: "attach", CodeFlow: "flow", CodeTransfer: "transfer",
	CodeDisposition: "disposition", CodeDetach: "detach", CodeEnd: "end", CodeClose: "close", codeError: "error",
	Received: "received", Accepted: "accepted", Rejected: "rejected", Released: "released", Modified: "modified",
	codeSource: "source", codeTarget: "target", codeCoordinator: "coordinator",
	CodeSASLMechanisms: "sasl-mechanisms", CodeSASLInit: "sasl-init", CodeSASLChallenge: "sasl-challenge",
	CodeSASLResponse: "sasl-response", CodeSASLOutcome: "sasl-outcome",
}

// Name returns the name of a performative or an outcome, for error messages.
func Name(code uint64) string {
	if name, ok := descriptorNames[code]; ok {
		return name
	}
	if code == unknownCode {
		return "an unknown descriptor"
	}
	return fmt.Sprintf("descriptor %#x", code)
}

// Code returns the descriptor of the performative in a frame body. The caller then passes the body to the Parse method
// of that performative, whose errors are of type *Error.
func Code(body []byte) uint64 {
	if len(body) > 3 && body[0] == 0 && body[1] == 0x53 {
		return uint64(body[2])
	}
	code, _ := open(body)
	return code
}

// result returns the error of a performative that has been read.
func (d *decoder) result(code uint64) error {
	if d.err == nil {
		return nil
	}
	return Errorf(DecodeError, "malformed %s frame: %s", Name(code), d.err.Description)
}

// Open is the performative that opens a connection.
type Open struct {
	ContainerID, Hostname string
	MaxFrameSize          Optional
	ChannelMax            Optional
	IdleTimeout           Optional // in milliseconds
	OfferedCapabilities   []string
	DesiredCapabilities   []string
	Properties            Raw
}

// Parse decodes a frame body.
func (p *Open) Parse(body []byte) error {
	code, d := open(body)
	*p = Open{ContainerID: d.requiredString(), Hostname: d.string(), MaxFrameSize: d.uint(), ChannelMax: d.ushort(),
		IdleTimeout: d.uint()}
	d.raw() // outgoing-locales
	d.raw() // incoming-locales
	p.OfferedCapabilities, p.DesiredCapabilities, p.Properties = d.symbols(), d.symbols(), d.rawMap()
	return d.result(code)
}

// Append appends the frame.
func (p *Open) Append(dst []byte) []byte {
	e := beginFrame(dst, 0, CodeOpen)
	e.field(amqp10.AppendString(e.b, p.ContainerID))
	e.string(p.Hostname)
	e.optional(p.MaxFrameSize)
	e.ushort(p.ChannelMax)
	e.optional(p.IdleTimeout)
	e.null()
	e.null()
	e.symbols(p.OfferedCapabilities)
	e.symbols(p.DesiredCapabilities)
	e.raw(p.Properties)
	return e.endFrame(len(dst))
}

// Begin is the performative that begins a session.
type Begin struct {
	RemoteChannel                                  Optional
	NextOutgoingID, IncomingWindow, OutgoingWindow uint32
	HandleMax                                      Optional
}

// Parse decodes a frame body.
func (p *Begin) Parse(body []byte) error {
	code, d := open(body)
	*p = Begin{d.ushort(), d.required(d.uint()), d.required(d.uint()), d.required(d.uint()), d.uint()}
	return d.result(code)
}

// Append appends the frame.
func (p *Begin) Append(dst []byte, channel uint16) []byte {
	e := beginFrame(dst, channel, CodeBegin)
	e.ushort(p.RemoteChannel)
	e.uint(p.NextOutgoingID)
	e.uint(p.IncomingWindow)
	e.uint(p.OutgoingWindow)
	e.optional(p.HandleMax)
	return e.endFrame(len(dst))
}

// The values of Attach.SenderSettleMode. The default is SettleMixed.
const (
	SettleUnsettled = iota
	SettleSettled
	SettleMixed
)

// The values of Attach.ReceiverSettleMode. The default is SettleFirst.
const (
	SettleFirst = iota
	SettleSecond
)

// Attach is the performative that attaches a link.
type Attach struct {
	Name                                 string
	Handle                               uint32
	Receiver                             bool // the role of the peer that sends the frame
	SenderSettleMode, ReceiverSettleMode Optional
	Source, Target                       Raw // see Terminus
	Unsettled                            Raw
	IncompleteUnsettled                  bool
	InitialDeliveryCount                 Optional
	MaxMessageSize                       uint64 // 0 means no limit
	OfferedCapabilities                  []string
	DesiredCapabilities                  []string
	Properties                           Raw
}

// Parse decodes a frame body.
func (p *Attach) Parse(body []byte) error {
	code, d := open(body)
	*p = Attach{d.requiredString(), d.required(d.uint()), d.required(d.flag()) != 0, d.ubyte(), d.ubyte(),
		d.raw(), d.raw(), d.rawMap(), d.bool(), d.uint(), d.ulong(), d.symbols(), d.symbols(), d.rawMap()}
	return d.result(code)
}

// Append appends the frame.
func (p *Attach) Append(dst []byte, channel uint16) []byte {
	e := beginFrame(dst, channel, CodeAttach)
	e.field(amqp10.AppendString(e.b, p.Name))
	e.uint(p.Handle)
	e.bool(p.Receiver)
	e.ubyte(p.SenderSettleMode)
	e.ubyte(p.ReceiverSettleMode)
	e.raw(p.Source)
	e.raw(p.Target)
	e.raw(p.Unsettled)
	e.flag(p.IncompleteUnsettled)
	e.optional(p.InitialDeliveryCount)
	e.ulong(p.MaxMessageSize)
	e.symbols(p.OfferedCapabilities)
	e.symbols(p.DesiredCapabilities)
	e.raw(p.Properties)
	return e.endFrame(len(dst))
}

// Detach is the performative that detaches a link.
type Detach struct {
	Handle uint32
	Closed bool
	Error  *Error
}

// Parse decodes a frame body.
func (p *Detach) Parse(body []byte) error {
	code, d := open(body)
	*p = Detach{d.required(d.uint()), d.bool(), d.error()}
	return d.result(code)
}

// Append appends the frame.
func (p *Detach) Append(dst []byte, channel uint16) []byte {
	e := beginFrame(dst, channel, CodeDetach)
	e.uint(p.Handle)
	e.flag(p.Closed)
	e.error(p.Error)
	return e.endFrame(len(dst))
}

// ParseEnd decodes an end or a close. reason is nil if the frame carries no error.
func ParseEnd(body []byte) (reason *Error, err error) {
	code, d := open(body)
	reason = d.error()
	return reason, d.result(code)
}

// AppendEnd appends the frame that ends a session. reason may be nil.
func AppendEnd(dst []byte, channel uint16, reason *Error) []byte {
	e := beginFrame(dst, channel, CodeEnd)
	e.error(reason)
	return e.endFrame(len(dst))
}

// AppendClose appends the frame that closes a connection. reason may be nil.
func AppendClose(dst []byte, reason *Error) []byte {
	e := beginFrame(dst, 0, CodeClose)
	e.error(reason)
	return e.endFrame(len(dst))
}
