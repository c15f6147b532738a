package quorum_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/queue"
)

// streamHistory is what the clients have done to one stream, and what they and the checks have read
// from any of its replicas at any time. clients.mu guards it, except for id and name.
type streamHistory struct {
	id   uint64
	name string

	messageAt map[uint64]*trackedMessage
	offsetOf  map[*trackedMessage]uint64
	end       uint64 // the offset after the highest one that was read
	// skippedTo is the highest offset to which a reader has jumped. Retention must have removed
	// everything before it.
	skippedTo uint64
	aborted   map[uint64]bool // the offsets that must be gaps

	produced     []*trackedMessage // of the named producer, by publishing ID
	confirmedIDs int               // the IDs below it are confirmed
	// storedOffsets and confirmedOffsets hold the last value for each name. The values only rise.
	storedOffsets, confirmedOffsets map[string]uint64
}

// history returns nil unless the declaration of the stream was acknowledged.
func (ss *streams) history(id uint64) (h *streamHistory) {
	ss.clients.record(func() {
		if name := ss.clients.declared[id]; ss.histories[id] == nil && name != "" {
			ss.histories[id] = &streamHistory{id: id, name: name,
				messageAt: map[uint64]*trackedMessage{}, offsetOf: map[*trackedMessage]uint64{},
				storedOffsets: map[string]uint64{}, confirmedOffsets: map[string]uint64{}}
		}
		h = ss.histories[id]
	})
	return h
}

// fail records a violation, unless an operation has discarded the stream's only copy. clients.mu must
// be held.
func (ss *streams) fail(h *streamHistory, format string, args ...any) {
	if !slices.Contains(ss.clients.rewound, h.id) {
		ss.violation("stream %s (%d): %s", h.name, h.id, fmt.Sprintf(format, args...))
	}
}

// see records that a node has returned body for an offset. clients.mu must be held.
func (ss *streams) see(p *process, h *streamHistory, offset uint64, body []byte) {
	if p.crashed.Load() { // its disk may have synced more than the crash has kept
		return
	}
	if len(body) < 4 || int(binary.LittleEndian.Uint32(body)) >= len(ss.clients.messages) {
		ss.fail(h, "%s has a message at offset %d that was never published", p.name, offset)
		return
	}
	m := ss.clients.messages[binary.LittleEndian.Uint32(body)]
	earlier, seen := h.offsetOf[m]
	switch other := h.messageAt[offset]; {
	case len(body) != m.size || bytes.Count(body[4:], []byte{byte(m.number)}) != m.size-4:
		ss.fail(h, "%s has message %d with another body", p.name, m.number)
	case other != nil && other != m:
		ss.fail(h, "offset %d was message %d, and is message %d on %s", offset, other.number, m.number, p.name)
	case seen && earlier != offset:
		ss.fail(h, "message %d is at offset %d, and at offset %d on %s: %q", m.number, earlier, offset, p.name, m.events)
	}
	h.messageAt[offset], h.offsetOf[m], h.end = m, offset, max(h.end, offset+1)
}

// seeStep checks that a reader that asked for an offset got the offsets from from to to, exclusive.
// clients.mu must be held.
func (ss *streams) seeStep(p *process, h *streamHistory, reader string, asked, from, to uint64) {
	switch {
	case p.crashed.Load():
	case to <= asked || from > asked && h.name == fullStream:
		ss.fail(h, "%s on %s is at offset %d, and gets offsets %d to %d", reader, p.name, asked, from, to-1)
	case from > asked && h.name != oldStream: // a restart can undo the retention of an unreplicated stream
		h.skippedTo = max(h.skippedTo, from)
	}
}

// seePage records the result of a read at an offset.
func (ss *streams) seePage(p *process, h *streamHistory, asked uint64, page stream.Page) {
	ss.clients.mu.Lock()
	defer ss.clients.mu.Unlock()
	if !page.Valid() {
		ss.fail(h, "%s returns a malformed page for offset %d", p.name, asked)
	}
	ss.seeStep(p, h, "a reader", asked, page.Offset, page.End)
	for b := range page.Batches() {
		offset := b.Offset
		switch b.Format {
		case stream.FormatMessage:
			ss.see(p, h, offset, queue.MessageContent(b).Body)
			offset++
		case stream.FormatGap:
			if h.aborted[offset] {
				offset++
			}
		case stream.FormatEntries:
			for data := b.Data; ; offset++ {
				e, size, ok := entries.Cut(data)
				if !ok {
					break
				}
				ss.see(p, h, offset, e.Data)
				data = data[size:]
			}
		}
		if offset != b.End() && !p.crashed.Load() {
			ss.fail(h, "%s has no messages for offsets %d to %d", p.name, offset, b.End()-1)
		}
	}
}

