package client

import (
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// Numbering converts between the offsets of a stream and the numbers of its messages, which count from 0. They differ
// once the stream has jumped, as after a restore. The zero value knows no jump.
type Numbering struct{ jumps []jump }

// jump is the first message after a jump.
type jump struct{ number, offset int64 }

// Offset returns the offset of a message.
func (n *Numbering) Offset(number int64) int64 {
	for _, j := range slices.Backward(n.jumps) {
		if number >= j.number {
			return j.offset + number - j.number
		}
	}
	return number
}

// Number returns the number of the message at an offset, or within a jump that of the next message.
func (n *Numbering) Number(offset int64) int64 {
	number := offset
	for _, j := range n.jumps {
		if offset < j.offset {
			return min(number, j.number)
		}
		number = j.number + offset - j.offset
	}
	return number
}

// Learn records a jump if a message is that far beyond all known offsets.
func (n *Numbering) Learn(number, offset int64) {
	if n.Number(offset)-number >= stream.MinJump {
		n.Forget(number)
		n.jumps = append(n.jumps, jump{number, offset})
	}
}

// Forget forgets the jumps before the messages from number on.
func (n *Numbering) Forget(number int64) {
	n.jumps = slices.DeleteFunc(n.jumps, func(j jump) bool { return j.number >= number })
}
