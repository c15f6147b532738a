package state

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/queue"
)

// expiresInTenSeconds is the Message Expiry Interval property.
var expiresInTenSeconds = []byte{2, 0, 0, 0, 10}

func TestRetainReplacesAndDeletes(t *testing.T) {
	f := newFixture(t, Options{})
	for _, m := range [][2]string{{"a/1", "old"}, {"a/2", "two"}, {"b", "b"}, {"$SYS/x", "s"}, {"a/1", "new"},
		{"b", ""}, {"missing", ""}} {
		f.Retain("/", []byte(m[0]), f.content(m[0], m[1]), 0, nil) // Match must not need done
	}
	equal(t, "#", f.match("#"), "a/1=new", "a/2=two")
	equal(t, "$SYS/+", f.match("$SYS/+"), "$SYS/x=s")
	equal(t, "rows", []int{f.rows(broker.RetainedTable), f.stats().Retained.Count}, 3, 3)

	page, err := f.Match(t.Context(), "/", []string{"a/2"}, "", maxPageBytes)
	if want := f.content("a/2", "two"); err != nil || !reflect.DeepEqual(page[0].Messages[0].Content, want) {
		t.Errorf("got %+v and %v, want %+v", page, err, want)
	}
}

func TestUnusedStateCostsNothing(t *testing.T) {
	f := newFixture(t, Options{})
	f.check(f.retain("a", ""))
	f.eventually("the lane to end", func() bool { return f.isUnused(tableID{"/", broker.RetainedTable}) })
	ctx, filters := t.Context(), []string{"#"}
	if n := testing.AllocsPerRun(100, func() {
		page, err := f.Match(ctx, "/", filters, "", maxPageBytes)
		h, _, openErr := f.Open(ctx, "/", nil, record.Call{ClientID: "client", CleanStart: true}, nil)
		if err = errors.Join(err, openErr); err != nil || h != nil || page[0].Messages != nil {
			t.Errorf("got %v and %v", page, err)
		}
	}); n > 0 || len(f.b.StateQueues.List()) > 0 {
		t.Errorf("got %v allocations and the queues %v", n, f.b.StateQueues.List())
	}
}

func TestPagesAreBounded(t *testing.T) {
	f := newFixture(t, Options{})
	for i := range 2500 {
		name := fmt.Sprintf("small/%04d", i)
		f.Retain("/", []byte(name), f.content(name, "x"), 0, nil)
	}
	for i := range 3 {
		f.check(f.retain(fmt.Sprint("large/", i), strings.Repeat("x", 5<<20)))
	}
	sizes := func(filter string) (all []int) {
		for after, more := "", true; more; {
			pages, err := f.Match(t.Context(), "/", []string{filter}, after, maxPageBytes)
			f.check(err)
			page := pages[0].Messages
			all, after, more = append(all, len(page)), page[len(page)-1].Topic, pages[0].More
		}
		return all
	}
	equal(t, "pages of small messages", sizes("small/+"), 1000, 1000, 500)

	pages, err := f.Match(t.Context(), "/", []string{"none", "small/+", "small/+", "none"}, "", 1200*MessageOverhead)
	f.check(err)
	var shared []int
	for _, p := range pages {
		shared = append(shared, len(p.Messages))
	}
	equal(t, "pages that share a size", shared, 0, 1000, 200)
	equal(t, "pages of large messages", sizes("large/+"), 1, 1, 1)

	page, more, err := f.List(t.Context(), "/", Query{Limit: 1, Truncate: 2})
	if err != nil || !more || len(page) != 1 || string(page[0].Body) != "xx" || page[0].PayloadBytes != 5<<20 {
		t.Errorf("got %d messages, more: %v, error: %v", len(page), more, err)
	}
}

func TestLimits(t *testing.T) {
	f := newFixture(t, Options{MaxMessages: 2, MaxBytes: 1000})
	large := strings.Repeat("x", 1000)
	for i, c := range []struct {
		topic, payload string
		want           error
	}{
		{"a", large, ErrLimit}, {"a", "1", nil}, {"b", "1", nil}, {"c", "1", ErrLimit}, {"a", "22", nil},
		{"a", large, ErrLimit}, {"c", "", nil}, {"b", "", nil}, {"c", "3", nil},
	} {
		if err := f.retain(c.topic, c.payload); err != c.want {
			t.Fatalf("message %d: got %v, want %v", i, err, c.want)
		}
	}
	equal(t, "#", f.match("#"), "a=22", "c=3")
	equal(t, "refusals", []uint64{f.LocalStats()["/"].Retained.Refused}, 3)

	f.opt.MaxMessages, f.opt.MaxBytes = 1, 1 // lower limits delete nothing
	f.reopen()
	f.check(f.retain("a", "4"))
	equal(t, "# after a restart", f.match("#"), "a=4", "c=3")
	f.check(f.Delete(t.Context(), "/", "#", func(*Message) bool { return true }))
	equal(t, "usage", []Usage{f.stats().Retained}, Usage{})
}

