package persistence

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"
)

// A backup needs the stream files of one moment, the cut, and has no time to list them then. The cut therefore only
// divides the changes of streams into earlier and later ones, by when they begin:
//
//   - The backup waits for the earlier changes that are still in progress, and includes them. They depend only on what
//     was durable before the cut, so the result is that of a faster disk.
//   - The first later change of a stream saves a view of its files. That suffices because files are not replaced or
//     deleted during a backup, and only the newest one grows. The changes of one stream never overlap.

// streamCut is the state of all streams at one moment.
type streamCut struct {
	streams *Streams
	earlier sync.WaitGroup
	views   map[uint64]*streamView // by stream ID; guarded by Streams.mu
}

// streamView is the state of one stream's files.
type streamView struct {
	id          uint64
	files       []*streamFile // may share its array with Stream.files; the newest one's size may change
	newestSize  int64
	newestLimit int64 // where the copy of the newest file ends, unless the file is shorter
	invalid     bool  // the files may have changed; guarded by Streams.mu
}

// pin defers the deletion of stream files until release is called.
func (s *Streams) pin() (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pinned {
		return nil, ErrBackupInProgress
	}
	s.pinned = true
	s.backups++
	return func() {
		s.mu.Lock()
		ids := slices.Sorted(maps.Keys(s.deferredRemovals))
		s.pinned, s.cut = false, nil
		s.mu.Unlock()
		for _, id := range ids {
			_ = s.remove(id, nil) // the stream's next removal tries again, as does retention after a restart
		}
		s.mu.Lock()
		s.backups--
		s.mu.Unlock()
	}, nil
}

// takeCut follows pin. It calls atCut, which must not block, while no change can begin.
func (s *Streams) takeCut(atCut func()) *streamCut {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = &streamCut{streams: s, views: map[uint64]*streamView{}}
	s.cut.earlier.Add(s.changes)
	atCut()
	return s.cut
}

// beginChange must precede every change of a stream's files, apart from the growth of its tail.
func (s *Streams) beginChange(id uint64) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changes++
	previous := s.cut
	if previous != nil {
		previous.viewLocked(id)
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.changes--; s.cut != nil && s.cut != previous {
			s.cut.earlier.Done()
		}
	}
}

// invalidateView makes a running backup fail if it has yet to copy a file of the stream. It follows beginChange.
func (s *Streams) invalidateView(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cut != nil && s.cut.views[id] != nil {
		s.cut.views[id].invalid = true
	}
}

// viewLocked returns the view of a stream, and saves the current one if it has none. Streams.mu must be held.
func (c *streamCut) viewLocked(id uint64) *streamView {
	if s := c.streams; c.views[id] == nil {
		v, failed := s.unreadable[id]
		if t := s.opened[id]; t != nil {
			v = t.view()
		} else if !failed {
			v = unopenedView(id, s.unopened[id], s.markers[id])
		}
		c.views[id] = &v
	}
	return c.views[id]
}

func (s *Stream) view() streamView {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := streamView{id: s.id, files: s.files, newestLimit: math.MaxInt64}
	if n := len(s.files); n > 0 {
		if v.newestSize = s.files[n-1].size; !s.files[n-1].sealed {
			v.newestLimit = v.newestSize // without a tail, a failed append or a later one
		}
	}
	return v
}

func unopenedView(id uint64, firsts []uint64, markers []tailMarker) streamView {
	v := streamView{id: id, newestLimit: math.MaxInt64}
	for _, first := range firsts {
		v.files = append(v.files, &streamFile{first: first})
	}
	if len(markers) > 0 && len(firsts) > 0 && markers[len(markers)-1].first == firsts[len(firsts)-1] {
		v.newestLimit = markers[len(markers)-1].size
	}
	return v
}

// list waits for the earlier changes, and returns the views of all streams, by ID.
func (c *streamCut) list() []*streamView {
	c.earlier.Wait()
	s := c.streams
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ids := range []iter.Seq[uint64]{maps.Keys(s.opened), maps.Keys(s.unopened), maps.Keys(s.unreadable)} {
		for id := range ids {
			c.viewLocked(id)
		}
	}
	return slices.SortedFunc(maps.Values(c.views), func(a, b *streamView) int { return cmp.Compare(a.id, b.id) })
}

// size returns the size of the files without their seals. It is 0 for a stream that is not open.
func (v *streamView) size() int64 {
	n := v.newestSize
	for i := range len(v.files) - 1 {
		n += v.files[i].size
	}
	return n
}

// copyStream copies the files of a view to the backup, and opens one at a time.
func (s *Streams) copyStream(b *backupWriter, v *streamView) error {
	for i, f := range v.files {
		limit := int64(math.MaxInt64)
		if i == len(v.files)-1 {
			limit = v.newestLimit
		}
		if err := s.copyFile(b, v, streamName(v.id, f.first), limit); err != nil {
			return err
		}
	}
	return nil
}

func (s *Streams) copyFile(b *backupWriter, v *streamView, name string, limit int64) error {
	var size int64
	file, err := s.fs.OpenFile(name, false)
	if err == nil {
		defer file.Close()
		size, err = file.Size()
	}
	s.mu.Lock()
	if v.invalid { // another file may have its name by now
		err = errors.New("this node's replica of the stream was rebuilt during the backup; try again")
	}
	s.mu.Unlock()
	switch {
	case errors.Is(err, fs.ErrNotExist): // the node has lost it, and the backup's check reports the gap
		return nil
	case err != nil:
		return fmt.Errorf("open %s: %w", name, err)
	}
	size = min(size, limit)
	return b.writeFile(name, size, io.NewSectionReader(file, 0, size))
}
