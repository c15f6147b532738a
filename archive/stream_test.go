package archive

import (
	"context"
	"crypto/md5"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// These tests drive one archive with a leader and a store in memory. Package server tests whole nodes.

// memoryStore implements ObjectStore.
type memoryStore struct {
	mu      sync.Mutex // guards the fields below
	objects map[string][]byte
	gets    int
}

func (s *memoryStore) Put(_ context.Context, key string, data []byte, _ [md5.Size]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.objects[key] = slices.Clone(data)
	return nil
}

func (s *memoryStore) Get(_ context.Context, key string, offset int64, dst []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.HasPrefix(key, OwnersPrefix) { // only Node.Start writes a marker
		return &Error{NotFound, io.EOF}
	}
	s.gets++
	copy(dst, s.objects[key][offset:])
	return nil
}

func (s *memoryStore) keys() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.objects))
}

func (s *memoryStore) List(_ context.Context, prefix string, visit func(string) error) error {
	for _, key := range s.keys() {
		if strings.HasPrefix(key, prefix) {
			if err := visit(key); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *memoryStore) ListSizes(ctx context.Context, prefix string, visit func(string, int64) error) error {
	return s.List(ctx, prefix, func(key string) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		return visit(key, int64(len(s.objects[key])))
	})
}

func (s *memoryStore) Delete(_ context.Context, key string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.objects, key)
	return nil
}

// testStream implements stream.ArchiveLeader, Metadata and Clock.
type testStream struct {
	Metadata // nil, because the tests delete no stream
	node     *Node
	bucket   *memoryStore
	store    *stream.Store
	archive  stream.Archive

	mu        sync.Mutex // guards the fields below
	values    map[string][]byte
	maxValues int // 0 means no limit
}

func (*testStream) ReadOnly() bool                                   { return false }
func (*testStream) Resumed() Resumption                              { return "" }
func (*testStream) Exists(uint64) bool                               { return true }
func (*testStream) Describe(uint64) (Manifest, bool)                 { return Manifest{}, false }
func (*testStream) Identity() string                                 { return "" }
func (*testStream) Register(context.Context, uint64, Location) error { return nil }
func (*testStream) Protect(context.Context, string) error            { return nil }
func (*testStream) OperatorLimit(uint64) *int64                      { return nil }
func (*testStream) Now() time.Time                                   { return time.Now() }
func (*testStream) AfterFunc(d time.Duration, f func()) func() bool  { return time.AfterFunc(d, f).Stop }
func (s *testStream) Store() *stream.Store                           { return s.store }

func (s *testStream) SetValues(_ stream.Space, values []stream.Value, done func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.maxValues > 0 && len(s.values) == s.maxValues && s.values[values[0].Key] == nil {
		done(stream.ErrValueLimit)
		return
	}
	for _, v := range values {
		if s.values[v.Key] = v.Data; len(v.Data) == 0 {
			delete(s.values, v.Key)
		}
	}
	done(nil)
}

func (s *testStream) Retain(first, localStart uint64, done func(error)) {
	s.store.SetFirst(max(first, s.store.Status().Start))
	s.store.Trim(localStart)
	done(nil)
}

func (s *testStream) Attach(r stream.AttachedRange, v stream.Value, accepted func(), done func(error)) {
	accepted()
	s.SetValues(stream.SpaceArchive, []stream.Value{v}, func(error) { s.Retain(r.First, r.End, done) })
}

func runStream(t *testing.T, f func(t *testing.T, s *testStream)) {
	synctest.Test(t, func(t *testing.T) {
		s := &testStream{bucket: &memoryStore{objects: map[string][]byte{}}, values: map[string][]byte{},
			store: stream.NewMemoryStore()}
		s.node = New(Options{Stores: map[string]ObjectStore{"cold": s.bucket}, Export: plainFormat{}}, s, s)
		defer s.node.Close()
		s.store.SetLimits(stream.Limits{SegmentBytes: 1}) // each message is a segment
		f(t, s)
	})
}

// lead begins a leadership, and waits until its jobs are idle.
func (s *testStream) lead(policy stream.ArchivePolicy) {
	var values []stream.Value
	for _, key := range slices.Sorted(maps.Keys(s.values)) {
		values = append(values, stream.Value{Key: key, Data: s.values[key]})
	}
	policy.SegmentAge = time.Hour
	s.archive = s.node.Open(1, stream.Name{VHost: "/", Stream: "s"}, s, values, policy)
	synctest.Wait()
}

func (s *testStream) resign() {
	s.archive.Ended(stream.ErrUnavailable)
	synctest.Wait()
}

// write appends messages, and waits after each until the jobs are idle.
func (s *testStream) write(t *testing.T, count int) {
	for range count {
		offset := s.store.Status().End
		if err := s.store.Append(&stream.Record{Offset: offset, Time: time.Now().UnixMilli(), Count: 1,
			Route: []byte{0, 0}, Body: []byte("body")}); err != nil {
			t.Fatal(err)
		}
		s.store.Commit(offset + 1)
		synctest.Wait()
	}
}

// plainFormat implements ExportFormat and ExportEncoder. Its files are empty.
type plainFormat struct{}

func (plainFormat) Key(ExportFile) string                            { return "file" }
func (f plainFormat) NewEncoder(io.Writer, ExportFile) ExportEncoder { return f }
func (plainFormat) Encode(stream.Page) error                         { return nil }
func (plainFormat) Close() error                                     { return nil }

var archiveEverything = stream.ArchivePolicy{Archive: "cold", Local: stream.Retention{MaxBytes: new(int64)}}

