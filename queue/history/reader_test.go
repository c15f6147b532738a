package history

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// countingFS counts the reads of its files.
type countingFS struct {
	persistence.FS
	reads atomic.Int64
}

type countingFile struct {
	persistence.File
	fs *countingFS
}

func (fs *countingFS) OpenFile(name string, create bool) (persistence.File, error) {
	f, err := fs.FS.OpenFile(name, create)
	return countingFile{f, fs}, err
}

func (f countingFile) ReadAt(b []byte, offset int64) (int, error) {
	f.fs.reads.Add(1)
	return f.File.ReadAt(b, offset)
}

func TestReaderSharesReadsBetweenNeighbours(t *testing.T) {
	for _, c := range []struct{ count, bodyBytes, step, maxReads int }{
		{3000, 200, -1, 200}, {3000, 200, -7, 200}, {3000, 200, 1, 200},
		{10, 300 << 10, -1, 40}, // large messages have no neighbours
	} {
		synctest.Test(t, func(t *testing.T) {
			fs := &countingFS{FS: memfs.New()}
			n := startNode(t, fs, memfs.New())
			n.add("a", c.count, make([]byte, c.bodyBytes))
			n.stop()
			n = startNode(t, fs, memfs.New()) // has no messages in memory
			synctest.Wait()
			r, before := NewReader(n.store), fs.reads.Load()
			for offset := min(c.step, 0) * (c.count - 1) / c.step; 0 <= offset && offset < c.count; offset += c.step {
				m, _, err := r.Read(uint64(offset))
				if o, _ := ParseOutcome(m.Props); err != nil || o.ID != fmt.Sprint("a", offset) {
					t.Fatalf("%+v: offset %d has the ID %q, error %v", c, offset, o.ID, err)
				}
			}
			if reads := fs.reads.Load() - before; reads == 0 || int(reads) > c.maxReads {
				t.Errorf("%+v: %d reads", c, reads)
			}
		})
	}
}
