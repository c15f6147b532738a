package persistence

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
)

// Kinds of control records. A control record refers to earlier records of one group. The log itself
// applies settles, cuts and tombstones to groups that the owner does not know. The owner defines
// the meaning of KindRequeue and of the other kinds up to maxControlKind.
const (
	KindSettle    = 1 // removes the indexes x to y, inclusive
	KindCut       = 2 // removes the indexes up to and including x
	KindRequeue   = 3 // message x was requeued; y holds the requeue count
	KindTombstone = 4 // removes the group and all its records
)

// FlagVolatile marks a record that is written only to free memory. It triggers no fsync, and later
// incarnations of the node ignore it.
const FlagVolatile = 1

const (
	maxControlKind = 7
	kindStore      = 16 // a record with a payload
	kindCommit     = 17 // the last record of a batch

	prefixSize          = 10 // fields common to all headers: CRC, length, kind and flags
	storePrefixSize     = prefixSize + 8
	commitSize          = prefixSize + 44
	maxRecordHeaderSize = 1 << 28
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// recordHeader is the decoded header of a record. docs/internals/storage-format.md specifies the encoding.
type recordHeader struct {
	kind, flags uint8
	length      uint32 // size of the header in bytes
	sum         uint32 // CRC of the header, which includes the payload's CRC

	// For a control record, its group and operands. For a store record, group and x hold the first
	// ref.
	group, x, y uint64

	// Store records only.
	size       uint32 // size of the payload, which follows the header
	payloadSum uint32 // CRC of the payload
	term       uint64 // incarnation that wrote a volatile record; otherwise 0
	refCount   uint64 // number of refs
	refs       []byte // all refs as varints; nil for a single ref decoded from a footer
	attr       []byte // opaque to the log
}

var (
	errTruncated      = errors.New("truncated record")
	errHeaderChecksum = errors.New("record header checksum mismatch")
	errMalformed      = errors.New("malformed record header")
)

// parsePrefix decodes the header length and the kind of the record at the start of b, without
// verifying its CRC.
func parsePrefix(b []byte) (length uint32, kind uint8, err error) {
	if len(b) < prefixSize {
		return 0, 0, errTruncated
	}
	length, kind = binary.LittleEndian.Uint32(b[4:]), b[8]
	if length < prefixSize || length > maxRecordHeaderSize {
		return 0, 0, errMalformed
	}
	return length, kind, nil
}

// parseRecordHeader verifies and decodes the header at the start of b. The slices in h alias b.
func parseRecordHeader(b []byte, h *recordHeader) error {
	length, kind, err := parsePrefix(b)
	if err != nil {
		return err
	}
	if uint64(len(b)) < uint64(length) {
		return errTruncated
	}
	b = b[:length]
	sum := binary.LittleEndian.Uint32(b)
	if checksum(b[4:]) != sum {
		return errHeaderChecksum
	}
	return h.decode(b, kind, sum)
}

// decode decodes a header whose CRC is known to be correct.
func (h *recordHeader) decode(b []byte, kind uint8, sum uint32) error {
	*h = recordHeader{kind: kind, flags: b[9], sum: sum, length: uint32(len(b))}
	switch {
	case kind == kindStore:
		return h.decodeStore(b)
	case kind == kindCommit:
		if len(b) != commitSize {
			return errMalformed
		}
		return nil
	case kind >= 1 && kind <= maxControlKind:
		return h.decodeControl(b[prefixSize:])
	}
	return errMalformed
}

func (h *recordHeader) decodeStore(b []byte) error {
	if len(b) < storePrefixSize {
		return errMalformed
	}
	h.size = binary.LittleEndian.Uint32(b[prefixSize:])
	h.payloadSum = binary.LittleEndian.Uint32(b[prefixSize+4:])
	// Fast path for the common case: no attribute, term 0 and one ref.
	if rest := b[storePrefixSize:]; len(rest) > 3 && rest[0] == 0 && rest[1] == 0 && rest[2] == 1 {
		return h.decodeRef(rest[3:])
	}
	r := varintReader{b: b[storePrefixSize:]}
	attr := r.next()
	h.term = r.next()
	h.refCount = r.next()
	if r.bad || h.refCount > uint64(len(r.b))/2 || attr > uint64(len(r.b)) {
		return errMalformed
	}
	h.readRefs(&r)
	if r.bad || uint64(len(r.b)) != attr {
		return errMalformed
	}
	h.attr = r.b
	return nil
}

// decodeRef decodes the single ref that makes up the rest of a store record's header.
func (h *recordHeader) decodeRef(b []byte) error {
	group, n := binary.Uvarint(b)
	if n <= 0 {
		return errMalformed
	}
	index, m := binary.Uvarint(b[n:])
	if m <= 0 || n+m != len(b) {
		return errMalformed
	}
	h.refCount, h.group, h.x, h.refs = 1, group, index, b
	return nil
}

// readRefs reads h.refCount refs.
func (h *recordHeader) readRefs(r *varintReader) {
	all := r.b
	h.group, h.x = 0, 0
	for i := range h.refCount {
		group, index := r.next(), r.next()
		if i == 0 {
			h.group, h.x = group, index
		}
	}
	h.refs = all[:len(all)-len(r.b)]
}

func (h *recordHeader) decodeControl(b []byte) error {
	r := varintReader{b: b}
	h.group, h.x, h.y = r.next(), r.next(), r.next()
	if r.bad || len(r.b) != 0 {
		return errMalformed
	}
	if h.kind == KindSettle { // y is stored as a delta from x
		h.y += h.x
	}
	return nil
}

// varintReader reads a sequence of unsigned varints. After a malformed varint it sets bad and
// returns only zeros.
type varintReader struct {
	b   []byte
	bad bool
}

func (r *varintReader) next() uint64 {
	if len(r.b) > 0 && r.b[0] < 0x80 {
		v := r.b[0]
		r.b = r.b[1:]
		return uint64(v)
	}
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.bad, r.b = true, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

// record holds the arguments of Append.Store.
type record struct {
	refs               []uint64 // pairs of group and index
	flags              uint8
	term               uint64
	attr               []byte
	route, props, body []byte
}

// appendStore encodes a store record. Its payload consists of route, the length of props in 4
// bytes, props and body.
func appendStore(dst []byte, r *record) (out []byte, headerLen int) {
	at := len(dst)
	dst = appendStoreHeader(dst, r)
	headerLen = len(dst) - at
	dst = append(dst, r.route...)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(r.props)))
	dst = append(dst, r.props...)
	dst = append(dst, r.body...)
	finishHeader(dst[at:], headerLen, checksum(dst[at+headerLen:]))
	return dst, headerLen
}

