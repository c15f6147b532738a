package persistence

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// A backup copies the files by name, so none may be replaced until it has finished.
func TestReplacementWaitsForBackup(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fs := memfs.New()
	l, _ := open(t, Options{FS: fs, SegmentSize: 64 << 10})
	defer l.Close()
	s := newTestStore(t, fs, l)
	files, err := s.Streams.Open(7, false)
	must(err)
	for n := range uint64(2) {
		must(appendMessages(files, 1+n, true, []int64{5}, []uint32{3}, []byte("old")))
	}
	r, err := files.Replace(0)
	must(err)
	defer r.Close()
	must(errors.Join(r.Write(stream.Chunk{Page: stream.Page{End: 2, Data: []byte("new")}}), r.Seal(2, 1)))
	out := &hookWriter{f: func() {
		if err := r.Install(); !errors.Is(err, stream.ErrInterrupted) {
			t.Errorf("during a backup, Install returns %v", err)
		}
	}}
	must(s.Backup(t.Context(), out, new(Checker)))
	restoredLog(t, out.Bytes())
	must(errors.Join(r.Install(), files.Trim(0)))

	files, err = newTestStore(t, fs, l).Streams.Open(7, false)
	must(err)
	if all := files.Segments(); len(all) != 1 || all[0].End != 2 || all[0].Cleaned != 2 || all[0].TombstoneEnd != 1 {
		t.Errorf("after a restart the segments are %+v", all)
	}
}

type almostFullFS struct{ *memfs.FS }

func (almostFullFS) Free() (int64, error) { return replacementMargin + 2, nil }

func TestReplacementLeavesSpaceForTheLog(t *testing.T) {
	dir, err := OpenStreams(almostFullFS{memfs.New()}, false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	files, err := dir.Open(7, false)
	if err != nil || appendMessages(files, 1, true, []int64{5}, []uint32{3}, []byte("old")) != nil {
		t.Fatal("cannot write the stream:", err)
	}
	for data, fits := range map[string]bool{"ab": true, "abc": false} {
		r, err := files.Replace(0)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Write(stream.Chunk{Page: stream.Page{End: 1, Data: []byte(data)}}); (err == nil) != fits {
			t.Errorf("writing %d bytes returns %v", len(data), err)
		}
		r.Close()
	}
}
