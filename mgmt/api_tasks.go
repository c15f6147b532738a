package mgmt

import (
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/history"
	keyselector "github.com/leveretmq/leveret/queue/selector"
)

const (
	defaultTaskLimit = 100
	maxTaskLimit     = 1000
	maxTaskScans     = 2               // per node, so that CPU time and the disk remain for messages
	taskScanWait     = 5 * time.Second // for one of those scans to end
)

// taskParameters is the query of taskTotals, in the form of operationSpec.query. listTasks adds the limit.
const taskParameters = "name:string name_by:string queue:string result:string since:integer until:integer " +
	"before:integer archive:boolean"

// listTasks lists the entries of a history stream, newest first.
func (c *request) listTasks() error {
	limit, err := queryNumber(c.query, "limit", defaultTaskLimit, maxTaskLimit)
	if err != nil || limit == 0 {
		return badField("limit", fmt.Sprintf("must be an integer from 1 to %d", maxTaskLimit))
	}
	items := []object{}
	coverage, err := c.scanTasks(func(t *history.Task) bool {
		var processing any
		if ms, ok := t.Processing(); ok {
			processing = ms
		}
		items = append(items, object{{"seq", t.Seq}, {"id", orNull(t.ID)}, {"name", orNull(t.Name)}, {"queue", t.Queue},
			{"result", t.Result}, {"attempts", t.Attempts}, {"finished_at", orNull(t.FinishedAt)},
			{"processing_ms", processing}})
		return len(items) < int(limit)
	})
	if err != nil {
		return err
	}
	return c.respond(append(object{{"items", items}}, coverage...))
}

// taskTotals sums up the entries of a history stream by name.
func (c *request) taskTotals() error {
	var totals history.Totals
	coverage, err := c.scanTasks(func(t *history.Task) bool {
		totals.Add(t)
		return true
	})
	if err != nil {
		return err
	}
	items := []object{}
	for _, t := range totals.ByName() {
		items = append(items, taskTotalObject(t))
	}
	var other any
	if totals.Other.Count > 0 {
		other = taskTotalObject(&totals.Other)
	}
	return c.respond(append(object{{"items", items}, {"other", other}}, coverage...))
}

func taskTotalObject(t *history.Total) object {
	var results object
	for i, name := range history.Results() {
		results = append(results, field{name, t.Results[i]})
	}
	return object{{"name", orNull(t.Name)}, {"count", t.Count}, {"failed", t.Failed}, {"results", results},
		{"processing_ms", object{{"count", t.Timed}, {"sum", t.ProcessingSum}, {"max", t.ProcessingMax}}}}
}

// scanTasks scans the stream in the path, and returns the members of the response that describe the coverage.
func (c *request) scanTasks(visit func(*history.Task) bool) (object, error) {
	query, err := taskQuery(c.query, c.broker().Now())
	if err != nil {
		return nil, err
	}
	q, err := c.readableQueue()
	if err != nil {
		return nil, err
	}
	if !q.IsStream() {
		return nil, badRequest(fmt.Sprintf("queue '%s' is not a stream; list the tasks of the stream that its "+
			"history-stream names", q.Options().Name))
	}
	select {
	case c.srv.taskScans <- struct{}{}:
		defer func() { <-c.srv.taskScans }()
	case <-time.After(taskScanWait):
		return nil, unavailable("the node is busy with other requests for tasks; retry the request")
	case <-c.r.Context().Done():
		return nil, c.r.Context().Err()
	}
	r, err := broker.ScanFinished(c.r.Context(), c.broker(), q, query, visit)
	var covered any
	if r.To != 0 {
		covered = object{{"from", r.From}, {"to", r.To}}
	}
	return object{{"scanned", r.Scanned}, {"next_before", orNull(r.NextBefore)}, {"covered", covered},
		{"archived", r.Archived}}, fromSearchError(err)
}

// taskQuery refuses unknown and empty parameters, because their result would pass for a filtered one.
func taskQuery(query url.Values, now time.Time) (q history.ScanQuery, err error) {
	for _, name := range slices.Sorted(maps.Keys(query)) {
		value := query.Get(name)
		number, numberErr := strconv.ParseInt(value, 10, 64)
		if numberErr != nil || number < 1 {
			numberErr = badField(name, fmt.Sprintf("must be an integer from 1 to %d", int64(math.MaxInt64)))
		}
		switch name {
		case "name":
			q.Name = value
		case "name_by":
			q.NameBy = keyselector.Selector(value)
		case "queue":
			q.Queue = value
		case "result":
			q.Result = value
		case "since":
			q.Since, err = parseTaskTime(name, value, now)
		case "until":
			q.Until, err = parseTaskTime(name, value, now)
		case "before":
			q.Before, err = uint64(number), numberErr
		case "archive":
			if q.Archive = value == "true"; !q.Archive && value != "false" {
				err = badField(name, "must be true or false")
			}
		case "limit":
		default:
			return q, badRequest(fmt.Sprintf("unknown parameter %.64q; use name, name_by, queue, result, since, until, "+
				"before, archive or limit", name))
		}
		if value == "" || len(query[name]) > 1 {
			err = badField(name, "must be given once, and not be empty")
		}
		if err != nil {
			return q, err
		}
	}
	return q, checkTaskFilter(&q.Filter, "")
}

// parseTaskTime parses a bound of a history.Filter, where 0 would mean no bound.
func parseTaskTime(name, text string, now time.Time) (int64, error) {
	ms, err := parsePastTime(name, text, now)
	if err == nil && ms == 0 {
		err = badField(name, "must not be 0; omit it to select tasks of any time")
	}
	return ms, err
}

// checkTaskFilter validates the filter of a list or a replay. prefix precedes the name of a field in an error.
func checkTaskFilter(f *history.Filter, prefix string) error {
	if valid := append(history.Results(), history.Failed); f.Result != "" && !slices.Contains(valid, f.Result) {
		return badField(prefix+"result", "must be one of "+strings.Join(valid, ", "))
	}
	if f.NameBy != "" && !f.NameBy.Valid() {
		return badField(prefix+"name_by", "must be "+keyselector.Syntax)
	}
	f.NameBy = f.NameBy.Trim()
	return nil
}

const taskCoverageFields = "scanned:integer next_before:integer? covered:object? archived:integer"

func tasksSpec() operationSpec {
	return operationSpec{query: taskParameters + " limit:integer", response: objectSchema(taskCoverageFields,
		field{"items", arraySchema(objectSchema("seq:integer id:string? name:string? queue:string result:string " +
			"attempts:integer finished_at:integer? processing_ms:integer?"))})}
}

func taskTotalsSpec() operationSpec {
	return operationSpec{query: taskParameters, response: objectSchema(taskCoverageFields+" other:object?",
		field{"items", arraySchema(objectSchema("name:string? count:integer failed:integer",
			field{"results", objectSchema(strings.Join(history.Results(), ":integer ") + ":integer")},
			field{"processing_ms", objectSchema("count:integer sum:integer max:integer")}))})}
}
