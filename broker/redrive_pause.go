package broker

import "time"

// pause waits for d, or until the job is cancelled. The timer callback marks the job as active
// before it returns, so that Broker.Settle waits for the job's next batch.
func (r *redrive) pause(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	done := make(chan struct{})
	stop := r.s.b.opt.Clock.AfterFunc(d, func() {
		r.manager.markActive()
		close(done)
	})
	r.manager.markIdle()
	select {
	case <-done:
		return nil
	case <-r.ctx.Done():
		if stop() {
			r.manager.markActive()
		}
		return r.ctx.Err()
	}
}

// markActive records that a job resumes after a pause. markIdle records that it pauses.
func (m *Redrives) markActive() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.active++
}

func (m *Redrives) markIdle() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.markIdleLocked()
}

func (m *Redrives) markIdleLocked() {
	m.active--
	m.idleCount++
	m.idle.Broadcast()
}

// waitIdle waits until every job is pausing or has finished, and returns idleCount.
func (m *Redrives) waitIdle() (idleCount uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.active > 0 {
		m.idle.Wait()
	}
	return m.idleCount
}
