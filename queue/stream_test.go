package queue

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// streamSink is a testSink that also records the x-stream-offset header of each delivery.
type streamSink struct {
	testSink
	offsets []int64
}

func (s *streamSink) Deliver(ds []Delivery) int {
	n := s.testSink.Deliver(ds)
	for i := range ds[:n] {
		p, err := message.ParseProperties(ds[i].Props)
		if err != nil {
			panic(err)
		}
		v, _ := p.Headers.Get(offsetArgument)
		s.offsets = append(s.offsets, v.(int64))
	}
	return n
}

// attachReader attaches and starts a stream consumer with a prefetch of 100.
func (f *fixture) attachReader(args ...any) (*Consumer, *streamSink) {
	f.t.Helper()
	s := &streamSink{testSink: *newSink()}
	c, err := f.q.Attach(ConsumerOptions{Prefetch: 100, Arguments: table(args...), Sink: s})
	if err != nil {
		f.t.Fatal(err)
	}
	c.Start()
	f.sched.runPageIns()
	return c, s
}

func newStreamFixture(t *testing.T, args ...any) *fixture {
	return newFixture(t, true, table(append([]any{"x-queue-type", "stream"}, args...)...))
}

func TestStreamOffsets(t *testing.T) {
	f := newStreamFixture(t)
	f.publish("0", "1")
	f.sched.advance(time.Hour)
	f.publish("2")
	f.sched.advance(time.Hour)
	f.publish("3", "4")
	for at, want := range map[any]string{
		"first": "[0 1 2 3 4]", "last": "[4]", "next": "[]", int32(3): "[3 4]", int64(99): "[]",
		int16(-1): "[0 1 2 3 4]",
		"30m":     "[3 4]", "90m": "[2 3 4]", "9Y": "[0 1 2 3 4]", uint8(4): "[4]",
		message.Timestamp(f.sched.now.Add(-70 * time.Minute).Unix()): "[2 3 4]", message.Timestamp(1 << 63): "[]",
	} {
		_, s := f.attachReader(offsetArgument, at)
		if fmt.Sprint(s.got) != want || fmt.Sprint(s.offsets) != want {
			t.Errorf("%v: %v with offsets %v, want %s", at, s.got, s.offsets, want)
		}
	}
	_, s := f.attachReader()
	f.publish("5")
	f.sched.runPageIns()
	equal(t, s.got, "[5]")
	f.checkCounts(6, 0)
}

func TestStreamInvalidOffsets(t *testing.T) {
	f := newStreamFixture(t)
	for at, code := range map[any]message.Code{
		"middle": message.InternalError, "": message.InternalError, "5x": message.PreconditionFailed,
		"0s": message.PreconditionFailed, "5": message.PreconditionFailed,
		true: message.InternalError, 2.5: message.InternalError,
	} {
		_, err := f.q.Attach(ConsumerOptions{Prefetch: 1, Arguments: table(offsetArgument, at), Sink: newSink()})
		var e *message.Error
		if !errors.As(err, &e) || e.Code != code {
			t.Errorf("%v: %v, want code %d", at, err, code)
		}
	}
}

func TestStreamCredit(t *testing.T) {
	f := newStreamFixture(t)
	f.publish("0", "1", "2", "3", "4")
	s := &streamSink{testSink: *newSink()}
	s.credit = 0 // streams ignore the channel's credit
	c, err := f.q.Attach(ConsumerOptions{Prefetch: 2, Shared: true, Arguments: table(offsetArgument, "first"), Sink: s})
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	f.sched.runPageIns()
	equal(t, s.take(), "[0 1]")
	f.settle(func(b *Batch) { b.Settle(c, 1, 2) })
	equal(t, s.take(), "[2 3]")
	f.settle(func(b *Batch) { b.Settle(c, 3, 3) })
	equal(t, s.take(), "[4]")
	c.Cancel()
	f.publish("5")
	f.sched.runPageIns()
	f.settle(func(b *Batch) { b.Settle(c, 1, 9) })
	equal(t, s.got, "[]")
	equal(t, f.q.Stats().Consumers, 0)
	f.checkCounts(6, 0)
}

// TestStreamDeliversOnlyDurable checks that a message is not delivered while a crash could still
// lose it.
func TestStreamDeliversOnlyDurable(t *testing.T) {
	f := newStreamFixture(t)
	f.log.manualSync = true
	_, s := f.attachReader(offsetArgument, "first")
	f.publish("0")
	f.publish("1")
	f.sched.runPageIns()
	equal(t, s.got, "[]")
	f.log.sync()
	f.sched.runPageIns()
	equal(t, s.got, "[0 1]")
}

func TestStreamFilter(t *testing.T) {
	f := newStreamFixture(t)
	send := func(body, value string) {
		m := newMessage(body, true)
		if value != "none" {
			m.Props = (&message.Properties{Flags: message.FlagHeaders,
				Headers: message.Table{{Name: "x", Value: "y"}, {Name: filterHeader, Value: value}}}).Append(nil)
		}
		b := NewBatch()
		b.Publish(m, []*Queue{f.q})
		b.Commit(f.log)
	}
	send("0", "a")
	send("1", "b")
	send("2", "none")
	send("3", "c")
	send("4", "")
	for _, c := range []struct {
		args []any
		want string
	}{
		{[]any{filterArgument, "a"}, "[0]"},
		{[]any{filterArgument, message.Array{"a", "c"}}, "[0 3]"},
		{[]any{filterArgument, "b", unfilteredArgument, true}, "[1 2 4]"},
		{[]any{filterArgument, "z"}, "[]"},
	} {
		_, s := f.attachReader(append(c.args, offsetArgument, "first")...)
		equal(t, s.got, c.want)
	}
	for _, bad := range []any{true, message.Array{int32(1)}} {
		if _, err := f.q.Attach(ConsumerOptions{Prefetch: 1, Arguments: table(filterArgument, bad),
			Sink: newSink()}); err == nil {
			t.Errorf("filter %v is accepted", bad)
		}
	}
}

