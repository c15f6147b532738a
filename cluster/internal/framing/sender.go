// Package framing declares how packages remote, metalog and quorum send frames to another node, so
// that they do not depend on the transport.
package framing

// Sender sends frames to one other node. Each package that uses a Sender states which delivery
// guarantee its kinds of frames need.
type Sender interface {
	// Send sends one frame, whose body encode appends to dst. Send must not block.
	Send(kind byte, encode func(dst []byte) []byte) error
}

// SendUrgent sends a frame ahead of bulk traffic if the Sender supports that, and as an ordinary
// frame otherwise. The frame may be lost. Urgent frames keep their order among themselves.
func SendUrgent(to Sender, kind byte, encode func(dst []byte) []byte) error {
	if urgent, ok := to.(interface {
		SendUrgent(kind byte, encode func(dst []byte) []byte) error
	}); ok {
		return urgent.SendUrgent(kind, encode)
	}
	return to.Send(kind, encode)
}

// SendNow sends a frame that is unlikely to be followed by another. If the Sender supports that, the
// caller's goroutine writes the frame, without blocking. Its order and delivery guarantee are those
// of Send.
func SendNow(to Sender, kind byte, encode func(dst []byte) []byte) error {
	if now, ok := to.(interface {
		SendNow(kind byte, encode func(dst []byte) []byte) error
	}); ok {
		return now.SendNow(kind, encode)
	}
	return to.Send(kind, encode)
}

// Buffered is a Sender that can combine frames in one write.
type Buffered interface {
	// SendBuffered is like Send, or like SendUrgent if urgent is set, but the frame may wait for Flush.
	SendBuffered(kind byte, urgent bool, encode func(dst []byte) []byte) error
	// Flush writes the waiting frames as SendNow does.
	Flush()
}
