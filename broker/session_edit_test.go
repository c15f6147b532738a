package broker

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestEditTopologyRepeatsOnlyAnAbortedChange(t *testing.T) {
	for outcome, wantRuns := range map[error]int{AbortedError{errNotCommitted}: 2, errNotCommitted: 1} {
		synctest.Test(t, func(t *testing.T) {
			r, runs, result := newRollbackRig(t), 0, make(chan error, 1)
			decide := r.metaLog.startUndecided(outcome, func() error {
				result <- r.c.EditTopology(t.Context(), func(e *TopologyEdit) error {
					runs++
					if _, err := e.CreateQueue(NewQueue{Name: "q", Exclusive: true}); err != nil {
						return err
					}
					return e.Bind("x", "q", "", nil)
				})
				return nil
			})
			decide()
			err := <-result
			_, exists := r.Views.Queue("/", "q")
			if runs != wantRuns || exists != (wantRuns == 2) || exists != (err == nil) {
				t.Errorf("%T: %d runs, error %v, the queue exists: %t", outcome, runs, err, exists)
			}
		})
	}
}

func TestShorterExpiryWaitsForTheCommit(t *testing.T) {
	for _, outcome := range []error{nil, errNotCommitted} {
		synctest.Test(t, func(t *testing.T) {
			r := newRollbackRig(t)
			declare := QueueDeclare{Queue: "q", Durable: true, Arguments: evidence("x-expires", int64(3_600_000))}
			r.must(r.c.declare(declare))
			decide := r.metaLog.startUndecided(outcome, func() error {
				return r.c.EditTopology(t.Context(), func(e *TopologyEdit) error {
					return e.SetExpires("q", time.Second)
				})
			})
			advanceTime(time.Minute)
			decide()
			if _, exists := r.Views.Queue("/", "q"); !exists {
				t.Fatalf("outcome %v: the queue has expired before the commit", outcome)
			}
			advanceTime(time.Minute)
			if _, exists := r.Views.Queue("/", "q"); exists != (outcome != nil) {
				t.Errorf("outcome %v: the queue exists: %t", outcome, exists)
			}
			r.must(r.c.declare(declare)) // is equivalent again after the rollback
		})
	}
}