func TestStreamRetention(t *testing.T) {
	f := newStreamFixture(t, segmentArgument, int32(100), "x-max-length-bytes", int32(250))
	_, s := f.attachReader(offsetArgument, "first")
	for i := range 40 {
		f.publish(fmt.Sprint(i))
		f.sched.runPageIns()
	}
	equal(t, len(s.got), 40)
	n := f.q.Stats()
	if n.Ready < 5 || n.Ready > 25 || n.Bytes > 350 {
		t.Fatalf("%d messages with %d bytes are retained", n.Ready, n.Bytes)
	}
	_, s = f.attachReader(offsetArgument, int32(0))
	equal(t, s.offsets[0], 40-n.Ready)
	equal(t, f.flush(), "<nil>")
	f.restartWith(false, "x-queue-type", "stream", segmentArgument, int32(100))
	f.checkCounts(n.Ready, 0)
	_, s = f.attachReader(offsetArgument, "last")
	equal(t, s.offsets, "[39]")
}

func TestStreamMaxAge(t *testing.T) {
	f := newStreamFixture(t, segmentArgument, int32(100), "x-max-age", "1h")
	for i := range 10 {
		f.publish(fmt.Sprint(i))
	}
	f.sched.advance(50 * time.Minute)
	f.publish("10")
	f.sched.advance(20 * time.Minute)
	ready, _, _ := f.q.Counts()
	if ready >= 11 || ready == 0 {
		t.Fatalf("%d messages are retained", ready)
	}
	f.sched.advance(48 * time.Hour)
	if last, _, _ := f.q.Counts(); last == 0 {
		t.Fatal("the newest segment was removed")
	}
	s := f.q.Settings()
	s.MaxAge = 0
	f.q.Configure(s)
	if _, ok := f.sched.ticks[f.q]; ok {
		f.sched.advance(time.Hour)
	}
	f.q.Tick(f.sched.now)
	if _, ok := f.sched.ticks[f.q]; ok {
		t.Fatal("a stream without max-age scheduled a Tick")
	}
}

// TestStreamRetentionAfterClockSetBack checks that, after the wall clock is set back, messages stay
// for their real age limit, and that the queue does not schedule Ticks continuously.
func TestStreamRetentionAfterClockSetBack(t *testing.T) {
	f := newStreamFixture(t, segmentArgument, int32(100), "x-max-age", "1h")
	for i := range 10 {
		f.publish(fmt.Sprint(i))
	}
	f.sched.advance(30 * time.Minute)
	f.stepOnlyWallClock(-2 * time.Hour)
	f.sched.advance(29 * time.Minute)
	f.checkCounts(10, 0)
	if at := f.sched.ticks[f.q]; at.Sub(f.sched.now) < time.Minute {
		t.Errorf("next Tick in %v, want a minute", at.Sub(f.sched.now))
	}
	f.sched.advance(2 * time.Minute)
	if ready, _, _ := f.q.Counts(); ready == 10 {
		t.Error("no message was removed")
	}
}

func TestStreamSurvivesRestart(t *testing.T) {
	f := newStreamFixture(t)
	for _, body := range []string{"0", "1", "2"} {
		m := newMessage(body, false) // as in RabbitMQ, streams ignore delivery-mode
		m.TTL = 5
		b := NewBatch()
		b.Publish(m, []*Queue{f.q})
		b.Commit(f.log)
		f.sched.advance(time.Second)
	}
	f.attachReader(offsetArgument, "first")
	for _, clean := range []bool{true, false} {
		if clean {
			f.q.Close()
		}
		f.restartWith(clean, "x-queue-type", "stream")
		_, s := f.attachReader(offsetArgument, "first")
		equal(t, s.got, "[0 1 2]") // none redelivered
		_, s = f.attachReader(offsetArgument, "2s")
		equal(t, s.got, "[1 2]")
	}
	f.publish("3")
	_, s := f.attachReader(offsetArgument, "last")
	equal(t, s.offsets, "[3]")
}

func TestStreamUnsupportedOperations(t *testing.T) {
	f := newStreamFixture(t)
	for _, err := range []error{f.q.CheckGet(), f.q.CheckPurge(), f.q.CheckRequeue()} {
		var e *message.Error
		if !errors.As(err, &e) || e.Code != message.NotImplemented {
			t.Errorf("%v, want 540", err)
		}
	}
	f.publish("0")
	c, s := f.attachReader()
	if _, _, err := f.q.Delete(false, true); err == nil {
		t.Error("if-empty delete succeeded on a stream with messages")
	}
	if _, _, err := f.q.Delete(true, false); err == nil {
		t.Error("if-unused delete succeeded on a stream with a consumer")
	}
	n, _, err := f.q.Delete(false, false)
	equal(t, []any{n, err, s.cancelled, f.log.liveRefs()}, "[0 <nil> 1 0]")
	c.Release()
	f.sched.runPageIns()
}
