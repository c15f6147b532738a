package archive

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/stream"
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
	b, err := a.n.bucket(policy.Export)
	if err != nil {
		return 0, err
	}
	if a.n.opt.Export == nil {
		return 0, errors.New("this node has no export format")
	}
	from := max(s.export.End, a.store.Status().Start)
	to, wait := a.due(policy.SegmentAge)
	if s.export.Planned == nil && from >= to {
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
		if err := a.commitExport(exportState{End: s.export.End, Planned: e.plan}); err != nil {
			return err
		}
		return b.put(a.ctx, OpExport, e.key(), buf.Bytes())
	}); err != nil || e.plan == nil {
		return again, err
	}
	return again, a.commitExport(exportState{End: e.plan.End})
}

func (a *streamArchive) commitExport(s exportState) error {
	if err := a.commit(encodeValue(exportKey, s)); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.export = s
	a.Wake()
	return nil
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
	id := fmt.Sprintf("%s%012x", e.header.ID, e.plan.Epoch)
	return ExportFile{VHost: e.a.name.VHost, Stream: e.a.name.Stream, ID: id, First: e.plan.First, End: e.plan.End,
		Time: time.UnixMilli(e.plan.Time).UTC()}
}

func (e *export) key() string { return e.a.n.opt.Export.Key(e.file()) }

// encodeNew encodes the messages from the offset from on, and sets e.plan to their range. The file ends
// at to, when it is full, or before the first message of another day.
func (e *export) encodeNew(buf *bytes.Buffer, from, to uint64) error {
	p, err := e.a.store.Next(e.a.ctx, from, &e.scratch)
	if err != nil {
		return err
	}
	e.plan = &plannedFile{First: p.Offset, End: p.Offset, Epoch: e.header.Epoch}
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
		e.plan.End, input = sameDay.End, input+len(p.Data)
		if sameDay.End < p.End || !e.a.retains(p.End, to) || input >= maxExportInput || buf.Len() >= objectBytes {
			break
		}
		if p, err = e.a.store.Next(e.a.ctx, p.End, &e.scratch); err != nil {
			return err
		}
	}
	return encoder.Close()
}

// endOfDay returns the first offset of p that was appended on a later day than the time ms, or p.End.
func endOfDay(p stream.Page, ms int64) uint64 {
	for b := range p.Batches() {
		if b.Time/millisPerDay > ms/millisPerDay {
			return b.Offset
		}
	}
	return p.End
}

// repeat writes the planned file again. If total retention has removed some of its messages, a file that
// an earlier attempt has written is better, and stays.
func (e *export) repeat(buf *bytes.Buffer) error {
	encoder := e.a.n.opt.Export.NewEncoder(buf, e.file())
	next, complete, empty := e.plan.First, true, true
	for next < e.plan.End && e.a.store.Status().Start < e.plan.End {
		p, err := e.a.store.Next(e.a.ctx, next, &e.scratch)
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
		next, complete, empty = p.End, complete && p.Offset <= next, false
	}
	if err := encoder.Close(); err != nil || empty {
		return err
	}
	if !complete || next < e.plan.End {
		exists := false
		err := e.b.list(e.a.ctx, OpExport, e.key(), func(string) { exists = true })
		if err != nil || exists {
			return err
		}
	}
	return e.b.put(e.a.ctx, OpExport, e.key(), buf.Bytes())
}
