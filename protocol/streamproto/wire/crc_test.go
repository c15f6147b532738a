package wire

import (
	"bytes"
	"hash/crc32"
	"testing"
)

func TestJoinCRC(t *testing.T) {
	data := bytes.Repeat([]byte("leveret"), 200_000)
	for _, at := range []int{0, 1, 4097, 1 << 20, len(data) - 1, len(data)} {
		got := JoinCRC(crc32.ChecksumIEEE(data[:at]), crc32.ChecksumIEEE(data[at:]), uint32(len(data)-at))
		if want := crc32.ChecksumIEEE(data); got != want {
			t.Errorf("split at %d: %x, want %x", at, got, want)
		}
	}
}
