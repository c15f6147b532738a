package streams

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// messageID identifies a message. A publisher numbers its messages from 1, and the stream protocol
// uses the number as the publishing ID.
type messageID struct{ publisher, number uint32 }

// The flags that record what is known about a message.
const (
	isConfirmed = 1 << iota
	isRead
)

// publisher records the messages of the named publisher, or of one connection of another publisher.
type publisher struct {
	id          uint32
	description string
	mayHaveGaps bool    // the broker may refuse a message and store the next one
	flags       []uint8 // by number - 1, for each message that was sent
	lastRead    uint32  // the number of its last message in the ledger
	confirmed   uint32  // the highest confirmed number
}

// ledger is everything that the clients of a Load have learned about the stream. Load.mu guards it.
type ledger struct {
	publishers []*publisher
	offsets    []messageID // by offset: the message that the first reader of that offset got
	unread     int         // counts the confirmed messages that are not in offsets
	// The ledger counts messages. After Rewind, their offsets jump.
	numbering client.Numbering
	rewound   bool
	// maxEnd is the end of the stream at the last Verify, plus the messages that were sent since.
	maxEnd int
}

func (g *ledger) addPublisher(description string, mayHaveGaps bool) *publisher {
	p := &publisher{id: uint32(len(g.publishers)), mayHaveGaps: mayHaveGaps,
		description: description + " that started at " + time.Now().Format(timeFormat)}
	g.publishers = append(g.publishers, p)
	return p
}

// setFlags replaces the flags of a message.
func (g *ledger) setFlags(p *publisher, number uint32, flags uint8) {
	if p.flags[number-1] == isConfirmed {
		g.unread--
	}
	if p.flags[number-1] = flags; flags == isConfirmed {
		g.unread++
	}
}

func (g *ledger) confirm(p *publisher, number uint32) {
	g.setFlags(p, number, p.flags[number-1]|isConfirmed)
	p.confirmed = max(p.confirmed, number)
}

// record checks that a reader may get a message at an offset.
func (g *ledger) record(offset uint64, m messageID) error {
	if int(m.publisher) >= len(g.publishers) || m.number == 0 || int(m.number) > len(g.publishers[m.publisher].flags) {
		return fmt.Errorf("offset %d has a message that was never published: %v", offset, m)
	}
	switch p, end := g.publishers[m.publisher], uint64(len(g.offsets)); {
	case offset < end && g.offsets[offset] != m:
		return fmt.Errorf("offset %d names two messages: first %s, and now %s",
			offset, g.describe(g.offsets[offset]), g.describe(m))
	case offset < end:
	case offset > end:
		return fmt.Errorf("no reader got the offsets from %d to %d", end, offset-1)
	case m.number <= p.lastRead:
		return fmt.Errorf("offset %d is a duplicate or out of order: %s follows message %d", offset, g.describe(m), p.lastRead)
	case m.number > p.lastRead+1 && !p.mayHaveGaps:
		return fmt.Errorf("messages are missing before offset %d: %s follows message %d", offset, g.describe(m), p.lastRead)
	default:
		g.offsets, p.lastRead = append(g.offsets, m), m.number
		g.setFlags(p, m.number, p.flags[m.number-1]|isRead)
	}
	return nil
}

// truncate forgets the offsets from end on, and all confirms of messages that are not before end.
func (g *ledger) truncate(end int) {
	g.offsets, g.unread = g.offsets[:end], 0
	for _, p := range g.publishers {
		clear(p.flags)
		p.lastRead, p.confirmed = 0, 0
	}
	for _, m := range g.offsets {
		p := g.publishers[m.publisher]
		p.flags[m.number-1], p.lastRead, p.confirmed = isConfirmed|isRead, m.number, m.number
	}
}

// firstUnread describes a confirmed message that no reader got.
func (g *ledger) firstUnread() string {
	for _, p := range g.publishers {
		if i := bytes.IndexByte(p.flags, isConfirmed); i >= 0 {
			return g.describe(messageID{p.id, uint32(i + 1)})
		}
	}
	return ""
}

func (g *ledger) describe(m messageID) string {
	return fmt.Sprintf("message %d of %s", m.number, g.publishers[m.publisher].description)
}

// idBytes is the size of a messageID at the start of a body.
const idBytes = 8

// body returns the content of a message, which follows from its ID.
func (m messageID) body(size int) []byte {
	b := bytes.Repeat([]byte{byte(m.number)}, max(size, idBytes))
	binary.BigEndian.PutUint32(b, m.publisher)
	binary.BigEndian.PutUint32(b[4:], m.number)
	return b
}

// parseID returns the ID in a body, and reports whether the body is intact.
func parseID(body []byte, size int) (m messageID, intact bool) {
	if len(body) != max(size, idBytes) {
		return m, false
	}
	m = messageID{binary.BigEndian.Uint32(body), binary.BigEndian.Uint32(body[4:])}
	return m, bytes.Count(body[idBytes:], []byte{byte(m.number)}) == len(body)-idBytes
}
