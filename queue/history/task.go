package history

import (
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
	celeryTask selector.Selector = "header:task"
	celeryID   selector.Selector = "header:id"
)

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
	key := by.Key(c.Route, c.Props, c.Native)
	if len(key) > MaxNameBytes {
		key = message.TrimPartialRune(key[:MaxNameBytes])
	}
	return strings.ToValidUTF8(string(key), "\uFFFD")
}

// TaskID returns the ID of a message in q, or "". Where q has an id-by, only that counts, so that a search finds
// the ID.
func TaskID(q *queue.Queue, c *queue.Content) string {
	var id []byte
	if work := q.Settings().Work; work != nil && work.IDBy != "" {
		id = work.IDBy.Key(c.Route, c.Props, c.Native)
	} else if id = idOf(c.Props); id == nil && selectName(c, celeryTask) != "" {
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
	Seq  uint64 // the offset plus 1
	Name string
}
