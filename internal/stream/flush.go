package stream

import "slices"

// scheduleIfDue asks a worker to flush if enough is committed, or to finish a Trim. s.mu must be
// held.
func (s *Store) scheduleIfDue() {
	if s.files == nil {
		return
	}
	due := s.forced || s.trimPending
	if !due && s.buffered >= s.stores.opt.FlushBytes {
		committed := 0
		for _, c := range s.chunks[:s.chunksBelow(s.committed)] {
			committed += cap(c.Data)
		}
		due = committed >= s.stores.opt.FlushBytes
	}
	if due {
		s.stores.schedule(s)
	}
}

// force asks a worker to flush all messages, once they are committed.
func (s *Store) force() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forcings++
	if s.forced = true; s.committed < s.end {
		s.notifyLeader()
	}
	s.stores.schedule(s)
}

// Flush writes the committed messages to the files and tells the owner. It leaves a chunk in memory
// that also has uncommitted messages. The caller must not hold the owner's locks.
func (s *Store) Flush() error {
	if s.stores == nil {
		return nil
	}
	s.mu.Lock()
	s.forcings++
	if s.forced = true; s.wantsCommit() {
		s.notifyLeader()
	}
	s.mu.Unlock()
	defer s.stores.updateBacklog()
	return s.work()
}

// work deletes and writes files as far as the state of the Store calls for.
func (s *Store) work() error {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	defer s.updateReserve()
	s.mu.Lock()
	deleted, before, forcings := s.deleted, s.flushed, s.forcings
	s.mu.Unlock()
	if deleted {
		return s.removeFiles()
	}
	err := s.trimFiles()
	if err == nil {
		chunks := s.takeChunks()
		s.stores.reportChange(s, chunks)
		err = s.writeChunks(chunks)
	}
	s.mu.Lock()
	owner, flushed := s.owner, s.flushed
	if s.forcings == forcings { // otherwise a newer request for a forced flush is still pending
		s.forced = s.forced && len(s.chunks) > 0 && (err != nil || s.committed < s.end)
	}
	s.mu.Unlock()
	if owner != nil && flushed > before {
		owner.Flushed(flushed)
	}
	return err
}

// trimFiles deletes the files and chunks that retention has removed. It waits until a retained
// message is committed: a crash could otherwise leave no trace of the offsets that were used.
func (s *Store) trimFiles() error {
	s.mu.Lock()
	start := s.start
	due := s.trimPending && (s.committed > start || s.end == start)
	keeper, _ := s.owner.(StartKeeper)
	s.mu.Unlock()
	if !due {
		return nil
	}
	if keeper != nil { // the start of a busy stream can move during every fsync
		start = keeper.KeepStart(start, func() { s.stores.schedule(s) })
	}
	if err := s.files.Trim(start); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropChunks(s.chunksBelow(start))
	s.trimPending = s.start > start
	if len(s.chunks) > 0 { // a batch that contains the start offset still needs its record
		start = min(start, s.chunks[0].Offset)
	}
	s.flushed = max(s.flushed, start)
	return nil
}

// takeChunks closes and returns the chunks to write now. They stay readable in memory.
func (s *Store) takeChunks() []*bufferedChunk {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, size := s.chunksBelow(s.committed), 0
	for _, c := range s.chunks[:n] {
		size += cap(c.Data)
	}
	if n == 0 || !s.forced && size < s.stores.opt.FlushBytes {
		return nil
	}
	// Full chunks keep the chunk table small. What stays must not be due, because nothing else may
	// schedule a flush while publishers wait for one.
	if last := s.chunks[n-1]; !s.forced && !last.closed && cap(last.Data) < s.stores.opt.FlushBytes {
		n--
	}
	s.chunks[n-1].closed = true
	return slices.Clone(s.chunks[:n])
}

// writeChunks appends the first chunks of the buffer to the files, one segment at a time, and frees
// them.
func (s *Store) writeChunks(chunks []*bufferedChunk) error {
	for len(chunks) > 0 {
		run := []Chunk{chunks[0].Chunk}
		for len(run) < len(chunks) && !chunks[len(run)].begins {
			run = append(run, chunks[len(run)].Chunk)
		}
		if err := s.files.Append(run, chunks[0].begins); err != nil {
			return err
		}
		s.mu.Lock()
		s.dropChunks(len(run))
		s.flushed = max(s.flushed, run[len(run)-1].End)
		s.mu.Unlock()
		chunks = chunks[len(run):]
	}
	return nil
}

// removeFiles frees the memory and deletes the files of a deleted Store. s.ioMu must be held.
func (s *Store) removeFiles() error {
	s.mu.Lock()
	s.dropChunks(len(s.chunks))
	keep := s.keepFiles
	s.mu.Unlock()
	if keep || s.removed {
		return nil
	}
	if err := s.stores.opt.Directory.Remove(s.id); err != nil {
		return err
	}
	s.removed = true
	s.stores.forget(s)
	s.stores.reportChange(s, nil)
	return nil
}
