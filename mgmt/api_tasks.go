package mgmt

import (
	"fmt"
	"math"
	"net/url"
	"slices"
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

// taskParameters is the query of a scan, in the form of operationSpec.query. The totals have no limit.
const taskParameters = "name:string name_by:string queue:string result:string since:time until:time " +
	"before:integer archive:boolean limit:integer"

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

func taskQuery(query url.Values, now time.Time) (q history.ScanQuery, err error) {
	q.Name, q.NameBy = query.Get("name"), keyselector.Selector(query.Get("name_by"))
	q.Queue, q.Result, q.Archive = query.Get("queue"), query.Get("result"), query.Get("archive") == "true"
	if q.Before, err = queryNumber(query, "before", 0, math.MaxInt64); err != nil || query.Has("before") && q.Before == 0 {
		return q, badField("before", "must be the value of next_before in the previous response")
	}
	for name, to := range map[string]*int64{"since": &q.Since, "until": &q.Until} {
		if !query.Has(name) {
			continue
		}
		if *to, err = parseTaskTime(name, query.Get(name), now); err != nil {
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
	return operationSpec{query: taskParameters, response: objectSchema(taskCoverageFields,
		field{"items", arraySchema(objectSchema("seq:integer id:string? name:string? queue:string result:string " +
			"attempts:integer finished_at:integer? processing_ms:integer?"))})}
}

func taskTotalsSpec() operationSpec {
	return operationSpec{query: taskParameters, response: objectSchema(taskCoverageFields+" other:object?",
		field{"items", arraySchema(objectSchema("name:string? count:integer failed:integer",
			field{"results", objectSchema(strings.Join(history.Results(), ":integer ") + ":integer")},
			field{"processing_ms", objectSchema("count:integer sum:integer max:integer")}))})}
}