func TestRetainedMessagesExpire(t *testing.T) {
	f := newFixture(t, Options{})
	f.check(errors.Join(f.retain("expires", "1", expiresInTenSeconds...),
		f.retain("renewed", "1", expiresInTenSeconds...), f.retain("renewed", "2")))
	f.clock.Advance(9 * time.Second)
	equal(t, "#", f.match("#"), "expires=1", "renewed=2")
	f.clock.Advance(time.Second)
	equal(t, "#", f.match("#"), "renewed=2")
	f.eventually("the row to be removed", func() bool { return f.rows(broker.RetainedTable) == 1 })
}

// A new leader's queue accepts rows before its index is loaded.
func TestLoadAppliesRowsInOrder(t *testing.T) {
	f := newFixture(t, Options{})
	f.Close()
	f.check(f.b.StateQueues.CreateTable(t.Context(), "/", broker.RetainedTable))
	var rows []queue.Content
	for i := range 3000 {
		h := header{kind: rowRetained, key: fmt.Append(nil, i%3)}
		rows = append(rows, h.wrap(f.content("", fmt.Sprint(i))))
	}
	rows = append(rows, (&header{kind: rowDeletion, key: []byte("1")}).wrap(queue.Content{}))
	table, _ := f.b.StateQueues.Table("/", broker.RetainedTable)
	_, err := table.Write(t.Context(), rows)
	f.check(err)
	f.reopen()
	equal(t, "#", f.match("#"), "0=2997", "2=2999")
	equal(t, "rows", []int{f.rows(broker.RetainedTable)}, 2)
}

func TestCompactionPacksScatteredRows(t *testing.T) {
	f := newFixture(t, Options{})
	const cold, gap = compactionRows / 200, 200
	hot := f.content("hot", "x")
	for i := range cold + 2 {
		f.check(f.retain(fmt.Sprint("cold/", i), "x"))
		for range gap {
			f.Retain("/", []byte("hot"), hot, 0, nil)
		}
	}
	table, _ := f.b.StateQueues.Table("/", broker.RetainedTable)
	f.eventually("the oldest rows to move", func() bool {
		p, err := table.Local.Browse(t.Context(), queue.BrowseOptions{Limit: 1})
		return err == nil && p.Items[0].Seq > (cold-2)*gap
	})
	equal(t, "messages", []int{len(f.match("#")), f.rows(broker.RetainedTable)}, cold+3, cold+3)
}

func TestDeleteSelects(t *testing.T) {
	f := newFixture(t, Options{})
	for i := range 2500 {
		f.Retain("/", fmt.Append(nil, "a/", i), f.content("", "x"), 0, nil)
	}
	f.check(f.retain("b", "x"))
	f.check(f.Delete(t.Context(), "/", "a/#", func(m *Message) bool { return m.Topic != "a/7" }))
	equal(t, "#", f.match("#"), "a/7=x", "b=x")
}

func TestDeletingVHostDeletesItsState(t *testing.T) {
	f := newFixture(t, Options{})
	f.check(errors.Join(f.retain("a", "1"), f.delay("client", "bye", time.Hour, false)))
	f.check(f.b.VHosts.Delete(t.Context(), "/"))
	f.eventually("the leaders to end", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.leaders) == 0
	})
	if err := f.retain("a", "2"); err == nil {
		t.Error("a message was retained in a deleted virtual host")
	}
	_, err := f.b.VHosts.Put(t.Context(), broker.VHostOptions{Name: "/"})
	f.check(err)
	equal(t, "state", []Stats{f.stats()}, Stats{})
}

func TestStateIsHiddenFromClients(t *testing.T) {
	f := newFixture(t, Options{})
	f.check(f.retain("a", "1"))
	if _, err := f.session().Queue(broker.RetainedTable.QueueName(), broker.Read); err == nil {
		t.Error("a client can use the state queue")
	}
}

func TestClose(t *testing.T) {
	f := newFixture(t, Options{})
	f.Retain("/", []byte("a"), f.content("a", "1"), 0, nil)
	f.Close()
	_, err := f.Match(context.Background(), "/", []string{"#"}, "", maxPageBytes)
	equal(t, "errors", []error{f.retain("b", "2"), err}, ErrClosed, ErrClosed)
	f.reopen()
	equal(t, "#", f.match("#"), "a=1")
}
