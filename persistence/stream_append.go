package persistence

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/leveretmq/leveret/internal/stream"
)

// Append implements stream.Files. After an error, it may be called again with the same or later
// chunks.
func (s *Stream) Append(chunks []stream.Chunk, begin bool) (err error) {
	if chunks = chunksFrom(chunks, s.tail.adopted); len(chunks) == 0 {
		return nil
	}
	defer s.streams.beginChange(s.id)()
	if s.tail.marker.size > 0 && !begin {
		if chunks, err = s.adopt(chunks); len(chunks) == 0 {
			return err
		}
	}
	if err := s.dropTail(); err != nil {
		return err
	}
	if err := s.appendChunks(chunks, begin); err != nil {
		return err
	}
	s.beginTail(s.last(), chunks)
	return nil
}

// appendChunks is the ordinary append, which writes the chunks.
func (s *Stream) appendChunks(chunks []stream.Chunk, begin bool) error {
	first := chunks[0].Offset + 1
	if err := s.rollBackFailedAppend(); err != nil {
		return err
	}
	// A backup may keep a trimmed file on disk, and recovery accepts a gap only after a sealed file.
	if err := s.seal(s.lastTrimmed); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.lastTrimmed = nil
	f := s.last()
	if f != nil && first < f.next {
		return fmt.Errorf("append to %s: offset %d already exists", streamName(s.id, f.first), first-1)
	}
	if f == nil || f.sealed || begin || first > f.next {
		if err := s.seal(f); err != nil {
			return err
		}
		f = &streamFile{first: first, next: first}
	}
	// Readers must not see the new chunks before they are durable.
	added := streamFile{first: f.first, size: f.size, next: f.next, oldest: f.oldest}
	err := s.write(f, func(put func([]byte) error) error {
		return added.writeChunks(put, s.id, chunks)
	})
	if err != nil {
		// After a failed fsync, the page cache may keep chunks that never reach the disk, and a restarted
		// process would take them for durable. If the rollback fails too, the next append repeats it.
		_ = s.rollBackFailedAppend()
		return fmt.Errorf("append to %s: %w", streamName(s.id, f.first), err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.size == 0 {
		s.files = append(s.files, f)
	}
	f.chunks = append(f.chunks, added.chunks...)
	f.size, f.next, f.oldest, f.newest = added.size, added.next, added.oldest, added.newest
	return nil
}

// rollBackFailedAppend removes what a failed append left on disk. If retention has dropped the
// failed messages, the next append starts a new file, and recovery would then report the leftovers
// in the older file as corruption.
func (s *Stream) rollBackFailedAppend() error {
	f := s.failed
	if f == nil {
		return nil
	}
	var err error
	if f.size > 0 {
		err = s.truncate(f)
	} else { // even during a backup, whose copy would look corrupt too
		err = s.streams.removeNow([]string{streamName(s.id, f.first)})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // retention may have deleted the file since
		return fmt.Errorf("roll back a failed append to %s: %w", streamName(s.id, f.first), err)
	}
	s.failed = nil
	return nil
}

// truncate removes everything after the last chunk of a file.
func (s *Stream) truncate(f *streamFile) error {
	file, err := s.streams.fs.OpenFile(streamName(s.id, f.first), false)
	if err != nil {
		return err
	}
	return errors.Join(file.Truncate(f.size), file.Close())
}

// last returns the newest file, or nil if there is none.
func (s *Stream) last() *streamFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.files) == 0 {
		return nil
	}
	return s.files[len(s.files)-1]
}

// writeChunks writes chunks with their headers, and records them in f.
func (f *streamFile) writeChunks(write func([]byte) error, id uint64, chunks []stream.Chunk) error {
	if f.size == 0 {
		if err := write(appendStreamHeader(nil, id, f.first)); err != nil {
			return err
		}
		f.size = streamHeaderSize
	}
	begin, header := f.size, make([]byte, 0, chunkHeaderSize)
	for i := range chunks {
		in := &chunks[i]
		c := streamChunk{first: in.Offset + 1, count: in.End - in.Offset, oldest: in.Oldest, newest: in.Newest,
			length: uint32(len(in.Data)), sum: checksum(in.Data), back: uint32(f.size - begin)}
		if err := write(c.append(header)); err != nil {
			return err
		}
		if err := write(in.Data); err != nil {
			return err
		}
		f.add(&c)
	}
	return nil
}

// write appends the bytes that fill produces to the file of f, and makes them durable. It creates
// the file if f is new.
func (s *Stream) write(f *streamFile, fill func(put func([]byte) error) error) (err error) {
	s.failed = f
	created := f.size == 0
	file, err := s.streams.fs.OpenFile(streamName(s.id, f.first), created)
	if !created && errors.Is(err, fs.ErrNotExist) {
		s.abandon(f)
	}
	if err != nil {
		return err
	}
	defer file.Close() // the fsync reports write errors
	at := f.size
	err = fill(func(b []byte) error {
		_, err := file.WriteAt(b, at)
		at += int64(len(b))
		return err
	})
	if err == nil {
		err = file.Datasync()
	}
	if err == nil && created {
		err = s.streams.fs.SyncDir(streamDir)
	}
	if err == nil {
		s.failed = nil
	}
	return err
}

// abandon makes the next append start a new file, because something else has deleted f. Readers
// report its messages as corrupt.
func (s *Stream) abandon(f *streamFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed, f.sealed, f.chunks = nil, true, nil
}

// seal ends a file with its chunk table.
func (s *Stream) seal(f *streamFile) error {
	if f == nil || f.sealed {
		return nil
	}
	if err := s.write(f, func(put func([]byte) error) error { return put(appendSeal(nil, f)) }); err != nil {
		return fmt.Errorf("seal %s: %w", streamName(s.id, f.first), err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f.sealed, f.chunks = true, nil
	return nil
}
