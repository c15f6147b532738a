package quorum

import (
	"encoding/binary"
	"errors"
	"sync"

	"github.com/leveretmq/leveret/internal/codec"
)

// The data of a normal Raft entry is one append of the leader's queue: the ID of the batch that
// caused it, followed by the queue's messages and control records, in order. All numbers are
// varints.

// op is one operation of an entry: a message to store, a control record, or opMetadataIndex.
type op struct {
	kind uint8  // a Control constant of package queue, or one of the op constants
	x, y uint64 // the arguments of a control record; for opStore, x is the sequence number
	// content is set only for opStore.
	content
}

// Kinds of ops other than the queue's control records.
const (
	opStore         = 64 + iota // stores a message
	opMetadataIndex             // x is the leader's Options.MetadataIndex
)

// content is a message in the form that queue.Append.Store receives.
type content struct {
	flags                    uint8
	attr, route, props, body []byte
}

// size returns the payload size of the message's record in the message store.
func (c *content) size() uint32 { return uint32(len(c.route) + 4 + len(c.props) + len(c.body)) }

// batchID identifies a batch of publishes and settlements by the sending node, the incarnation of
// that node, and a number that rises with each batch. An incarnation of 0 means that the entry does
// not come from a batch.
type batchID struct {
	node, incarnation, number uint64
	refusals                  refusals // of the node's batches up to this one
}

// append appends the encoded ID to b. No batch has the number 0, so a 0 announces the form with refusals.
func (id batchID) append(b []byte) []byte {
	b = binary.AppendUvarint(b, id.incarnation)
	if id.incarnation == 0 {
		return b
	}
	if b = binary.AppendUvarint(b, id.node); id.refusals != "" || id.number == 0 {
		b = codec.AppendBytes(append(b, 0), string(id.refusals))
	}
	return binary.AppendUvarint(b, id.number)
}

// append appends the encoded op to b.
func (o *op) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, o.kind), o.x)
	if o.kind != opStore {
		return binary.AppendUvarint(b, o.y)
	}
	b = append(b, o.flags)
	for _, part := range [...][]byte{o.attr, o.route, o.props, o.body} {
		b = codec.AppendBytes(b, part)
	}
	return b
}

var errMalformed = errors.New("malformed data for a replicated queue")

// eachOp calls f for each op in the data of an entry, and returns the entry's batch ID. The op is
// valid only during the call, and its slices alias data.
func eachOp(data []byte, f func(o *op)) (batchID, error) {
	if len(data) == 0 {
		return batchID{}, nil // the empty entry that starts a leader's term
	}
	r := newReader(data)
	from := r.batchID()
	r.ops(f)
	return from, r.err()
}

// reader decodes the formats of this package. After the first error all methods return zero values,
// so callers check once at the end.
type reader struct{ codec.Reader }

func newReader(b []byte) *reader { return &reader{codec.NewReader(b)} }

// err returns errMalformed if decoding has failed or input is left over.
func (r *reader) err() error {
	if r.Failed() || r.More() {
		return errMalformed
	}
	return nil
}

func (r *reader) batchID() (id batchID) {
	if id.incarnation = r.Uvarint(); id.incarnation != 0 {
		if id.node, id.number = r.Uvarint(), r.Uvarint(); id.number == 0 {
			id.refusals, id.number = refusals(r.Bytes()), r.Uvarint()
		}
	}
	return id
}

var opPool = sync.Pool{New: func() any { return new(op) }}

// ops decodes the rest of the input as ops and calls f for each.
func (r *reader) ops(f func(o *op)) {
	o := opPool.Get().(*op)
	defer func() {
		*o = op{}
		opPool.Put(o)
	}()
	for r.More() {
		*o = op{kind: r.Byte(), x: r.Uvarint()}
		if o.kind != opStore {
			o.y = r.Uvarint()
		} else {
			o.flags = r.Byte()
			o.attr, o.route, o.props, o.body = r.Bytes(), r.Bytes(), r.Bytes(), r.Bytes()
			if o.x == 0 || o.x >= seqLimit { // recovery would read sequence number 0 as a trailer
				r.Fail()
			}
		}
		if r.Failed() {
			return
		}
		f(o)
	}
}