// A job that waited for the next message of an emptied stream would keep other streams from its writer.
func TestEmptiedStreamReleasesItsWriter(t *testing.T) {
	for _, policy := range []stream.ArchivePolicy{{Archive: "cold"}, {Export: "cold"}} {
		runStream(t, func(t *testing.T, s *testStream) {
			writers := s.node.buckets["cold"].writers
			for range writersPerStore {
				writers <- struct{}{}
			}
			s.lead(policy)
			s.write(t, 3)
			s.Retain(3, 3, func(error) {}) // as Kafka's DeleteRecords does
			for range writersPerStore {
				<-writers
			}
			if synctest.Wait(); len(writers) > 0 || len(s.bucket.keys()) > 0 {
				t.Fatalf("%+v: %d writers are busy, and the store has %v", policy, len(writers), s.bucket.keys())
			}
			if s.write(t, 2); len(s.bucket.keys()) != 1 {
				t.Errorf("%+v: the store has %v after new messages", policy, s.bucket.keys())
			}
		})
	}
}

func TestLostDescriptorKeepsItsObject(t *testing.T) {
	for lost := range uint64(4) {
		runStream(t, func(t *testing.T, s *testStream) {
			s.lead(archiveEverything)
			s.write(t, 5)
			s.resign()
			delete(s.values, (&descriptor{Blocks: []block{{End: lost + 1}}}).valueKey())
			if s.lead(archiveEverything); len(s.bucket.keys()) != 4 {
				t.Errorf("without the descriptor of offset %d, the store has only %v", lost, s.bucket.keys())
			}
		})
	}
}

func TestLostFirstOffsetKeepsTheArchive(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.lead(archiveEverything)
		s.write(t, 5)
		s.resign()
		s.store = stream.NewMemoryStore() // recovery finds the newest segment, but not the first offset
		s.store.Trim(4)
		s.write(t, 1)
		s.lead(archiveEverything)
		var buf []byte
		if p, err := s.store.Read(0, &buf); err != nil || p.Offset != 0 || len(s.bucket.keys()) != 4 {
			t.Errorf("the first page starts at %d (%v), and the store has %v", p.Offset, err, s.bucket.keys())
		}
	})
}

func TestFullStreamUploadsNothing(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.maxValues = 3 // the header and two descriptors
		s.lead(archiveEverything)
		s.write(t, 6)
		<-time.After(30 * time.Minute)
		status, _ := s.node.Stream(1)
		uploaded := s.node.buckets["cold"].snapshot().UploadedObjects
		if uploaded != 3 || status.LocalStart != 2 || len(status.Failures) != 1 {
			t.Fatalf("after %d uploads, the status is %+v", uploaded, status)
		}
		s.Retain(2, 2, func(error) {})
		<-time.After(time.Minute)
		if status, _ = s.node.Stream(1); status.ArchivedEnd != 5 {
			t.Errorf("after total retention has made room, the status is %+v", status)
		}
	})
}

// Kafka's DeleteRecords can move the start into a batch, which an object holds whole.
func TestStartWithinABatch(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		batch := stream.Batch{Time: time.Now().UnixMilli(), Count: 5, Format: stream.FormatLost}
		if err := s.store.Append(new(batch.Record(nil))); err != nil {
			t.Fatal(err)
		}
		s.store.Trim(3)
		s.write(t, 2)
		s.lead(archiveEverything)
		s.resign()
		s.lead(archiveEverything)
		p, err := s.store.NextWithLost(t.Context(), 3, new([]byte))
		if status := s.store.Status(); err != nil || p.Offset > 3 || p.End < 5 || status.Start != 3 ||
			status.LocalStart != 6 {
			t.Errorf("read the offsets %d to %d (%v), and the status is %+v", p.Offset, p.End, err, status)
		}
	})
}

func TestCorruptMessagesAreAnExportGap(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		batch := stream.Batch{Time: time.Now().UnixMilli(), Count: 5, Format: stream.FormatLost}
		if err := s.store.Append(new(batch.Record(nil))); err != nil {
			t.Fatal(err)
		}
		s.write(t, 2)
		s.lead(stream.ArchivePolicy{Export: "cold"})
		if status, _ := s.node.Stream(1); status.ExportMissed != 5 {
			t.Errorf("the status is %+v", status)
		}
	})
}

func TestMinimumSizeIncludesTheArchive(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.write(t, 1)
		policy := archiveEverything
		policy.Total = stream.Retention{MaxBytes: new(s.store.Status().Bytes + 1), IsMinimum: true}
		s.lead(policy)
		s.write(t, 4)
		s.archive.Wake()
		synctest.Wait()
		if status := s.store.Status(); status.Start != 3 || status.LocalStart != 4 {
			t.Errorf("the status is %+v, want one archived and one local message", status)
		}
	})
}

func TestStreamThatAwaitsItsExportIsFull(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.lead(stream.ArchivePolicy{Export: "none", AwaitsExport: true, Total: archiveEverything.Local})
		s.write(t, 3)
		<-time.After(3 * storeGrace)
		if status, _ := s.node.Stream(1); !status.Full || status.Start > 0 {
			t.Errorf("the status is %+v", status)
		}
	})
}

func TestStaleLimitsDeleteNothing(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		var stale atomic.Bool
		stale.Store(true)
		s.lead(stream.ArchivePolicy{Archive: "cold", Total: stream.Retention{MaxAge: time.Second}, Stale: stale.Load})
		s.write(t, 3)
		for _, want := range []uint64{0, 2} {
			if time.Sleep(time.Minute); s.store.Status().Start != want {
				t.Errorf("the stream starts at %d, want %d", s.store.Status().Start, want)
			}
			stale.Store(false)
		}
	})
}
