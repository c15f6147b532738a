package history

import (
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
)

// MaxNameBytes is the length at which the name of a task is cut.
const MaxNameBytes = 1024

// Celery's headers.
const (
	celeryTask    selector.Selector = "header:task"
	celeryID      selector.Selector = "header:id"
	celeryRetries selector.Selector = "header:retries"

	celeryArgs, celeryKeywordArgs = "argsrepr", "kwargsrepr" // they repeat the body
)

// IsCeleryTask reports whether a message is a task of Celery, whose workers also acknowledge tasks that have failed.
func IsCeleryTask(c *queue.Content) bool { return len(celeryTask.Key(c.Route, c.Props, c.Native)) > 0 }

// Retries returns the number of runs that precede the Celery task with the given encoded properties.
func Retries(props []byte) int {
	n, _ := strconv.Atoi(string(celeryRetries.Key(nil, props, nil))) // 0 without the header
	return n
}

// Finished is the Status of a Celery task that was acknowledged, and whose result is unknown.
const Finished = "finished"

// Status returns the word for a message with a result: Succeeded, Finished, Failed, or else the result.
func Status(result string, c *queue.Content) string {
	switch {
	case IsFailure(result):
		return Failed
	case result != Acked:
		return result
	case IsCeleryTask(c):
		return Finished
	}
	return Succeeded
}

// The headers in which a replay or a redrive records its user, and its time in Unix milliseconds.
const (
	RedriveByHeader = "x-redrive-by"
	RedriveAtHeader = "x-redrive-at"
)

const traceParent selector.Selector = "header:traceparent"

// TraceID returns the trace ID in the W3C trace context of encoded properties, or nil.
func TraceID(props []byte) []byte {
	return ParseTraceParent(traceParent.Key(nil, props, nil))
}

// ParseTraceParent returns the trace ID in "version-traceid-parentid-flags", or nil for any other text.
func ParseTraceParent(text []byte) []byte {
	if len(text) < 55 || text[2] != '-' || text[35] != '-' || text[52] != '-' {
		return nil
	}
	return text[3:35]
}

// IsTraceID reports whether text has the form of a trace ID.
func IsTraceID(text string) bool {
	return len(text) == 32 && strings.Trim(text, "0123456789abcdef") == ""
}

// Shorten returns at most limit bytes from the start of text, as valid UTF-8.
func Shorten(text string, limit int) string {
	if len(text) > limit {
		text = string(message.TrimPartialRune([]byte(text[:limit])))
	}
	return strings.ToValidUTF8(text, "\uFFFD")
}

// DeclaredName returns the task name that the publisher has given a message, or "".
func DeclaredName(c *queue.Content) string {
	if name := selectName(c, celeryTask); name != "" {
		return name
	}
	if name := selectName(c, "type"); name != convert.EncodedType { // which the broker sets
		return name
	}
	return ""
}

// Name returns the name under which a finished message is listed and replayed, or "". If by is empty, that is the
// DeclaredName, or else the routing key.
func Name(c *queue.Content, by selector.Selector) string {
	if by != "" {
		return selectName(c, by)
	}
	if name := DeclaredName(c); name != "" {
		return name
	}
	return selectName(c, "routing-key")
}

// selectName returns a key as valid UTF-8, so that a name that a client has read from JSON works as a filter.
func selectName(c *queue.Content, by selector.Selector) string {
	return Shorten(string(by.Key(c.Route, c.Props, c.Native)), MaxNameBytes)
}

// TaskID returns the ID of a message in q, or "". Where q has an id-by, only that counts, so that a search finds
// the ID.
func TaskID(q *queue.Queue, c *queue.Content) string {
	var id []byte
	if work := q.Settings().Work; work != nil && work.IDBy != "" {
		id = work.IDBy.Key(c.Route, c.Props, c.Native)
	} else if id = headOf(c.Props).id; id == nil && IsCeleryTask(c) {
		id = celeryID.Key(c.Route, c.Props, c.Native)
	}
	if len(id) > MaxIDBytes {
		return ""
	}
	return string(id)
}

// Task is an entry of a history stream, without its message.
type Task struct {
	Outcome
	Seq    uint64 // the offset plus 1
	Name   string
	Status string // see the function Status
	// Replaces is set if the entry amends one that the same scan selects, so that both stand for one run.
	Replaces bool
	Group    Group // 0 unless it is a failure
}

func newTask(offset uint64, c *queue.Content, o Outcome, nameBy selector.Selector) Task {
	t := Task{Outcome: o, Seq: offset + 1, Name: Name(c, nameBy), Status: Status(o.Result, c)}
	if o.Failed() {
		t.Group = GroupOf(c, &o)
	}
	return t
}
