package persistence

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/leveretmq/leveret/internal/stream"
)

// Compaction writes a temporary file, fsyncs it, and renames it over the first of the files that it replaces. That
// rename is the atomic step. The other files are deleted once it is durable, or else by recovery, which finds them
// within the range of a compacted file.

const (
	replacementSuffix = ".compacting"
	// replacementSyncBytes limits the unsynced data, which could delay the fsyncs that publishers wait for.
	replacementSyncBytes = 4 << 20
	// replacementMargin is the free space that a replacement leaves to the node's other files.
	replacementMargin = 8 << 20
	// borrowStep is how much of the reserve a replacement frees ahead of its chunks, for their framing and the seal.
	borrowStep = 32 << 10
)

// replacement implements stream.Replacement.
type replacement struct {
	s               *Stream
	name            string
	file            File // nil once it is closed
	f               streamFile
	written, synced int64
	borrowed, spent int64 // of the reserve
}

// Replace implements stream.Files.
func (s *Stream) Replace(start uint64) (stream.Replacement, error) {
	if s.streams.isBackingUp() {
		return nil, stream.ErrInterrupted
	}
	name := fmt.Sprintf("%s/%016x%s", streamDir, s.id, replacementSuffix)
	r := &replacement{s: s, name: name, f: streamFile{first: start + 1, next: start + 1}}
	r.makeRoom(0)
	file, err := s.streams.fs.OpenFile(name, true)
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("create %s: %w", name, err)
	}
	r.file = file
	return r, nil
}

// makeRoom reports whether n bytes can be written. It takes them from the reserve if the disk has only its margin left.
func (r *replacement) makeRoom(n int64) bool {
	if free, err := r.s.streams.fs.Free(); err != nil || free-n >= replacementMargin {
		return true
	}
	r.spent += n
	r.borrowed += r.s.streams.Borrow(max(r.spent+r.spent/128+borrowStep-r.borrowed, 0))
	return r.borrowed >= r.spent
}

// isBackingUp reports whether a backup needs the files unchanged, or has kept files that retention has removed.
func (s *Streams) isBackingUp() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.backups > 0
}

func (r *replacement) put(b []byte) error {
	_, err := r.file.WriteAt(b, r.written)
	if r.written += int64(len(b)); err == nil && r.written-r.synced >= replacementSyncBytes {
		r.synced, err = r.written, r.file.Datasync()
	}
	return err
}

// Write implements stream.Replacement.
func (r *replacement) Write(c stream.Chunk) error {
	if !r.makeRoom(int64(len(c.Data))) {
		return fmt.Errorf("write the compacted segment %s: %w", r.name, syscall.ENOSPC)
	}
	return r.f.writeChunks(r.put, r.s.id, []stream.Chunk{c})
}

// Seal implements stream.Replacement.
func (r *replacement) Seal(cleaned, tombstoneEnd uint64) error {
	r.f.cleaned, r.f.tombstoneEnd = cleaned, tombstoneEnd
	// An earlier attempt may have left a longer file.
	err := errors.Join(r.put(appendSeal(nil, &r.f)), r.file.Truncate(r.written), r.file.Datasync(), r.file.Close())
	r.file, r.f.sealed, r.f.chunks = nil, true, nil
	return err
}

// Install implements stream.Replacement.
func (r *replacement) Install() error {
	s, f := r.s, new(r.f)
	defer s.streams.beginChange(s.id)()
	if s.streams.isBackingUp() {
		return stream.ErrInterrupted
	}
	if err := s.rollBackFailedAppend(); err != nil { // afterwards it would truncate the new file
		return err
	}
	for _, old := range s.filesBelow(f.next - 1) {
		if old.first < f.first {
			continue
		}
		if err := s.detach(old); err != nil {
			return err
		}
	}
	s.renameMu.Lock()
	defer s.renameMu.Unlock()
	if err := s.streams.fs.Rename(r.name, streamName(s.id, f.first)); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	from, to := 0, 0
	for ; to < len(s.files) && s.files[to].first < f.next; to++ {
		if first := s.files[to].first; first < f.first {
			from++
		} else if first > f.first {
			s.replaced = append(s.replaced, streamName(s.id, first))
		}
	}
	s.files, s.renamed = slices.Replace(s.files, from, to, f), true
	return nil
}

// Close implements stream.Replacement. The next attempt or the next start deals with a file that it cannot delete.
func (r *replacement) Close() {
	if r.file != nil {
		_ = r.file.Close()
	}
	_ = r.s.streams.fs.Remove(r.name)
	if r.borrowed > 0 {
		r.s.streams.repay(r.borrowed)
	}
}

// finishReplacement makes the last Install durable, and then deletes the files that it has replaced.
func (s *Stream) finishReplacement() error {
	if !s.renamed {
		return nil
	}
	if err := s.streams.fs.SyncDir(streamDir); err != nil {
		return fmt.Errorf("sync %s: %w", streamDir, err)
	}
	if err := s.streams.remove(s.id, s.replaced); err != nil {
		return err
	}
	s.renamed, s.replaced = false, nil
	return nil
}