// appendCopy encodes a store record from an already encoded payload and its CRC.
func appendCopy(dst []byte, r *record, payload []byte, payloadSum uint32) (out []byte, headerLen int) {
	at := len(dst)
	dst = appendStoreHeader(dst, r)
	headerLen = len(dst) - at
	dst = append(dst, payload...)
	finishHeader(dst[at:], headerLen, payloadSum)
	return dst, headerLen
}

func appendStoreHeader(dst []byte, r *record) []byte {
	at := len(dst)
	dst = slices.Grow(dst, storePrefixSize)[:at+storePrefixSize] // finishHeader fills in the rest
	dst[at+8], dst[at+9] = kindStore, r.flags
	dst = binary.AppendUvarint(dst, uint64(len(r.attr)))
	dst = binary.AppendUvarint(dst, r.term)
	dst = binary.AppendUvarint(dst, uint64(len(r.refs)/2))
	for _, v := range r.refs {
		dst = binary.AppendUvarint(dst, v)
	}
	return append(dst, r.attr...)
}

// finishHeader fills in the lengths and CRCs of the record in b, which consists of headerLen bytes
// of header followed by the payload.
func finishHeader(b []byte, headerLen int, payloadSum uint32) {
	binary.LittleEndian.PutUint32(b[4:], uint32(headerLen))
	binary.LittleEndian.PutUint32(b[prefixSize:], uint32(len(b)-headerLen))
	binary.LittleEndian.PutUint32(b[prefixSize+4:], payloadSum)
	binary.LittleEndian.PutUint32(b, checksum(b[4:headerLen]))
}

func appendControl(dst []byte, kind uint8, group, x, y uint64) []byte {
	at := len(dst)
	var fixed [prefixSize]byte
	fixed[8] = kind
	dst = append(dst, fixed[:]...)
	if kind == KindSettle {
		y -= x
	}
	dst = binary.AppendUvarint(dst, group)
	dst = binary.AppendUvarint(dst, x)
	dst = binary.AppendUvarint(dst, y)
	b := dst[at:]
	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)))
	binary.LittleEndian.PutUint32(b, checksum(b[4:]))
	return dst
}

// commitRecord is the COMMIT record that ends a batch. It includes the segment's number and salt,
// so that stale data in a recycled file is never mistaken for a batch.
type commitRecord struct {
	salt   uint64
	number uint64 // segment number
	synced uint64 // everything before this position was synced when the batch was written
	prev   uint64 // end of the previous batch
	count  uint32 // number of records in the batch
	start  uint32 // offset of the first record
	sums   uint32 // CRC over the CRCs of the records
}

// put encodes the record at the start of b.
func (c *commitRecord) put(b []byte) {
	b = b[:commitSize]
	le := binary.LittleEndian
	le.PutUint32(b[4:], commitSize)
	b[8], b[9] = kindCommit, 0
	f := b[prefixSize:]
	le.PutUint64(f, c.salt)
	le.PutUint64(f[8:], c.number)
	le.PutUint64(f[16:], c.synced)
	le.PutUint64(f[24:], c.prev)
	le.PutUint32(f[32:], c.count)
	le.PutUint32(f[36:], c.start)
	le.PutUint32(f[40:], c.sums)
	le.PutUint32(b, checksum(b[4:]))
}

// parse decodes a COMMIT record, and reports whether b starts with a valid one.
func (c *commitRecord) parse(b []byte) bool {
	length, kind, err := parsePrefix(b)
	if err != nil || kind != kindCommit || length != commitSize || len(b) < commitSize {
		return false
	}
	b = b[:commitSize]
	le := binary.LittleEndian
	if checksum(b[4:]) != le.Uint32(b) {
		return false
	}
	f := b[prefixSize:]
	*c = commitRecord{
		salt: le.Uint64(f), number: le.Uint64(f[8:]), synced: le.Uint64(f[16:]), prev: le.Uint64(f[24:]),
		count: le.Uint32(f[32:]), start: le.Uint32(f[36:]), sums: le.Uint32(f[40:]),
	}
	return true
}