// expectAnswer returns a function that checks that the answer to q reflects everything that has been
// confirmed or read so far.
func (ss *streams) expectAnswer(st *openStream, q stream.Query) func(stream.Answer) {
	ss.clients.mu.Lock()
	defer ss.clients.mu.Unlock()
	end, value, found := max(st.end, uint64(len(ss.confirmed(st.streamHistory)))), uint64(0), false
	switch {
	case q.Kind == stream.QuerySequence && st.confirmedIDs > 0:
		value, found = uint64(st.confirmedIDs-1), true
	case q.Kind == stream.QueryOffset:
		value, found = st.confirmedOffsets[q.Name]
	}
	return func(a stream.Answer) {
		ss.clients.mu.Lock()
		defer ss.clients.mu.Unlock()
		if ss.clients.deleted[st.id] { // AMQP publishes may have reached its successor
			end = 0
		}
		if a.End < end || a.Start > a.End || found && (!a.Found || a.Value < value) {
			ss.fail(st.streamHistory, "%s answers %+v with %+v, want an end of at least %d and a value of at least %d",
				st.p.name, q, a, end, value)
		}
	}
}

// confirmed returns the confirmed messages of a stream. clients.mu must be held.
func (ss *streams) confirmed(h *streamHistory) (all []*trackedMessage) {
	for _, m := range ss.clients.messages {
		if m.queue == h.id && m.confirmed {
			all = append(all, m)
		}
	}
	return all
}

// readAll reads the committed messages of a Store, and returns the offset after the last.
func readAll(store *stream.Store, visit func(stream.Page)) (end uint64, err error) {
	var buf []byte
	for {
		page, err := store.Read(end, &buf)
		if errors.Is(err, stream.ErrUnavailable) { // only the leader reads the archive
			page, err = store.ReadLocal(end, &buf)
		}
		if err != nil || page.Empty() {
			return end, err
		}
		visit(page)
		end = page.End
	}
}

// localStream is a node's copy of a stream.
type localStream struct {
	*stream.Store
	*streamHistory
}

// localStreams returns the copies that a node has according to its definitions.
func (ss *streams) localStreams(p *process) (all []localStream) {
	for _, q := range ss.clients.queues(p) {
		if store, h := p.stores.Find(q.ID), ss.history(q.ID); store != nil && h != nil && ss.hosts(p.machine, q.Name) {
			all = append(all, localStream{store, h})
		}
	}
	return all
}

// observe also reads the newest messages of each replica, even of one that serves no readers, and
// checks that the message store has the messages that are not flushed.
func (ss *streams) observe(p *process) {
	ss.states.observe(p)
	var buf []byte
	for _, l := range ss.localStreams(p) {
		if _, err := p.replicas.StreamRecords(l.id); err != nil && !p.crashed.Load() {
			ss.violation("stream %s on %s: %v", l.name, p.name, err)
		}
		offset := max(l.Status().Committed, 1) - 1
		if page, err := l.Read(offset, &buf); err == nil && !page.Empty() {
			ss.seePage(p, l.streamHistory, offset, page)
		}
	}
}

func (ss *streams) checks() []check {
	return []check{
		{"flushed messages are not released", ss.unreleased},
		// A follower may have applied the last message only after the first flush.
		{"replicas differ", func() string { return cmp.Or(ss.unreleased(), ss.differences()) }},
		{"segment files differ", ss.differentCopies},
		{"a stream has lost data", ss.incomplete},
		{"the message store fails its audit", ss.audit},
	}
}

