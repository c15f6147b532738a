package queue

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
)

const offsetArgument = "x-stream-offset"

// streamStart is a parsed x-stream-offset, the position at which a consumer starts reading. Only
// one field is set.
type streamStart struct {
	keyword string        // "first", "last" or "next"
	offset  int64         // used if no other field is set
	since   time.Time     // start at the first message published at or after this time
	age     time.Duration // like since, relative to the current time
}

// parseStart parses x-stream-offset. As in RabbitMQ, a string that starts with a digit must be a
// duration such as 7D, or it is an invalid argument. Any other invalid value closes the connection
// with an internal error.
func parseStart(qn queueName, t message.Table) (streamStart, error) {
	v, ok := t.Get(offsetArgument)
	if !ok {
		return streamStart{keyword: "next"}, nil
	}
	text, isString := v.(string)
	if b, ok := v.([]byte); ok {
		text = string(b)
	}
	switch text {
	case "first", "last", "next":
		return streamStart{keyword: text}, nil
	}
	if ts, ok := v.(message.Timestamp); ok {
		return streamStart{since: time.Unix(int64(min(uint64(ts), math.MaxInt64/1000)), 0)}, nil
	}
	if n, ok := message.Int(v); ok {
		return streamStart{offset: n}, nil
	}
	if d, ok := units.ParseAge(text); ok && isString {
		return streamStart{age: d}, nil
	}
	if isString && strings.TrimLeft(text, "0123456789") != text {
		return streamStart{}, qn.errInvalidArg(offsetArgument,
			fmt.Sprintf(`{invalid_stream_offset_arg,{longstr,<<"%s">>}}`, erlangEscaper.Replace(text)))
	}
	return streamStart{}, message.Errorf(message.InternalError,
		"%s must be an offset, a time, an age like 1h, or first, last or next", offsetArgument)
}

// IsStreamOffset reports whether v is a valid value of x-stream-offset.
func IsStreamOffset(v any) bool {
	_, err := parseStart(queueName{}, message.Table{{Name: offsetArgument, Value: v}})
	return err == nil
}

// erlangEscaper escapes the contents of an Erlang string literal.
var erlangEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// resolveStart returns the offset at which a consumer starts reading. If that requires a search,
// since is the time to search for in Unix milliseconds; otherwise it is 0.
func (q *Queue) resolveStart(w *workspace, at streamStart) (offset uint64, since int64) {
	status, end := q.stream.store.Status(), q.stream.end
	if q.opt.Replicated { // a failover may give the uncommitted offsets to later messages
		end = status.Committed
	}
	q.now(w)
	switch {
	case at.keyword == "first":
		return status.Start, 0
	case at.keyword == "last":
		return max(q.stream.jumps.RunBefore(q.stream.store.Decided(end)).End, status.Start+1) - 1, 0
	case at.keyword == "next": // includes the open transactions, which no consumer has seen yet
		return q.stream.store.Decided(end), 0
	case at.age > 0:
		at.since = w.now.Add(-at.age)
	case at.since.IsZero():
		return max(uint64(max(at.offset, 0)), status.Start), 0
	}
	switch since = at.since.UnixMilli(); {
	case since > status.Highest:
		return end, 0
	case since <= 0:
		return status.Start, 0
	}
	return status.Start, since
}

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
	if !q.stream.admitOffset(q, key) {
		return message.Errorf(message.ResourceError, "too many offsets are tracked in %s, "+
			"or its vhost has used up its share of the node's memory for stream offsets; reuse consumer tags",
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
		q.stream.reportOffsets(q)
	}
}
