package broker

import (
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// MaxTimedPause is the longest duration for PauseQueueFor.
const MaxTimedPause = 7 * 24 * time.Hour

// PauseQueueFor pauses the deliveries of a queue for at least d, which must be positive and at most MaxTimedPause. It
// never shortens another pause. Read permission is enough, so that a consumer can back off: with that permission it
// could also hold or purge the messages.
func (s *Session) PauseQueueFor(name string, d time.Duration, reply func(error)) {
	if err := s.checkAccess(Read, "queue", name); err != nil && s.checkAccess(Configure, "queue", name) != nil {
		reply(err)
		return
	}
	stored, changed := make(chan error, 1), false
	s.updateTopology(func(err error) { stored <- err }, func() ([]meta.Change, error) {
		q, err := s.findQueue(name)
		switch {
		case err != nil:
			return nil, err
		case q.Options().Arguments.Type == "stream":
			return nil, q.Pause(true) // always fails
		case q.def.Paused:
			return nil, nil
		}
		if err := s.b.Version.refuseNewSetting("pause with a duration"); err != nil { // older nodes cannot decode it
			return nil, err
		}
		end := uint64(s.b.Now().Add(d + time.Millisecond - 1).UnixMilli())
		changed = end > q.def.PausedUntil
		return s.b.pauseQueue(q, meta.Pause{PausedUntil: max(end, q.def.PausedUntil)}), nil
	})
	err := <-stored
	if err == nil && changed {
		s.Audit(QueuePaused, name, Uncounted, "duration", d.String())
	}
	reply(err)
}

// applyPause applies the pause of a definition to the queue that this node hosts or leads.
func applyPause(q *queue.Queue, p meta.Pause) error {
	if p.PausedUntil != 0 {
		return q.PauseUntil(time.UnixMilli(int64(p.PausedUntil)))
	}
	return q.Pause(p.Paused)
}

// PauseEnd returns the end of the timed pause that is in effect, in Unix milliseconds, or 0.
func (v *QueueView) PauseEnd() int64 {
	if !v.Stats.Paused {
		return 0
	}
	return int64(v.PausedUntil)
}
