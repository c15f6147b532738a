package persistence

import (
	"bytes"
	"math/rand/v2"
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
		if f.Close(); err != nil || !bytes.Equal(got, data[r[0]:min(int(r[1]), len(data))]) {
			t.Errorf("range %v: %d bytes, %v", r, len(got), err)
		}
	}
}
