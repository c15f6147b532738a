package queue

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
)

func (s *testSession) produceAt(timestamp int64, size int) {
	s.local().Produce(&stream.Produce{Data: make([]byte, size), Count: 1, ProducerID: -1, MaxTimestamp: timestamp},
		func(stream.Produced, error) {})
}

func (s *testSession) timeSpans() string {
	return fmt.Sprint(s.Leader.(stream.LocalLeader).TimeSpans())
}

func TestTimeSpans(t *testing.T) {
	const complete = minSpanBytes + 2*spanGrowth
	f := newFilesFixture(t)
	s := f.connect()
	s.produceAt(f.sched.Now().UnixMilli(), 1)
	equal(t, s.timeSpans(), "[] <nil>")
	s.produceAt(900, 1)
	s.produceAt(100, complete)
	s.produceAt(-1, 1)
	s = f.restartStream()
	equal(t, s.timeSpans(), "[{1 3 900} {3 4 -1}] <nil>")

	s.produceAt(f.sched.Now().UnixMilli()+stream.MaxTimelyLead, 1)
	s.produceAt(200, complete)
	equal(t, s.deleteBefore(3), "3 <nil>")
	s.produceAt(300, 1)
	want := fmt.Sprintf("[{3 6 %d} {6 7 300}] <nil>", f.sched.Now().UnixMilli()+stream.MaxTimelyLead)
	equal(t, s.timeSpans(), want)
	s = f.restartStream()
	equal(t, s.timeSpans(), want)
	equal(t, f.q.stream.table.getData(timeSpanKey(0)), "")

	s.Close()
	equal(t, s.timeSpans(), "[] "+stream.ErrUnavailable.Error())
}
