package queue

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// testTable is a TableIndex for the bodies key=value, and key= to delete.
type testTable struct {
	seqs  map[string]uint64
	limit int
}

func (x *testTable) Admit(c *Content) bool {
	key, _, _ := strings.Cut(string(c.Body), "=")
	return len(x.seqs) < x.limit || x.seqs[key] != 0
}

func (x *testTable) Add(seq uint64, c *Content) (replaced uint64, keep bool) {
	key, value, _ := strings.Cut(string(c.Body), "=")
	replaced = x.seqs[key]
	if x.seqs[key] = seq; value == "" {
		delete(x.seqs, key)
	}
	return replaced, value != ""
}

func (f *fixture) loadTable(limit int) (x *testTable, unreadable int) {
	x = &testTable{map[string]uint64{}, limit}
	unreadable, err := f.q.LoadTable(f.t.Context(), x, func() bool { return false })
	if err != nil {
		f.t.Fatal(err)
	}
	return x, unreadable
}

// recoverTable replaces the queue with one that is restored from the log.
func (f *fixture) recoverTable() {
	f.q = f.queue(1, true, nil)
	f.log.restore(map[uint64]*Queue{1: f.q}, false)
}

func TestTableKeepsOneRowPerKey(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("a=1", "b=1", "a=2", "b=")
	f.loadTable(2)
	f.checkCounts(1, 0)

	b := NewBatch()
	for i, body := range []string{"c=1", "d=refused", "c=2", "a=", "d=1"} {
		m := newMessage(body, true)
		m.Tag = uint32(i)
		b.Publish(m, []*Queue{f.q})
	}
	b.Commit(f.log)
	equal(t, b.Refused(), []uint32{1})
	equal(t, f.log.liveRefs(), 2)
	f.recoverTable()
	equal(t, f.drain(), []string{"c=2*", "d=1*"}) // redelivered, because the shutdown was not clean
}

func TestLoadTableSkipsUnreadableRows(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("a=1")
	f.publish("b=1")
	f.log.corrupt[f.q.state.index.entry(1).loc] = true
	x, unreadable := f.loadTable(10)
	equal(t, unreadable, 1)
	equal(t, x.seqs, map[string]uint64{"b": 2})

	if _, _, err := f.q.Delete(false, false); err != nil {
		t.Fatal(err)
	}
	if _, err := f.q.UseTable(func(*Table) { t.Error("a deleted table is used") }); !errors.Is(err, ErrTableClosed) {
		t.Errorf("got %v, want ErrTableClosed", err)
	}
}

func TestLoadTableRetriesUnreadableRows(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("a=1")
	f.publish("b=1")
	f.log.corrupt[f.q.state.index.entry(1).loc] = true
	x := &testTable{map[string]uint64{}, 10}
	if _, err := f.q.LoadTable(t.Context(), x, func() bool { clear(f.log.corrupt); return true }); err != nil {
		t.Fatal(err)
	}
	equal(t, x.seqs, map[string]uint64{"a": 1, "b": 2})
}

func TestCompactTableFreesIndexBlocks(t *testing.T) {
	f := newFixture(t, true, nil)
	x, _ := f.loadTable(1000)
	f.publish("large=" + strings.Repeat("x", sparseBlockBytes))
	for i := range 200 {
		for range blockLen {
			f.publish("hot=1")
		}
		f.publish(fmt.Sprint("cold", i, "=", i))
	}
	for from, until := uint64(1), f.q.LastSeq(); from < until; {
		var err error
		if from, err = f.q.CompactTable(from, until); err != nil {
			t.Fatal(err)
		}
	}
	blocks := map[uint64]bool{}
	for _, seq := range x.seqs {
		blocks[seq>>blockShift] = true
	}
	if len(blocks) > 4 || x.seqs["large"] != 1 {
		t.Errorf("the rows take %d blocks, and the large row has the number %d", len(blocks), x.seqs["large"])
	}
	f.recoverTable()
	restored, _ := f.loadTable(1000)
	equal(t, restored.seqs, x.seqs)
	f.checkCounts(202, 0)
}
