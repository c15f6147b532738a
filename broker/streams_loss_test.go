package broker

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
)

type stoppedClock struct {
	clocks.Clock
	at time.Time
}

func (c stoppedClock) Now() time.Time { return c.at }

func TestLossFromAClockThatWasAheadHidesNoLaterOne(t *testing.T) {
	now := time.Now()
	ls := &Losses{opt: &Options{SaveLossRecord: func([]byte) error { return nil }}}
	ls.record.Uniform = true
	for _, at := range []time.Time{now.Add(time.Hour), now} {
		ls.opt.Clock = stoppedClock{at: at}
		ls.Note(DataLoss{Records: true, Definitions: true, Truncated: []uint64{1}})
	}
	micros := uint64(now.UnixMicro())
	if got := ls.of(&meta.Queue{ID: 1}, true); got != (stream.Loss{Offsets: micros, Outcomes: micros}) {
		t.Errorf("the loss is %+v, want the time %d", got, micros)
	}
}
