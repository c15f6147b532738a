package queue

import (
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
)

func TestAbortsEndWhenAllReplicasHaveCompacted(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	for id := range int64(2) {
		s.mark(stream.MarkBegin, id, 0, 1)
		equal(t, s.send(id, 0, 0, true), nil)
		s.mark(stream.MarkAbort, id, 0, 1)
	}
	c := &compactionSession{streamSession{q: f.q, store: f.q.stream.store}}
	c.SetPurge(stream.Purge{Clean: 1}, func(err error) { equal(t, err, nil) })
	equal(t, []int{f.aborts(), c.store.Aborts()}, "[1 1]")
}
