package migrate

import (
	"errors"
	"testing"
	"time"
)

// TestReadiness feeds a queue one sample a second. The samples are those of an empty queue whose shovel is its only
// consumer, after change has edited them. want has the state after some of the seconds.
func TestReadiness(t *testing.T) {
	stream := queueInfo{Type: "stream"}
	singleActive := queueInfo{Type: "quorum", Arguments: table{"x-single-active-consumer": true}}
	for name, c := range map[string]struct {
		info   queueInfo
		leave  []string
		change func(second int64, s *sample)
		want   map[int64]state
	}{
		"idle": {change: func(int64, *sample) {},
			want: map[int64]state{0: checking, 1: switchPublishers, 10: switchPublishers, 11: done}},
		"backlog, then a lag": {change: func(n int64, s *sample) { s.ready = map[int64]int64{1: 5, 3: 5, 4: maxLag + 1}[n] },
			want: map[int64]state{1: copying, 2: switchPublishers, 3: switchPublishers, 4: copying,
				14: switchPublishers, 15: done}},
		"a message after done": {change: func(n int64, s *sample) { s.shovel.Forwarded = n / 15 },
			want: map[int64]state{14: done, 15: switchPublishers, 25: switchPublishers, 26: done}},
		"an unconfirmed message": {change: func(_ int64, s *sample) { s.shovel.Pending = 1 },
			want: map[int64]state{29: switchPublishers}},
		"a failover hides a message": {change: func(n int64, s *sample) { s.shovel.Node = number(n / 8) },
			want: map[int64]state{8: checking, 15: switchPublishers, 29: switchPublishers}},
		"another consumer": {change: func(n int64, s *sample) { s.consumers = 2 - min(n/5, 1) },
			want: map[int64]state{4: switchConsumers, 14: switchPublishers, 15: done}},
		"unacknowledged without a consumer": {change: func(_ int64, s *sample) { *s.total = 1 },
			want: map[int64]state{11: switchConsumers}},
		"no total": {change: func(_ int64, s *sample) { s.total = nil }, want: map[int64]state{11: checking}},
		"the queue is down": {change: func(n int64, s *sample) {
			if n == 9 {
				s.err = errors.New("home node is down")
			}
		}, want: map[int64]state{9: failed, 19: switchPublishers, 20: done}},
		"the shovel consumes elsewhere": {change: func(_ int64, s *sample) { s.consumers = 0 }, want: map[int64]state{29: failed}},
		"missing on Leveret":            {change: func(_ int64, s *sample) { s.target = nil }, want: map[int64]state{29: failed}},
		"a standby shovel": {info: singleActive, change: func(n int64, s *sample) { s.listed = min(n/5, 1) },
			want: map[int64]state{4: checking, 5: switchConsumers, 29: switchConsumers}},
		"a stream with an old count": {info: queueInfo{Type: "stream"}, change: func(n int64, s *sample) {
			s.ready, s.consumers, s.shovel.Pending = 5000*min(n/5, 1), 0, 1
		}, want: map[int64]state{4: checking, 5: copying, 29: copying}},
		"a stream that retention has shortened": {info: stream, change: func(_ int64, s *sample) {
			s.ready, s.shovel.Copied = 5000, new(int64(5000))
		}, want: map[int64]state{12: done}},
		"a paused shovel": {change: func(_ int64, s *sample) { s.consumers, s.shovel.State = 0, "paused" },
			want: map[int64]state{1: blocked, 29: blocked}},
		"a stalled stream": {info: stream, change: func(_ int64, s *sample) { s.ready = 5000 },
			want: map[int64]state{9: copying, 10: blocked, 29: blocked}},
		"a stall behind publishers on Leveret": {info: stream, change: func(_ int64, s *sample) {
			s.ready, s.target.Ready, s.shovel.Copied = 30, 99, new(int64(20))
		}, want: map[int64]state{29: blocked}},
		"a gap behind retention on RabbitMQ": {info: stream, change: func(_ int64, s *sample) {
			s.ready, s.shovel.Copied, s.shovel.Skipped = 5, new(int64(20)), 10
		}, want: map[int64]state{1: blocked, 29: blocked}},
		"an accepted short copy": {info: stream, leave: []string{leaveStreams},
			change: func(_ int64, s *sample) { s.ready = 5 }, want: map[int64]state{9: copying, 20: done}},
	} {
		q := &queue{queueInfo: c.info}
		for second := range int64(30) {
			s := sample{at: time.Unix(second, 0), total: new(int64), consumers: 1, target: &queueInfo{},
				shovel: &shovelStatus{shovelRun: shovelRun{State: "running"}}}
			c.change(second, &s)
			q.observe(s, s.at, &options{quietPeriod: minQuietPeriod, leaveBehind: c.leave})
			if want, ok := c.want[second]; ok && q.state != want {
				t.Errorf("%s: %v (%s) after %d s, want %v", name, q.state, q.note, second, want)
			}
		}
	}
}
