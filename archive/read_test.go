package archive

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// slowStore takes 50 ms for each download.
type slowStore struct{ ObjectStore }

func (s slowStore) Get(ctx context.Context, key string, offset int64, dst []byte) error {
	time.Sleep(50 * time.Millisecond)
	return s.ObjectStore.Get(ctx, key, offset, dst)
}

// Each message of runLargeStream is a chunk.
const (
	chunksPerBlock = 8
	cachedBlocks   = CacheBytes / blockBytes
)

// runLargeStream calls f with a stream whose archive has the given number of full blocks.
func runLargeStream(t *testing.T, blocks int, f func(t *testing.T, s *testStream)) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.store.SetLimits(stream.Limits{SegmentBytes: blockBytes - 2000}) // each segment becomes an object
		s.lead(archiveEverything)
		body := make([]byte, blockBytes/chunksPerBlock-100)
		for offset := range uint64(blocks*chunksPerBlock + 1) {
			if err := s.store.Append(&stream.Record{Offset: offset, Time: time.Now().UnixMilli(), Count: 1,
				Route: []byte{0, 0}, Body: body}); err != nil {
				t.Fatal(err)
			}
			s.store.Commit(offset + 1)
			synctest.Wait()
		}
		if start := s.store.Status().LocalStart; int(start) != blocks*chunksPerBlock || len(s.bucket.keys()) != blocks {
			t.Fatalf("the local start is %d, and the store has %d objects", start, len(s.bucket.keys()))
		}
		s.node.buckets["cold"].store = slowStore{s.bucket}
		f(t, s)
	})
}

func (s *testStream) downloadedBlocks() int {
	return int((s.node.buckets["cold"].snapshot().DownloadedBytes + blockBytes/2) / blockBytes)
}

