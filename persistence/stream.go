package persistence

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/stream"
)

const streamDir = "stream"

// Streams manages the files of all streams of a node, and implements stream.Directory. The newest
// messages of a stream are in the Log. Older messages move to the stream's own files, so that neither
// the log nor memory grows with the stream. A file is open only for the duration of one call.
type Streams struct {
	reserveFile
	fs      FS
	salvage bool
	logger  *slog.Logger
	log     atomic.Pointer[Log] // set when a Log opens with these Streams

	// removeMu is held while files leave deferredRemovals, including their deletion. It is taken before mu.
	removeMu iolock.Mutex

	mu               sync.Mutex              // guards the fields below
	unopened         map[uint64][]uint64     // for each unopened stream, the first message number of each file
	truncated        []uint64                // see Truncated
	markers          map[uint64][]tailMarker // of the unopened streams
	opened           map[uint64]*Stream
	unreadable       map[uint64]streamView // the streams whose Open has failed
	changes          int                   // in progress; see beginChange
	cut              *streamCut            // of the running backup, or nil
	pinned           bool                  // a backup is copying the files
	backups          int                   // the backups that are copying, or deleting their deferredRemovals
	deferredRemovals map[uint64][]string   // for each stream, the files to delete after the backup, in order
}

// OpenStreams lists the existing stream files. If salvage is set, Streams.Open skips and logs
// corrupt data instead of returning an error.
func OpenStreams(fsys FS, salvage bool, logger *slog.Logger) (*Streams, error) {
	names, err := fsys.ReadDir(streamDir)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", streamDir, err)
	}
	if len(names) > 0 { // a process that was killed may not have synced the name of a new file
		if err := fsys.SyncDir(streamDir); err != nil {
			return nil, fmt.Errorf("sync %s: %w", streamDir, err)
		}
	}
	s := &Streams{fs: fsys, salvage: salvage, logger: logger, unopened: map[uint64][]uint64{},
		markers: parseTailMarkers(names), opened: map[uint64]*Stream{}, deferredRemovals: map[uint64][]string{},
		unreadable: map[uint64]streamView{}}
	s.disk = fsys
	for _, name := range names { // sorted, so each stream's files are in order
		if id, first, ok := parseStreamName(name); ok {
			s.unopened[id] = append(s.unopened[id], first)
		} else if streamDir+"/"+name == reserveName {
			s.adopt()
		} else if strings.HasSuffix(name, replacementSuffix) {
			_ = fsys.Remove(streamDir + "/" + name) // it only takes space
		}
	}
	return s, nil
}