// unreleased flushes all streams, and returns a record or a file that is no longer needed.
func (ss *streams) unreleased() string {
	for _, p := range ss.running() {
		for _, l := range ss.localStreams(p) {
			if err := l.Flush(); err != nil {
				return fmt.Sprintf("stream %s on %s: %v", l.name, p.name, err)
			}
			if n, err := p.replicas.StreamRecords(l.id); n > 0 || err != nil {
				return fmt.Sprintf("stream %s on %s has %d records, %+v: %v", l.name, p.name, n, l.Status(), err)
			}
			if files := p.segmentFiles(l.id); len(files) != l.Status().Segments {
				return fmt.Sprintf("stream %s on %s has the files %q, %+v", l.name, p.name, files, l.Status())
			}
		}
	}
	return ""
}

// differentCopies reads all replicas, which compares their messages with the history, and compares
// their bounds.
func (ss *streams) differentCopies() string {
	first := map[uint64]stream.Status{}
	for _, p := range ss.running() {
		for _, l := range ss.localStreams(p) {
			status := l.Status()
			offset := status.LocalStart
			if _, err := l.Read(status.Start, new([]byte)); !errors.Is(err, stream.ErrUnavailable) {
				offset = status.Start
			}
			if _, err := readAll(l.Store, func(page stream.Page) {
				ss.seePage(p, l.streamHistory, offset, page)
				offset = page.End
			}); err != nil || offset != status.End {
				return fmt.Sprintf("%s reads stream %s up to offset %d of %+v: %v", p.name, l.name, offset, status, err)
			}
			if other, ok := first[l.id]; ok && (other.Start != status.Start || other.End != status.End) {
				return fmt.Sprintf("stream %s has %+v on %s, and %+v elsewhere", l.name, status, p.name, other)
			}
			first[l.id] = status
		}
	}
	return ""
}

// incomplete makes all queries, and compares the streams with what was confirmed.
func (ss *streams) incomplete() string {
	p := pick(ss.simulation, ss.running())
	ctx, cancel := context.WithTimeout(p.ctx, commandTimeout)
	defer cancel()
	queries := []stream.Query{{Kind: stream.QuerySequence, Name: producerName}}
	for _, m := range ss.machines {
		queries = append(queries, stream.Query{Kind: stream.QueryOffset, Name: m.name})
	}
	for _, name := range ss.queues.all {
		st := ss.open(p, name)
		if st == nil {
			return p.name + " does not know stream " + name
		}
		var a stream.Answer
		for _, q := range queries {
			check, err := ss.expectAnswer(st, q), error(nil)
			if a, err = st.Query(ctx, q); err != nil {
				return fmt.Sprintf("stream %s through %s: %v", name, p.name, err)
			}
			check(a)
		}
		ss.clients.record(func() { ss.checkHistory(st.streamHistory, a.Start) })
	}
	return ""
}

// checkHistory checks a stream that was read from start to its end. clients.mu must be held.
func (ss *streams) checkHistory(h *streamHistory, start uint64) {
	if h.skippedTo > start || h.name == fullStream && start > 0 {
		ss.fail(h, "it starts at offset %d, and a reader has skipped to offset %d", start, h.skippedTo)
	}
	unread := 0 // retention has removed these messages before anything read them
	for offset := range start {
		if h.messageAt[offset] == nil {
			unread++
		}
	}
	missing := slices.DeleteFunc(ss.confirmed(h), func(m *trackedMessage) bool {
		_, seen := h.offsetOf[m]
		return seen
	})
	if n := len(missing); n > unread {
		ss.fail(h, "%d confirmed messages are missing, of which retention explains %d; the last is %d: %q",
			n, unread, missing[n-1].number, missing[n-1].events)
	}
	next := uint64(0)
	for id, m := range h.produced {
		if offset, seen := h.offsetOf[m]; seen && offset < next {
			ss.fail(h, "publishing ID %d is at offset %d, before a lower ID", id, offset)
		} else if seen {
			next = offset + 1
		}
	}
}

func (ss *streams) audit() string {
	for _, p := range ss.running() {
		if err := p.log.Audit(); err != nil {
			return fmt.Sprintf("%s: %v", p.name, err)
		}
	}
	return ""
}

func (ss *streams) summary() string {
	ss.clients.mu.Lock()
	defer ss.clients.mu.Unlock()
	confirmed, read := 0, 0
	for _, h := range ss.histories {
		confirmed, read = confirmed+len(ss.confirmed(h)), read+len(h.messageAt)
	}
	return fmt.Sprintf("%d published, %d confirmed, %d read", len(ss.clients.messages), confirmed, read)
}
