package mgmt

import (
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// audit is Broker.Audit for the request's user and the virtual host in the path.
func (c *request) audit(action broker.Action, queue string, count int, details ...any) {
	c.broker().Audit(c.user.Name(), action, c.vhost(), queue, count, details...)
}

// auditBrowsing returns a counter for the messages of a queue that the response shows, and records them when the
// request ends. Only the handler's goroutine may call it.
func (c *request) auditBrowsing(vhost, queue string) *atomic.Int64 {
	shown := new(atomic.Int64)
	c.onResponse(func(bool) {
		if n := int(shown.Load()); n > 0 {
			c.broker().Audit(c.user.Name(), broker.MessagesBrowsed, vhost, queue, n)
		}
	})
	return shown
}

// auditGroupReset records a reset, and counts the messages that the group skips or reads again.
func auditGroupReset(s *broker.Session, r *group.Reset, moves []group.Move) {
	var skipped, repeated int64
	for _, m := range pointers(moves) {
		skipped, repeated = skipped+max(m.Skipped(), 0), repeated+max(-m.Skipped(), 0)
	}
	s.Audit(broker.OffsetsReset, r.Topic, int(skipped+repeated), "group", r.Group, "to", r.To, "partitions", len(moves),
		"skipped", skipped, "repeated", repeated)
}
