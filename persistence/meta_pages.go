package persistence

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
)

// This file parses a metadata file without bbolt. bbolt memory-maps the file and trusts its
// contents: it panics on corrupt pages, and the process gets SIGBUS when it reads past the end of a
// truncated file. The layout is bbolt's format 2, in native byte order.

const (
	pageHeaderSize = 16 // id u64, flags u16, count u16, overflow u32; 16-byte elements follow
	boltHeaderSize = 64
	boltMagic      = 0xED0CDAED
	boltVersion    = 2
	noFreelist     = 1<<64 - 1

	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10
	bucketFlag   = 0x01 // the element's value is a bucket
)

// boltHeader is one of the file's two headers (bbolt's meta pages). They are written alternately,
// so a crash leaves at least one of them valid.
type boltHeader struct {
	pageSize       int    // in bytes
	root, freelist uint64 // page IDs
	highWater      uint64 // first page that was never used
	txid           uint64 // higher in the newer header
}

// pageReader reads the B+tree that a header refers to.
type pageReader struct {
	boltHeader
	b          []byte // contents of the file
	used       map[uint64]bool
	checked    bool // the values end with checksums
	found      []Change
	corruption string // first problem found; empty if none
}

// readMeta returns the readable entries of a metadata file in key order, and a description of the
// first corruption found, if any. The returned slices alias b.
func readMeta(b []byte) (found []Change, corruption string) {
	headers := boltHeaders(b)
	if len(headers) == 0 {
		return nil, "the file has no valid header"
	}
	for i, h := range headers {
		p := pageReader{boltHeader: h, b: b, used: map[uint64]bool{}}
		p.read()
		if i == 0 {
			corruption = p.corruption
		}
		if len(p.found) > 0 || corruption == "" {
			return p.found, corruption
		}
	}
	return nil, corruption
}

// boltHeaders returns the valid headers, newest first.
func boltHeaders(b []byte) (headers []boltHeader) {
	first, ok := parseBoltHeader(b)
	if ok {
		headers = append(headers, first)
	}
	for page := 1 << 10; page <= 64<<10; page *= 2 { // the second header starts the second page
		if ok && page != first.pageSize || page > len(b) {
			continue
		}
		if second, valid := parseBoltHeader(b[page:]); valid && second.pageSize == page {
			headers = append(headers, second)
			break
		}
	}
	if len(headers) == 2 && headers[1].txid > headers[0].txid {
		headers[0], headers[1] = headers[1], headers[0]
	}
	return headers
}

func parseBoltHeader(b []byte) (h boltHeader, ok bool) {
	if len(b) < pageHeaderSize+boltHeaderSize {
		return h, false
	}
	b = b[pageHeaderSize:]
	ne := binary.NativeEndian
	sum := fnv.New64a()
	sum.Write(b[:boltHeaderSize-8])
	if ne.Uint32(b) != boltMagic || ne.Uint32(b[4:]) != boltVersion || ne.Uint64(b[boltHeaderSize-8:]) != sum.Sum64() {
		return h, false
	}
	h = boltHeader{
		pageSize: int(ne.Uint32(b[8:])), root: ne.Uint64(b[16:]), freelist: ne.Uint64(b[32:]),
		highWater: ne.Uint64(b[40:]), txid: ne.Uint64(b[48:]),
	}
	return h, h.pageSize >= 1<<10 && h.pageSize <= 64<<10
}

// corruptf records a problem, unless one has been recorded already.
func (p *pageReader) corruptf(format string, args ...any) {
	if p.corruption == "" {
		p.corruption = fmt.Sprintf(format, args...)
	}
}

func (p *pageReader) read() {
	if size := p.highWater * uint64(p.pageSize); uint64(len(p.b)) < size {
		p.corruptf("the file is truncated to %d of %d bytes", len(p.b), size)
	}
	ours := false
	p.walkLeaf(p.root, p.claimPage(p.root), func(flags uint32, key, value []byte) {
		p.checked = bytes.Equal(key, checkedBucket())
		if flags != bucketFlag || !p.checked && !bytes.Equal(key, plainBucket()) || len(value) < 16 {
			return
		}
		ours = true
		if root := binary.NativeEndian.Uint64(value); root != 0 {
			p.walkTree(root, nil)
		} else {
			p.walkLeaf(0, value[16:], p.addEntry) // a small bucket is stored inline, in its value
		}
	})
	if !ours {
		p.corruptf("the file contains no Leveret metadata")
	}
	p.checkFreelist()
}

