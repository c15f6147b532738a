package archive

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// maxExportInput ends a file whose messages compress well. A file also ends at objectBytes.
const maxExportInput = 256 << 20

const millisPerDay = 24 * 60 * 60 * 1000

// exportFile is the step that writes the planned file, or else the next one if any messages are due.
func (a *streamArchive) exportFile() (time.Duration, error) {
	policy, s := a.snapshot()
	if policy.Export == "" {
		return untilWoken, nil
	}
	from := s.export.next()
	if start := a.store.Status().Start; (start > from || !s.hasExport) && a.invalid == nil {
		return again, a.skipTo(start) // needs no store, so a gap shows during the outage that causes it
	}
	b, err := a.n.bucket(policy.Export)
	if err != nil {
		return 0, err
	}
	if a.n.opt.Export == nil {
		return 0, errors.New("this node has no export format")
	}
	to, wait := a.due(policy.SegmentAge)
	a.mu.Lock()
	to = max(to, a.flushTo)
	a.mu.Unlock()
	if to, wait = a.decided(to, wait); s.export.Planned == nil && from >= to {
		return wait, nil
	}
	if wait, ok := a.mayWrite(); !ok {
		return wait, nil
	}
	h, err := a.claim()
	if err != nil {
		return 0, err
	}
	e := &export{a: a, b: b, header: h, plan: s.export.Planned}
	if err := b.write(a.ctx, func(buf *bytes.Buffer) error {
		if e.plan != nil {
			return e.repeat(buf)
		}
		if !a.retains(from, to) {
			return nil
		}
		if err := e.encodeNew(buf, from, to); err != nil {
			return err
		}
		if err := a.skipTo(e.plan.First); err != nil {
			return err
		}
		if err := e.commitPlan(); err != nil {
			return err
		}
		return b.put(a.ctx, OpExport, e.key(), buf.Bytes())
	}); err != nil || e.plan == nil {
		return again, err
	}
	return again, a.editExport(gap{e.plan.First, e.plan.End, e.plan.Lacks}, func(s *exportState) {
		s.End, s.Planned = e.plan.End, nil
	})
}

// ErrNoExport is an error of FlushExport.
var ErrNoExport = errors.New("the stream has no policy with the key export, or has never had a message")

// FlushExport makes the messages below limit due for export, in the stream with the given queue ID. It returns
// their end, and how many of them still wait. A new leader forgets the request, so the caller repeats it with that
// end until none waits.
func (n *Node) FlushExport(id, limit uint64) (end, waiting uint64, err error) {
	a := n.openStream(id)
	if a == nil {
		return 0, 0, ErrNoExport
	}
	local, jumps, writable := a.store.Status(), a.store.Jumps(), n.writable()
	end = min(limit, local.End)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.policy.Export == "" {
		return 0, 0, ErrNoExport
	}
	if end > a.flushTo {
		a.flushTo = end
		a.Wake()
	}
	waiting = jumps.Messages(max(a.export.End, local.Start), end)
	switch f := a.failures[OpExport]; {
	case waiting == 0:
	case !writable:
		err = errors.New("the archive is read-only; run leveret doctor")
	case f != nil:
		err = fmt.Errorf("the export has failed, and the node retries; run leveret doctor: %s", f.Error)
	}
	return end, waiting, err
}

// gap says how many messages of a range of offsets will never be exported.
type gap struct{ first, end, count uint64 }

// skipTo begins the export at offset, or accounts for the messages below offset that it has not reached.
func (a *streamArchive) skipTo(offset uint64) error {
	var missed gap
	if _, s := a.snapshot(); s.hasExport {
		from := s.export.next()
		if from >= offset {
			return nil
		}
		missed = gap{from, offset, a.store.Jumps().Messages(from, offset)}
	}
	return a.editExport(missed, func(s *exportState) { s.Skipped = offset })
}

