package queue

import (
	"strings"

	"github.com/leveretmq/leveret/message"
)

// An AMQP 0-9-1 consumer can ask a stream to track its offset under its consumer tag. The next
// consumer with that tag resumes at the first unacknowledged message.

const (
	offsetTrackingArgument = "x-stream-automatic-offset-tracking"
	// auxIndexBase is the lowest log index of records that are not messages: the state records of
	// streams and deduplication keys. Sequence numbers never get this high.
	auxIndexBase = 1 << 62
	// generatedTagPrefix starts the tags that the server generates for consumers that supply none.
	generatedTagPrefix = "amq.ctag-"
)

// trackingKey returns the key under which the consumer's offset is tracked, or "" if it is not
// tracked.
func (o *ConsumerOptions) trackingKey(qn queueName) (key string, err error) {
	v, ok := o.Arguments.Get(offsetTrackingArgument)
	if !ok {
		return "", nil
	}
	if why := checkBool(v, nil); why != "" {
		return "", qn.errInvalidArg(offsetTrackingArgument, why)
	}
	if v == false || o.Tag == "" || strings.HasPrefix(o.Tag, generatedTagPrefix) {
		return "", nil
	}
	if o.Credit { // the stream would not know the oldest unacknowledged message
		return "", qn.errInvalidArg(offsetTrackingArgument, "not supported with link credit")
	}
	return shortenKey([]byte(o.Tag)), nil
}

// resumeTracked moves a reader to its tracked offset, if it has one. It fails if the stream already
// tracks too many offsets.
func (q *Queue) resumeTracked(r *streamReader) error {
	t, key := &q.stream.table, stateKey{stateTag, r.tag}
	if !t.hasRoomFor(key) {
		return message.Errorf(message.ResourceError, "too many offsets are tracked in %s",
			queueName{q.opt.VHost, q.opt.Name})
	}
	if offset, ok := t.get(key); ok {
		r.next, r.since = offset, 0
	}
	return nil
}

// updateOffset advances the tracked offset of c after an ack. The new offset is that of the oldest
// unacknowledged delivery or, if there is none, the one after the last message sent.
func (q *Queue) updateOffset(c *Consumer) {
	cs, t, key := q.state.consumers[c.slot], &q.stream.table, stateKey{stateTag, c.reader.tag}
	next := c.reader.sent
	if id := cs.firstSent(1, cs.sent); id != 0 {
		next = cs.seq(id) - 1
	}
	if old, _ := t.get(key); next > old {
		t.set(key, next)
	}
}