func TestReadersTakeTurnsInTheCache(t *testing.T) {
	const readers = 2 * cachedBlocks
	runLargeStream(t, readers, func(t *testing.T, s *testStream) {
		var all sync.WaitGroup
		for reader := range uint64(readers) {
			all.Go(func() {
				var buf []byte
				for offset := reader * chunksPerBlock; offset < (reader+1)*chunksPerBlock; offset++ {
					if p, err := s.store.Next(t.Context(), offset, &buf); err != nil || p.Offset != offset {
						t.Errorf("offset %d: got %d, %v", offset, p.Offset, err)
					}
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		if all.Wait(); s.downloadedBlocks() > readers*5/4 {
			t.Errorf("reading %d blocks took %d downloads", readers, s.downloadedBlocks())
		}
	})
}

// poll reads a page as a Kafka fetch does, and reports whether it has got one.
func (s *testStream) poll(p *Poller, offset uint64, buf *[]byte) bool {
	ctx, cancel := context.WithTimeout(p.Context(), 20*time.Millisecond)
	defer cancel()
	_, err := s.store.Next(ctx, offset, buf)
	return err == nil
}

// Each block stands for a partition, and each page needs two fetches.
//
//tier:slow
func TestSlowPollerDownloadsEachBlockOnce(t *testing.T) {
	const blocks = 2 * cachedBlocks
	runLargeStream(t, blocks, func(t *testing.T, s *testStream) {
		var buf []byte
		var halves [blocks]uint64
		p := NewPoller(t.Context())
		for left := blocks * 2 * chunksPerBlock; left > 0; time.Sleep(15 * time.Second) {
			for i, n := range halves {
				if n < 2*chunksPerBlock && s.poll(p, uint64(i)*chunksPerBlock+n/2, &buf) {
					if halves[i], left = n+1, left-1; n%2 == 1 {
						p.Consumed()
					}
				}
				p.Postpone()
			}
		}
		if s.downloadedBlocks() > blocks*5/4 { // read-ahead repeats a few, because the blocks are of one stream
			t.Errorf("reading %d blocks took %d downloads", blocks, s.downloadedBlocks())
		}
	})
}

// A consumer can pause the partitions whose blocks fill the cache.
//
//tier:slow
func TestPollerWithNothingToReadGetsATurn(t *testing.T) {
	const blocks = cachedBlocks + 2
	runLargeStream(t, blocks, func(t *testing.T, s *testStream) {
		var buf []byte
		p := NewPoller(t.Context())
		for block := range uint64(blocks) {
			for began := time.Now(); !s.poll(p, block*chunksPerBlock, &buf); {
				if time.Since(began) > 2*turnTime {
					t.Fatalf("block %d has not arrived", block)
				}
			}
		}
	})
}

//tier:slow
func TestSlowReadersDoNotKeepTheCache(t *testing.T) {
	const blocks = cachedBlocks + 8
	runLargeStream(t, blocks, func(t *testing.T, s *testStream) {
		var buf []byte
		began := time.Now()
		for block := range uint64(blocks) {
			if _, err := s.store.Next(t.Context(), block*chunksPerBlock, &buf); err != nil {
				t.Fatal(err)
			}
		}
		if size, _, _ := s.node.cache.stats(); size > CacheBytes || time.Since(began) > 3*time.Second {
			t.Errorf("the reads took %v, and the cache has %d bytes", time.Since(began), size)
		}
	})
}

// A Kafka fetch reads its remaining partitions after its time for downloads is up.
func TestCachedBlocksNeedNoTime(t *testing.T) {
	runLargeStream(t, 1, func(t *testing.T, s *testStream) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		var buf []byte
		if _, err := s.store.Next(ctx, 0, &buf); !errors.Is(err, context.Canceled) {
			t.Fatalf("the first read returned %v", err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		for range 20 {
			if _, err := s.store.Next(ctx, 0, &buf); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// runTimedStream calls f with a stream that has one object for each of the offsets 0 to 7. The time of a
// message is its offset plus one. change modifies the descriptor of offset 4, or returns false to lose it.
func runTimedStream(t *testing.T, change func(*descriptor) bool, f func(t *testing.T, s *testStream)) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.lead(archiveEverything)
		for offset := range uint64(8) {
			if err := s.store.Append(&stream.Record{Offset: offset, Time: 1 + int64(offset), Count: 1,
				Route: []byte{0, 0}, Body: fmt.Append(nil, offset)}); err != nil {
				t.Fatal(err)
			}
			s.store.Commit(offset + 1)
			synctest.Wait()
		}
		_, state := s.archive.(*streamArchive).snapshot()
		s.resign()
		d := state.objects[4]
		if delete(s.values, d.valueKey()); change(d) {
			s.values[d.valueKey()] = encodeValue(d.valueKey(), d).Data
		}
		s.lead(archiveEverything)
		f(t, s)
	})
}

func TestSearchPassesAnObjectOfLostMessages(t *testing.T) {
	withoutTime := func(d *descriptor) bool { d.Blocks[0].Newest = 0; return true }
	runTimedStream(t, withoutTime, func(t *testing.T, s *testStream) {
		for _, want := range []uint64{0, 1, 3, 5, 6, 7} {
			if got, err := s.store.OffsetAtTime(t.Context(), 1+int64(want)); got != want || err != nil {
				t.Errorf("got offset %d and %v, want %d", got, err, want)
			}
		}
	})
}

func TestSearchDoesNotSkipALostDescriptor(t *testing.T) {
	runTimedStream(t, func(*descriptor) bool { return false }, func(t *testing.T, s *testStream) {
		if got, err := s.store.OffsetAtTime(t.Context(), 5); !errors.Is(err, stream.ErrArchive) {
			t.Errorf("the search for offset 4 returned %d and %v", got, err)
		}
		for _, want := range []uint64{3, 6} {
			if got, err := s.store.OffsetAtTime(t.Context(), 1+int64(want)); got != want || err != nil {
				t.Errorf("got offset %d and %v, want %d", got, err, want)
			}
		}
	})
}