// editExport commits a change of the export's progress together with the gap that it leaves; see invariant 7.
// Only the export job calls it.
func (a *streamArchive) editExport(missed gap, edit func(*exportState)) error {
	_, s := a.snapshot()
	if edit(&s.export); missed.count > 0 {
		s.export.Missed, s.export.MissedAt = s.export.Missed+missed.count, a.n.clock.Now().UnixMilli()
	}
	if err := a.commit(encodeValue(exportKey, s.export)); err != nil {
		return err
	}
	a.reportGap(missed, "retention or a client has removed them, or they are corrupt")
	a.mu.Lock()
	defer a.mu.Unlock()
	a.export, a.hasExport = s.export, true
	a.skipAttachedInExport() // an attachment may have overtaken the commit
	a.Wake()
	return nil
}

func (a *streamArchive) reportGap(missed gap, cause string) {
	if missed.count > 0 {
		a.n.exportMissed.Add(missed.count)
		a.n.opt.Logger.Warn("messages are missing from a stream's export; run leveret doctor for the fix",
			"vhost", a.name.VHost, "stream", a.name.Stream, "messages", missed.count, "first_offset", missed.first,
			"last_offset", missed.end-1, "cause", cause)
	}
}

// reportDeletion reports the messages below end that were not exported, if the leadership has ended with err
// because the stream is deleted. They include those of a file whose upload was not confirmed.
func (a *streamArchive) reportDeletion(err error, start, end uint64) {
	policy, s := a.snapshot()
	if s.hasExport {
		start = s.export.next()
	}
	jumps := a.store.Jumps()
	missed := gap{start, end, jumps.Messages(start, end)}
	if p := s.export.Planned; p != nil {
		missed.first, missed.count = p.First, missed.count+jumps.Messages(p.First, p.End)
	}
	// A replica ends its leadership without saying why.
	if policy.Export == "" || missed.count == 0 || !errors.Is(err, stream.ErrDeleted) && a.n.meta.Exists(a.id) {
		return
	}
	a.reportGap(missed, "the stream was deleted")
	a.n.deletedGap.Store(&ExportGap{VHost: a.name.VHost, Stream: a.name.Stream,
		Messages: s.export.Missed + missed.count, Time: a.n.clock.Now()})
}

// export is one attempt to write a file.
type export struct {
	a       *streamArchive
	b       *bucket
	header  header
	plan    *plannedFile // nil until the range is known
	scratch []byte
}

// file has the plan's epoch in its ID, so a restored stream does not replace the files of its original.
func (e *export) file() ExportFile {
	id := fmt.Sprintf("%s%012x", cmp.Or(e.plan.ID, e.header.ID), e.plan.Epoch)
	return ExportFile{VHost: e.a.name.VHost, Stream: e.a.name.Stream, ID: id, First: e.plan.First, End: e.plan.End,
		Time: time.UnixMilli(e.plan.Time).UTC()}
}

func (e *export) key() string { return e.a.n.opt.Export.Key(e.file()) }

func (e *export) commitPlan() error {
	return e.a.editExport(gap{}, func(s *exportState) { s.Planned = e.plan })
}

// intact returns how many offsets of p are not lost to corruption.
func intact(p stream.Page) (count uint64) {
	for b := range p.Batches() {
		if b.Format != stream.FormatLost {
			count += b.End() - b.Offset
		}
	}
	return count
}