// Unopened returns, in ascending order, the IDs of the streams that have files but have not been
// opened.
func (s *Streams) Unopened() (ids []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.unopened {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// Remove implements stream.Directory.
func (s *Streams) Remove(id uint64) error {
	defer s.beginChange(id)()
	all, err := s.fs.ReadDir(streamDir)
	if err != nil {
		return fmt.Errorf("list %s: %w", streamDir, err)
	}
	var names []string
	for _, name := range all {
		if owner, _, ok := parseStreamName(name); ok && owner == id {
			names = append(names, streamDir+"/"+name)
		}
	}
	s.mu.Lock()
	opened := s.opened[id]
	delete(s.opened, id)
	delete(s.unreadable, id)
	delete(s.markers, id)
	delete(s.unopened, id)
	s.mu.Unlock()
	if opened != nil {
		opened.stopTail()
	}
	for _, m := range parseTailMarkers(all)[id] {
		if err := s.removeTail(m); err != nil {
			return err
		}
	}
	return s.remove(id, names)
}

// takeDeferredRemovals returns the files of a stream that were to be deleted after the running
// backup, and makes them the caller's responsibility.
func (s *Streams) takeDeferredRemovals(id uint64) []string {
	s.removeMu.Lock()
	defer s.removeMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	names := s.deferredRemovals[id]
	delete(s.deferredRemovals, id)
	return names
}

// remove deletes files of a stream after those of earlier calls, or defers that until a running backup has finished.
func (s *Streams) remove(id uint64, names []string) error {
	for {
		s.mu.Lock()
		held, behind := s.pinned, len(s.deferredRemovals[id]) > 0
		if held && len(names) > 0 {
			s.deferredRemovals[id] = append(s.deferredRemovals[id], names...)
		}
		s.mu.Unlock()
		if held {
			return nil
		}
		if !behind {
			return s.removeNow(names)
		}
		if err := s.removeNextDeferred(id); err != nil {
			return err
		}
	}
}

// removeNextDeferred deletes the first deferred file of a stream, or all of them if the stream is deleted.
func (s *Streams) removeNextDeferred(id uint64) error {
	s.removeMu.Lock()
	defer s.removeMu.Unlock()
	s.mu.Lock()
	names := s.deferredRemovals[id]
	if s.opened[id] != nil {
		names = names[:min(1, len(names))]
	}
	s.mu.Unlock()
	if err := s.removeNow(names); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deferredRemovals[id] = s.deferredRemovals[id][len(names):]; len(s.deferredRemovals[id]) == 0 {
		delete(s.deferredRemovals, id)
	}
	return nil
}

// removeNow durably deletes files. A crash during the call may keep any subset of them.
func (s *Streams) removeNow(names []string) error {
	if len(names) == 0 {
		return nil
	}
	var errs []error
	for _, name := range names {
		if err := s.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(append(errs, s.fs.SyncDir(streamDir))...)
}

func streamName(id, first uint64) string {
	return fmt.Sprintf("%s/%016x-%016x.seg", streamDir, id, first)
}

// StreamFiles returns a shell pattern for the files of a stream in the data directory dir.
func StreamFiles(dir string, id uint64) string {
	return filepath.Join(dir, streamDir, fmt.Sprintf("%016x-*.seg", id))
}

func parseStreamName(name string) (id, first uint64, ok bool) {
	if len(name) != 37 || name[16] != '-' || !strings.HasSuffix(name, ".seg") {
		return 0, 0, false
	}
	id, err1 := strconv.ParseUint(name[:16], 16, 64)
	first, err2 := strconv.ParseUint(name[17:33], 16, 64)
	return id, first, err1 == nil && err2 == nil
}

// Stream is the part of one stream that is stored in files, and implements stream.Files. Inside the
// files, and so in this package, a message's number is its offset plus 1.
type Stream struct {
	streams *Streams
	id      uint64
	failed  *streamFile // file that the last append failed to write; used only by Append
	trimmed []string    // files that the last Trim failed to delete; used only by Trim
	// lastTrimmed is the newest file that Trim has removed since the last append. Only Trim and
	// Append use it.
	lastTrimmed *streamFile
	// renamed is set until the last replacement is durable and the files in replaced are deleted. Only Trim and
	// replacement.Install use them.
	renamed  bool
	replaced []string
	tail     streamTail

	// renameMu is held for reading while a file is read by its name, and for writing while a replacement takes over
	// a name. It is taken before mu.
	renameMu iolock.RWMutex

	mu     sync.Mutex    // guards the fields below
	files  []*streamFile // oldest first
	loaded []*streamFile // the sealed files whose chunk tables are cached, oldest entry first
}

// streamFile describes one file of a stream. Stream.mu guards it.
type streamFile struct {
	first, next uint64     // the file holds the message numbers in [first, next)
	size        int64      // size of the header and chunks; 0 means not yet created
	oldest      int64      // timestamp of the first message; 0 for a file that was sealed at startup
	newest      int64      // timestamp of the last message, in Unix milliseconds
	sealed      bool       // the file ends with its chunk table and is immutable
	chunks      []chunkRef // for a sealed file, set only while it is in Stream.loaded

	cleaned, tombstoneEnd uint64 // see stream.Segment
}

// chunkRef is an entry of a file's chunk table.
type chunkRef struct {
	first  uint64 // number of the chunk's first message
	newest int64  // timestamp of its last message
	at     int64
}

// Segments implements stream.Files.
func (s *Stream) Segments() (all []stream.Segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		all = append(all, stream.Segment{Start: f.first - 1, End: f.next - 1, Bytes: f.size,
			Oldest: f.oldest, Newest: f.newest, Cleaned: f.cleaned, TombstoneEnd: f.tombstoneEnd})
	}
	return all
}

// Trim implements stream.Files.
func (s *Stream) Trim(start uint64) error {
	defer s.streams.beginChange(s.id)()
	if err := s.finishReplacement(); err != nil {
		return err
	}
	var detachErr error
	for _, f := range s.filesBelow(start) {
		if detachErr = s.detach(f); detachErr != nil {
			break // deleting the earlier files may free the disk
		}
		s.trimmed = append(s.trimmed, streamName(s.id, f.first))
		s.mu.Lock()
		s.lastTrimmed, s.files = f, s.files[1:]
		s.mu.Unlock()
	}
	for ; len(s.trimmed) > 0; s.trimmed = s.trimmed[1:] { // one by one and oldest first, so that a crash leaves no gap
		if err := s.streams.remove(s.id, s.trimmed[:1]); err != nil {
			return err
		}
	}
	return detachErr
}

// findLocked returns the file that holds message seq, or else the first file after it, or nil if
// there is none.
func (s *Stream) findLocked(seq uint64) *streamFile {
	i := sort.Search(len(s.files), func(i int) bool { return s.files[i].next > seq })
	if i == len(s.files) {
		return nil
	}
	return s.files[i]
}

func (s *Stream) corruptionError(f *streamFile, at int64, reason string) error {
	return &CorruptionError{File: streamName(s.id, f.first), Offset: at, Reason: reason}
}
