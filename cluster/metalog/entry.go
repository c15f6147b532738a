package metalog

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/internal/codec"
)

// Entry kinds. The values are stored in the log.
const (
	entryGrant   = iota + 1 // x is the new lock holder, y the index of the previous grant
	entryChanges            // x is the index of the grant, y the sequence number within it, from 1
)

// entry is the decoded payload of a Raft log entry. The meaning of x and y depends on kind.
type entry struct {
	kind byte
	x, y uint64
	data []byte // the changes of an entryChanges
}

func (e *entry) encode() []byte {
	b := make([]byte, 0, 1+2*binary.MaxVarintLen64+len(e.data))
	b = binary.AppendUvarint(append(b, e.kind), e.x)
	return append(binary.AppendUvarint(b, e.y), e.data...)
}

var errMalformed = errors.New("malformed metadata Raft frame or log entry")

// decodeEntry decodes b. The data of the result aliases b.
func decodeEntry(b []byte) (entry, error) {
	r := codec.NewReader(b)
	e := entry{kind: r.Byte(), x: r.Uvarint(), y: r.Uvarint()}
	if r.Failed() || e.kind != entryGrant && e.kind != entryChanges {
		return entry{}, errMalformed
	}
	e.data = r.Rest()
	return e, nil
}
