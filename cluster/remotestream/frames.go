package remotestream

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// Kinds of frames.
const (
	KindRequest  = 62
	KindResponse = 63
)

// A frame starts with an operation and the number of its session or call, which the client's node
// assigns. The values are part of the inter-node protocol.
//
// Numbers are varints, and byte strings follow their length. The compound arguments are:
//
//   - opAppend: format (1 byte), producer, messages, entries; for a named producer the difference of each
//     publishing ID to the one before; filter hashes; the entries.
//   - opQuery: 1 byte (0 bounds, 1 stored offset, 2 sequence, 3 bounds without a Raft entry), name.
//   - opStoreOffset: name, offset, the signed time of the command in Unix nanoseconds, and 1 if it is
//     repeated or delayed.
//   - opResult: error code; for opRead the first offset, the end and the batches as in a stream file; for opTime
//     the offset.
//   - opDone: for a query: start, end, value, 1 if the value exists.
const (
	// Requests.
	opOpen        = iota + 1 // stream ID; the response is opResult
	opRead                   // stream ID, offset; the response is opResult with a page
	opTime                   // stream ID, time; the response is opResult with an offset
	opAppend                 // a stream.Append; the response is opDone
	opQuery                  // kind, name; the response is opDone with a stream.Answer
	opStoreOffset            // a stream.OffsetWrite
	opJoin                   // member, group, signed partition
	opDeactivated            // member
	opLeave                  // member
	opClose

	// Responses.
	opResult    // an error code, and the result if it is codeOK
	opDone      // the session's oldest append or query has succeeded
	opSetActive // member, active
	opEnded     // an error code; the session's pending operations have failed

	// opMark is a request: kind, producer ID, epoch, number, First and Floor. Its opDone has the form of a query's, and
	// the value exists if the marker was refused. A refusal may have a stream.FloorError as its value, or the start 1
	// for stream.ErrProducerLimit, but not in a MixedCluster.
	opMark
)

// Error codes.
const (
	codeOK = iota
	codeUnavailable
	codeDeleted
)

func codeOf(err error) byte {
	switch {
	case err == nil:
		return codeOK
	case errors.Is(err, stream.ErrDeleted):
		return codeDeleted
	}
	return codeUnavailable
}

func errorOf(code byte) error {
	switch code {
	case codeOK:
		return nil
	case codeDeleted:
		return stream.ErrDeleted
	}
	return stream.ErrUnavailable
}

var errMalformed = errors.New("malformed frame for a stream")

// send sends one frame. args may be nil.
func send(to framing.Sender, kind, op byte, number uint64, args func(dst []byte) []byte) error {
	return to.Send(kind, func(dst []byte) []byte {
		if dst = binary.AppendUvarint(append(dst, op), number); args != nil {
			dst = args(dst)
		}
		return dst
	})
}

// numbers returns an encoder for some numbers.
func numbers(values ...uint64) func([]byte) []byte {
	return func(dst []byte) []byte {
		for _, v := range values {
			dst = binary.AppendUvarint(dst, v)
		}
		return dst
	}
}

func boolNumber(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// appendAppend encodes a. Publishing IDs ascend, so each is sent as the difference to the one before.
func appendAppend(dst []byte, a *stream.Append) []byte {
	b := &a.Batch
	dst = codec.AppendBytes(append(dst, byte(b.Format)), a.Producer)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(b.Count)), uint64(b.Entries))
	if previous := uint64(0); a.Producer != "" {
		for _, id := range a.IDs {
			dst, previous = binary.AppendUvarint(dst, id-previous), id
		}
	}
	return append(codec.AppendBytes(dst, b.Filters), b.Data...)
}

// readAppend decodes the rest of in into a, whose slices alias the frame. It reuses a.IDs.
func readAppend(in *codec.Reader, a *stream.Append) {
	format, producer, count, entries := in.Byte(), in.Bytes(), in.Uvarint(), in.Uvarint()
	if count >= 1<<32 || entries > stream.MaxBatchEntries {
		in.Fail()
		return
	}
	if string(producer) != a.Producer {
		a.Producer = string(producer)
	}
	a.IDs = a.IDs[:0]
	for id := uint64(0); a.Producer != "" && len(a.IDs) < int(entries); a.IDs = append(a.IDs, id) {
		id += in.Uvarint()
	}
	a.Batch = stream.Batch{Format: stream.Format(format), Count: uint32(count), Entries: uint16(entries),
		Filters: in.Bytes()}
	a.Batch.Data = in.Rest()
}
