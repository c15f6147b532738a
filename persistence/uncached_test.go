package persistence

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"
)

func TestUncachedReadsOfUnalignedRanges(t *testing.T) {
	fsys, data := OS(t.TempDir()), make([]byte, 20_001)
	for i := range data {
		data[i] = byte(rand.Uint32())
	}
	if err := writeFile(fsys, "f", data); err != nil {
		t.Fatal(err)
	}
	var buf []byte
	for _, r := range [][2]int64{{0, 4096}, {32, 33}, {4095, 12_289}, {9000, 20_001}, {9000, 30_000}} {
		f, err := fsys.OpenFile("f", false)
		if err != nil {
			t.Fatal(err)
		}
		got, err := readUncached(f, r[0], r[1], &buf)
		if _, err := f.WriteAt(data[1:2], 1); err != nil { // recovery goes on to repair the file
			t.Errorf("an unaligned write after the range %v: %v", r, err)
		}
		if f.Close(); err != nil || !bytes.Equal(got, data[r[0]:min(int(r[1]), len(data))]) {
			t.Errorf("range %v: %d bytes, %v", r, len(got), err)
		}
	}
}

// badSectors is a file whose bytes from..to cannot be read.
type badSectors struct {
	File
	from, to int64
}

func (badSectors) Size() (int64, error) { return 30_000, nil }

func (f badSectors) ReadAt(p []byte, at int64) (int, error) {
	if at < f.to && at+int64(len(p)) > f.from {
		return 0, syscall.EIO
	}
	return len(p), nil
}

func TestBadSectorAtEitherEndIsNoOutage(t *testing.T) {
	for file, want := range map[badSectors]error{
		{to: 4096}: errBadSector, {from: 28_672, to: 30_000}: errBadSector, {to: 30_000}: syscall.EIO,
	} {
		if _, err := readUncachedWithRetry(file, file.from+32, file.from+999, new([]byte)); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", file, err, want)
		}
	}
}

func TestFailedReadKeepsSeal(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(3, 10, true)
	x.s.last().cleaned = 2 // adds a part to the seal, which is read separately
	if err := x.s.seal(x.s.last()); err != nil {
		t.Fatal(err)
	}
	reads, failAt := 0, 0
	fsys := &streamReadFS{FS: x.fs, onRead: func() error {
		if reads++; reads == failAt {
			return syscall.EIO
		}
		return nil
	}}
	if _, err := openStream(fsys, false); err != nil {
		t.Fatal(err)
	}
	for i := range reads {
		reads, failAt = 0, i+1
		if _, err := openStream(fsys, false); !errors.Is(err, syscall.EIO) {
			t.Errorf("read %d: recovery returned %v, want %v", failAt, err, syscall.EIO)
		}
		s := x.open()
		if x.check(s, 1); s.last().cleaned != 2 {
			t.Fatalf("read %d: the seal is lost", failAt)
		}
	}
}
