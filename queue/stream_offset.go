package queue

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/leveretmq/leveret/message"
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
	if d, ok := parseAge(text); ok && isString {
		return streamStart{age: d}, nil
	}
	if isString && strings.TrimLeft(text, "0123456789") != text {
		return streamStart{}, qn.errInvalidArg(offsetArgument,
			fmt.Sprintf(`{invalid_stream_offset_arg,{longstr,<<"%s">>}}`, erlangEscaper.Replace(text)))
	}
	return streamStart{}, message.Errorf(message.InternalError,
		"%s must be an offset, a time, an age like 1h, or first, last or next", offsetArgument)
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
		return max(end, status.Start+1) - 1, 0
	case at.keyword == "next":
		return end, 0
	case at.age > 0:
		at.since = w.now.Add(-at.age)
	case at.since.IsZero():
		return max(uint64(max(at.offset, 0)), status.Start), 0
	}
	switch since = at.since.UnixMilli(); {
	case since > status.Newest:
		return end, 0
	case since <= 0:
		return status.Start, 0
	}
	return status.Start, since
}
