package endurance

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
)

var heapDir = flag.String("heap", "", "directory for a heap profile of each measurement; add -memprofilerate=1")

// resource is something that a node must not use more and more of.
type resource int

const (
	heap resource = iota
	goroutines
	files
	diskBytes
	resourceCount
)

func (r resource) String() string {
	return [...]string{"bytes of heap", "goroutines", "files", "bytes on disk"}[r]
}

// usage is the average of the nodes. The heap and the goroutines include a constant part for the test itself.
type usage [resourceCount]int64

func (w *world) measure(label string) (u usage) {
	for _, n := range w.nodes {
		err := filepath.WalkDir(n.Dir(), func(_ string, entry fs.DirEntry, err error) error {
			var info fs.FileInfo
			if err == nil {
				info, err = entry.Info()
			}
			if errors.Is(err, fs.ErrNotExist) { // the node is running
				return nil
			} else if err == nil {
				if u[files]++; !info.IsDir() {
					u[diskBytes] += info.Size()
				}
			}
			return err
		})
		if err != nil {
			w.t.Fatal(err)
		}
	}
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its items for two collections
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	u[heap], u[goroutines] = int64(m.HeapAlloc), int64(runtime.NumGoroutine())
	for r := range u {
		u[r] /= int64(len(w.nodes))
	}
	w.t.Logf("%s: %v", label, u)
	if *heapDir != "" {
		w.saveHeap(label)
	}
	return u
}

func (w *world) saveHeap(label string) {
	name := strings.NewReplacer("/", "-", " ", "-").Replace(fmt.Sprint(w.t.Name(), "-", label, ".pprof"))
	f, err := os.Create(filepath.Join(*heapDir, name))
	if err == nil {
		err = errors.Join(pprof.WriteHeapProfile(f), f.Close())
	}
	if err != nil {
		w.t.Fatal(err)
	}
}
