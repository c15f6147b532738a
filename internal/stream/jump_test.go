package stream

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestJumpsCountNoMessages(t *testing.T) {
	all := Jumps{}.With(Range{100, 200}).With(Range{10, 50}).With(Range{50, 90})
	got := fmt.Sprint(all.Messages(0, 205), all.Messages(20, 95), all.Messages(7, 3), all.RunBefore(205),
		all.RunBefore(200), all.RunBefore(90), all.FirstOf(199), all.FirstOf(95),
		all.Back(205, 5), all.Back(200, 12), all.Back(205, 99))
	if want := "25 5 0 {200 205} {90 100} {0 10} 100 95 200 8 0"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestJumpIsOneBatch(t *testing.T) {
	message := func(offset uint64) *Record {
		return new((&Batch{Offset: offset, Time: 1, Count: 1, Format: FormatEntries}).Record(nil))
	}
	j := JumpFrom(1, time.Unix(1<<30, 0))
	jump := new(new(JumpBatch(j, 1)).Record(nil))
	leader, follower, ahead := NewMemoryStore(), NewMemoryStore(), NewMemoryStore()
	if err := errors.Join(leader.Append(message(0)), leader.Append(jump), leader.Append(jump),
		leader.Append(message(j.End)), ahead.Append(message(0)), ahead.Append(message(1))); err != nil {
		t.Fatal(err)
	}
	if err := ahead.Append(jump); !errors.Is(err, ErrDiverged) {
		t.Errorf("a replica with a message in the jump returned %v", err)
	}
	leader.Commit(j.End + 1)
	follower.Trim(7) // retention has cut the jump
	for _, offset := range []uint64{7, j.End} {
		p, err := leader.Read(offset, new([]byte))
		if err = errors.Join(err, follower.AppendPage(p)); err != nil || p.Offset != offset || !p.Valid() {
			t.Fatalf("the page at %d has the offsets %d to %d (error: %v)", offset, p.Offset, p.End, err)
		}
	}
	if got := follower.Status(); got.Start != 7 || got.Committed != j.End+1 {
		t.Errorf("the follower has %+v", got)
	}
}