// encodeNew encodes the messages from the offset from on, and sets e.plan to their range. The file ends
// at to, when it is full, or before the first message of another day.
func (e *export) encodeNew(buf *bytes.Buffer, from, to uint64) error {
	p, err := e.a.store.NextWithLost(e.a.ctx, from, &e.scratch)
	if err != nil {
		return err
	}
	e.plan = &plannedFile{First: p.Offset, End: p.Offset, Epoch: e.header.Epoch, ID: e.header.ID}
	for b := range p.Batches() {
		e.plan.Time = b.Time
		break
	}
	encoder := e.a.n.opt.Export.NewEncoder(buf, e.file())
	// A page starts elsewhere only if total retention has overtaken the export.
	for input := 0; p.Offset == e.plan.End; {
		sameDay := p.Before(endOfDay(p, e.plan.Time))
		if err := encoder.Encode(sameDay); err != nil {
			return err
		}
		e.plan.Lacks += sameDay.End - p.Offset - intact(sameDay)
		e.plan.End, input = sameDay.End, input+len(p.Data)
		if sameDay.End < p.End || !e.a.retains(p.End, to) || input >= maxExportInput || buf.Len() >= objectBytes {
			break
		}
		if p, err = e.a.store.NextWithLost(e.a.ctx, p.End, &e.scratch); err != nil {
			return err
		}
	}
	return encoder.Close()
}

// endOfDay returns the first offset of p that was appended on another day than the time ms, or p.End.
func endOfDay(p stream.Page, ms int64) uint64 {
	for b := range p.Batches() {
		if b.Time != 0 && b.Time/millisPerDay != ms/millisPerDay { // lost messages have no time
			return b.Offset
		}
	}
	return p.End
}

// repeat writes the planned file again. If total retention has removed some of its messages, a file that
// an earlier attempt has written is better, and stays.
func (e *export) repeat(buf *bytes.Buffer) error {
	encoder := e.a.n.opt.Export.NewEncoder(buf, e.file())
	next, written := e.plan.First, uint64(0)
	for next < e.plan.End && e.a.store.Status().Start < e.plan.End {
		p, err := e.a.store.NextWithLost(e.a.ctx, next, &e.scratch)
		if err != nil {
			return err
		}
		if p.Offset >= e.plan.End {
			break
		}
		p = p.Before(e.plan.End)
		if err := encoder.Encode(p); err != nil {
			return err
		}
		next, written = p.End, written+intact(p)
	}
	if err := encoder.Close(); err != nil {
		return err
	}
	if lacks := e.plan.End - min(e.plan.First+written, e.plan.End); lacks > e.plan.Lacks {
		// Credentials that may only write must not stop the export at a file of which nothing is left.
		if exists, err := e.exists(); exists || err != nil && (written > 0 || CauseOf(err) != Denied) {
			return err
		}
		e.plan = new(*e.plan) // snapshots share the old one
		e.plan.Lacks = lacks
		if err := e.commitPlan(); err != nil {
			return err
		}
	}
	if written == 0 {
		return nil
	}
	err := e.b.put(e.a.ctx, OpExport, e.key(), buf.Bytes())
	if err != nil && CauseOf(err) != Unreachable && CauseOf(err) != Throttled {
		if exists, _ := e.exists(); exists { // a write-once bucket refuses to replace an earlier attempt
			return nil
		}
	}
	return err
}

func (e *export) exists() (exists bool, err error) {
	key := e.key()
	err = e.b.list(e.a.ctx, OpExport, key, func(found string) { exists = exists || found == key })
	return exists, err
}

// ExportFormat names and encodes exported files; see package archive/export.
type ExportFormat interface {
	// Key returns the key of a file. It must depend on f alone, so that a retry replaces the file.
	Key(f ExportFile) string
	// NewEncoder starts a file, whose End is not known yet. Writes to w go to memory.
	NewEncoder(w io.Writer, f ExportFile) ExportEncoder
}

// ExportEncoder writes one exported file.
type ExportEncoder interface {
	// Encode writes the messages of p, whose batches all belong to the file. It does not keep p.Data.
	// It should fail only if w does, because an error stops the stream's export and local retention.
	Encode(p stream.Page) error
	// Close completes the file.
	Close() error
}

// ExportFile identifies an exported file.
type ExportFile struct {
	VHost, Stream string
	// ID distinguishes the stream from all others of that name, also from its copies, and rises when the
	// leader changes. It consists of hexadecimal digits.
	ID         string
	First, End uint64 // the offset of the first message, and the offset after the last
	// Time is when the first message was appended, in UTC. All messages of a file have the same date.
	Time time.Time
}
