package kafka

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/stream/records"
)

// A Produce request above maxProduceRequest is oversized. Closing the connection would make the client repeat it
// until its records time out, with all that follow. The parser therefore reads it from the socket, keeps the batches
// that fit, and discards the others.

// maxProduceFields limits what an oversized request has besides its batches.
const maxProduceFields = 4 << 20

var (
	errShortRequest = errors.New("the request is shorter than its fields")
	// Every client retries after this code, and its next request lacks the batches that were stored.
	errRequestFull = errorf(codeNotLeaderOrFollower,
		"the batches of a request exceed %d bytes; send this one again", maxProduceRequest)
)

// produceParser decodes a Produce request. Unlike kmsg, it limits the arrays and stores no tagged fields.
type produceParser struct {
	c        *conn
	body     []byte // the rest of the request, unless it is oversized
	flexible bool
	err      error // afterwards all fields are zero

	partitions, batchBytes int
	// discarded holds the refusals of the batches of which only the header was kept.
	discarded map[*kmsg.ProduceRequestTopicPartition]error
}

// parse returns a request whose batches alias p.body.
func (p *produceParser) parse(version int16) (r kmsg.ProduceRequest) {
	r.Version = version
	p.flexible = r.IsFlexible()
	if p.skipTags(); version >= 3 {
		if id := p.text(); len(id) > 0 {
			r.TransactionID = new(string(id))
		}
	}
	r.Acks, r.TimeoutMillis = p.int16(), p.int32()
	r.Topics = make([]kmsg.ProduceRequestTopic, p.count(maxDataPartitions))
	for i := range r.Topics {
		t := &r.Topics[i]
		t.Topic = string(p.text())
		t.Partitions = make([]kmsg.ProduceRequestTopicPartition, p.count(maxDataPartitions-p.partitions))
		p.partitions += len(t.Partitions)
		for j := range t.Partitions {
			p.partition(&t.Partitions[j])
		}
		p.skipTags()
	}
	p.skipTags()
	p.discard(p.c.requests.unread)
	return r
}

func (p *produceParser) partition(into *kmsg.ProduceRequestTopicPartition) {
	into.Partition = p.int32()
	if size := p.length(); size <= maxProduceRequest-p.batchBytes {
		p.batchBytes += size
		into.Records = p.take(size)
	} else {
		into.Records = p.take(min(size, records.HeaderSize)) // for refusals.check
		if p.discard(size - len(into.Records)); p.discarded == nil {
			p.discarded = map[*kmsg.ProduceRequestTopicPartition]error{}
		}
		if p.discarded[into] = errRequestFull; size > maxProduceRequest {
			p.discarded[into] = errorf(codeMessageTooLarge,
				"a record batch has %d bytes, and the limit is %d; send smaller records", size, maxProduceRequest)
		}
	}
	p.skipTags()
}

func (p *produceParser) fail(cause error) {
	if p.body = nil; p.err == nil {
		p.err = fmt.Errorf("malformed request: Produce: %w", cause)
	}
}

// take returns the next n bytes, or nothing after an error.
func (p *produceParser) take(n int) (field []byte) {
	switch r := &p.c.requests; {
	case n <= len(p.body):
		field, p.body = p.body[:n:n], p.body[n:]
	case n > r.unread:
		p.fail(errShortRequest)
	case r.kept+n > p.batchBytes+maxProduceFields:
		p.fail(fmt.Errorf("its names and other fields exceed %d bytes", maxProduceFields))
	case p.err == nil:
		field, p.err = p.c.keepOversized(n)
	}
	return field
}

func (p *produceParser) discard(n int) {
	if n > p.c.requests.unread {
		p.fail(errShortRequest)
	} else if p.err == nil {
		p.err = p.c.readOversized(n, nil)
	}
}

func (p *produceParser) int16() int16 {
	if b := p.take(2); b != nil {
		return int16At(b)
	}
	return 0
}

func (p *produceParser) int32() int32 {
	if b := p.take(4); b != nil {
		return int32At(b)
	}
	return 0
}

func (p *produceParser) uvarint() (v int) {
	for shift := 0; ; shift += 7 {
		b := p.take(1)
		if b == nil || shift == 28 && b[0] >= 1<<3 {
			p.fail(errors.New("a number exceeds 31 bits"))
			return 0
		}
		if v |= int(b[0]&0x7f) << shift; b[0] < 0x80 {
			return v
		}
	}
}

// length returns the length of an array or of bytes. Null counts as empty.
func (p *produceParser) length() int {
	if p.flexible {
		return max(p.uvarint()-1, 0)
	}
	return max(int(p.int32()), 0)
}

func (p *produceParser) count(limit int) int {
	switch n := p.length(); {
	case n > limit:
		p.fail(errPartitionLimit)
	case n > len(p.body)+p.c.requests.unread:
		p.fail(errShortRequest)
	default:
		return n
	}
	return 0
}

func (p *produceParser) text() []byte {
	if !p.flexible {
		return p.take(max(int(p.int16()), 0))
	}
	n := p.length()
	if n > maxString {
		p.fail(errLongString)
	}
	return p.take(n)
}

func (p *produceParser) skipTags() {
	if !p.flexible {
		return
	}
	for n := p.uvarint(); n > 0 && p.err == nil; n-- {
		p.uvarint()
		p.take(p.uvarint())
	}
}
