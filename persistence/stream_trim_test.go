package persistence

import "testing"

// During a backup, retention removes the newest file and messages that never reached it. The node
// crashes before the backup ends, so that file is still there, followed by a gap.
func TestStreamCrashAfterTrimDuringBackup(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 10, true)
	if _, err := x.s.streams.pin(); err != nil {
		t.Fatal(err)
	}
	if err := x.s.Trim(20); err != nil {
		t.Fatal(err)
	}
	x.next = 21
	x.mustAppend(10, 10, true)
	x.check(x.open(), 21)
}
