package persistence

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"testing/iotest"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// checkBackup returns the queues in which a backup and its verification find corruption. Both must agree.
func checkBackup(t *testing.T, s *Store) string {
	t.Helper()
	var out bytes.Buffer
	var checks [2]Checker
	if err := s.Backup(t.Context(), &out, &checks[0]); err != nil {
		t.Fatal(err)
	}
	if err := Verify(&out, &checks[1]); err != nil {
		t.Fatal(err)
	}
	var groups [2][]uint64
	for i := range checks {
		for _, c := range checks[i].Corruptions() {
			groups[i] = append(groups[i], c.Group)
		}
	}
	if fmt.Sprint(groups[0]) != fmt.Sprint(groups[1]) {
		t.Fatalf("the backup finds %v, and its verification %v", groups[0], groups[1])
	}
	return fmt.Sprint(groups[0])
}

func TestBackupFindsCorruptRecords(t *testing.T) {
	for _, tt := range []struct {
		name    string
		index   uint64 // of the message in queue 7
		at      int64  // from the start of its record
		settled bool
		want    string
	}{
		{"sealed payload", 5, 60, false, "[7]"},
		{"sealed header", 5, 1, false, "[7]"},
		{"sealed, but consumed", 5, 60, true, "[]"},
		{"segment header", 1, -segHeaderSize, false, "[0]"},
		{"newest payload", 300, 60, false, "[7]"},
		{"newest header", 300, 1, false, "[0]"},
		{"newest, although consumed", 300, 60, true, "[7]"}, // recovery would refuse the batch
	} {
		t.Run(tt.name, func(t *testing.T) {
			fs := memfs.New()
			l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
			defer l.Close()
			for i := uint64(1); i <= 300; i++ {
				await(t, l, w.publish([]uint64{7, i}, 0, "", 100))
			}
			s, pos := newTestStore(t, fs, l), w.live[pair{7, tt.index}].pos
			if got := checkBackup(t, s); got != "[]" {
				t.Fatalf("an intact log has the findings %s", got)
			}
			if flipBit(t, fs, segmentName(segmentOf(pos)), int64(offsetOf(pos))+tt.at); tt.settled {
				w.settle(7, tt.index, tt.index)
			}
			if got := checkBackup(t, s); got != tt.want {
				t.Errorf("findings in %s, want %s", got, tt.want)
			}
		})
	}
}

// A flipped bit in a chunk costs exactly that chunk, and one in the seal nothing.
func TestCheckOfStreamFile(t *testing.T) {
	const chunks, chunkSize = 3, chunkHeaderSize + 100
	for _, sealed := range []bool{false, true} {
		fs := memfs.New()
		streams, _ := OpenStreams(fs, false, slog.New(slog.DiscardHandler))
		files, err := streams.Open(1, false)
		for i := uint64(0); err == nil && (i < chunks || sealed && i == chunks); i++ {
			page := stream.Page{Offset: i, End: i + 1, Data: bytes.Repeat([]byte("Chnk"), 25)}
			err = files.Append([]stream.Chunk{{Page: page}}, i == chunks)
		}
		whole, _ := readFile(fs, streamName(1, 1), 1<<20)
		if err != nil || len(whole) == 0 {
			t.Fatal(err)
		}
		for at := range whole {
			var c Checker
			from := iotest.HalfReader(bytes.NewReader(flipped(whole, at)))
			if err := c.file(streamName(1, 1), int64(len(whole)), from); err != nil {
				t.Fatal(err)
			}
			var want stream.Ranges
			if i := uint64(at-streamHeaderSize) / chunkSize; at >= streamHeaderSize && i < chunks {
				want = want.With(stream.Range{First: i, End: i + 1})
			}
			lost := c.Streams[1].Claimed.Without(c.Streams[1].Intact...)
			if fmt.Sprint(lost) != fmt.Sprint(want) || (len(c.found) > 0) != (at < streamHeaderSize) {
				t.Fatalf("sealed=%t, byte %d: %v are lost, want %v; findings: %v", sealed, at, lost, want, c.found)
			}
		}
	}
}