// claimPage marks a page and its overflow pages as used and returns them. It returns nil if the
// page is missing, invalid or already used.
func (p *pageReader) claimPage(id uint64) []byte {
	size := uint64(p.pageSize)
	if id < 2 || id >= p.highWater || (id+1)*size > uint64(len(p.b)) {
		p.corruptf("page %d is missing", id)
		return nil
	}
	b := p.b[id*size:]
	end := uint64(binary.NativeEndian.Uint32(b[12:])) + 1
	if binary.NativeEndian.Uint64(b) != id || end > p.highWater-id || end*size > uint64(len(b)) {
		p.corruptf("page %d is invalid", id)
		return nil
	}
	for i := range end {
		if p.used[id+i] {
			p.corruptf("page %d is used twice", id+i)
			return nil
		}
		p.used[id+i] = true
	}
	return b[:end*size]
}

// walkTree reads the subtree rooted at page id. key is the parent's key for that page, or nil at
// the root. It must equal the page's first key: bbolt locates a page in its parent by that key, and
// on a mismatch would list the page twice.
func (p *pageReader) walkTree(id uint64, key []byte) {
	b := p.claimPage(id)
	if b == nil {
		return
	}
	ne := binary.NativeEndian
	isBranch := ne.Uint16(b[8:]) == branchPage
	at := 4 // offset of the key's position and length in an element
	if isBranch {
		at = 0
	}
	var keys, children [][]byte
	for e := range p.elements(id, b) {
		from, size := uint64(ne.Uint32(e[at:])), uint64(ne.Uint32(e[at+4:]))
		if from+size > uint64(len(e)) {
			p.corruptf("page %d is invalid", id)
			return
		}
		keys, children = append(keys, e[from:][:size]), append(children, e)
		if !isBranch {
			break
		}
	}
	if key != nil && (len(keys) == 0 || !bytes.Equal(keys[0], key)) {
		p.corruptf("page %d is invalid or out of order", id)
	}
	if !isBranch {
		p.walkLeaf(id, b, p.addEntry)
		return
	}
	for i, e := range children {
		p.walkTree(ne.Uint64(e[8:]), keys[i])
	}
}

// elements iterates over the elements of a page. Each slice extends to the end of the page.
func (p *pageReader) elements(id uint64, b []byte) func(yield func(e []byte) bool) {
	return func(yield func(e []byte) bool) {
		count := int(binary.NativeEndian.Uint16(b[10:]))
		if len(b) < pageHeaderSize+16*count {
			p.corruptf("page %d is invalid", id)
			return
		}
		for i := range count {
			if !yield(b[pageHeaderSize+16*i:]) {
				return
			}
		}
	}
}

// walkLeaf visits the keys and values of a leaf page.
func (p *pageReader) walkLeaf(id uint64, b []byte, visit func(flags uint32, key, value []byte)) {
	ne := binary.NativeEndian
	if len(b) < pageHeaderSize || ne.Uint16(b[8:]) != leafPage {
		p.corruptf("page %d is invalid", id)
		return
	}
	for e := range p.elements(id, b) {
		at, key, value := uint64(ne.Uint32(e[4:])), uint64(ne.Uint32(e[8:])), uint64(ne.Uint32(e[12:]))
		if at+key+value > uint64(len(e)) {
			p.corruptf("page %d is invalid", id)
			continue
		}
		visit(ne.Uint32(e), e[at:][:key], e[at+key:][:value])
	}
}

// addEntry records one metadata entry.
func (p *pageReader) addEntry(flags uint32, key, value []byte) {
	if ok := true; p.checked {
		if value, ok = cutChecksum(key, value); !ok {
			p.corruptf(wrongEntryChecksum, key)
			return
		}
	}
	if n := len(p.found); flags != 0 || len(key) == 0 || n > 0 && bytes.Compare(p.found[n-1].Key, key) >= 0 {
		p.corruptf("key %q is invalid or out of order", key)
		return
	}
	p.found = append(p.found, Change{key, value})
}

// checkFreelist checks that no free page is in use or listed twice. Later commits would overwrite
// such a page or allocate it twice.
func (p *pageReader) checkFreelist() {
	if p.freelist == noFreelist {
		return
	}
	b := p.claimPage(p.freelist)
	if b == nil {
		return
	}
	ne := binary.NativeEndian
	count, ids := uint64(ne.Uint16(b[10:])), b[pageHeaderSize:]
	if count == 1<<16-1 { // the count overflows the header field
		count, ids = ne.Uint64(ids), ids[8:]
	}
	if ne.Uint16(b[8:]) != freelistPage || count > uint64(len(ids)/8) {
		p.corruptf("the list of free pages is invalid")
		return
	}
	for i := range count {
		id := ne.Uint64(ids[8*i:])
		if id < 2 || id >= p.highWater || p.used[id] {
			p.corruptf("page %d is wrongly listed as free", id)
			return
		}
		p.used[id] = true
	}
}
