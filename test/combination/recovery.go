package combination

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/mgmt/api"
)

const (
	eventExchange = "amq.topic"
	failuresPath  = "leveret/queues/%2F/" + historyStream + "/failures"
	// ranAgain is the kind of violation in which a job has sent a task that needed no run.
	ranAgain = "ran-again"
)

// taskRecord is what clients know about a message as a task.
type taskRecord struct {
	runs           []*taskRun
	mayBeDismissed bool
	dismissed      bool // the broker has confirmed it
}

// taskRun is a delivery of a task.
type taskRun struct {
	delivery
	id       int
	copyName string // the same for redeliveries; always "" unless the workers use AMQP 0-9-1
	raised   bool
	reported time.Duration // when the broker confirmed its event, or 0
}

// nameOfCopy tells the copies of a task apart, by the headers that a replay or a redrive sets.
func nameOfCopy(headers amqp.Table) string {
	return fmt.Sprintf("%v %v %v", headers["x-redrive-count"], headers["x-redrive-from"], headers["x-redrive-at"])
}

func (l *ledger) recordRun(e *entry, copyName string, how reaction) {
	l.note("#%d is the copy %q", e.id, copyName)
	l.locked(func() {
		run := &taskRun{delivery: delivery{l.now(), how}, id: e.id, copyName: copyName}
		if how == ack && l.has("task-events") {
			run.raised = e.raises && !slices.ContainsFunc(e.task.runs, func(r *taskRun) bool { return r.raised })
			l.unreported = append(l.unreported, run)
		}
		e.task.runs = append(e.task.runs, run)
	})
}

// lateRounds returns some of the rounds that can have failures from earlier ones, and prefers those with a fault.
func (p *plan) lateRounds(count int) []*round {
	var faulty, others []*round
	for _, i := range p.random.Perm(len(p.rounds) - 2) {
		if r := &p.rounds[i+2]; r.fault != nil {
			faulty = append(faulty, r)
		} else {
			others = append(others, r)
		}
	}
	return slices.Concat(faulty[:min(len(faulty), count-1)], others, faulty)[:count]
}

// beside returns a bystander that calls each operator three times on a goroutine of its own, through changing nodes.
// The first call begins with the round, so that the fault strikes its job.
func beside(operators ...func(*run, *node) error) bystander {
	return func(r *run) (begin, judge, stop func()) {
		var running sync.WaitGroup
		return func() {
			for i, operate := range operators {
				running.Go(func() {
					for call := range 3 {
						began := r.now()
						if err := operate(r, r.node(i+call)); err != nil && !r.disturbed(span{began, r.now()}) {
							r.violate("command", "%v", err)
						}
						time.Sleep(1500 * time.Millisecond)
					}
				})
			}
		}, func() {}, running.Wait
	}
}

// recoverTasks starts two replays of all failures and a redrive of all dead letters at once, in three rounds.
func recoverTasks(p *plan) {
	reacting(8, reject, 3)(p) // these fail again after a replay
	p.rounds[0].working, p.rounds[1].working = true, true
	start := func(queue string, body object) func(*run, *node) error {
		return func(r *run, n *node) error {
			request := object{"repeat": r.repeatsTasks}
			maps.Copy(request, body)
			err := r.request(n, "POST", "leveret/queues/%2F/"+queue+"/redrive", request)
			if err != nil && strings.Contains(err.Error(), "is already being redriven") {
				return nil
			}
			return err
		}
	}
	for _, round := range p.lateRounds(3) {
		rate := pick(p, 20, 10_000)
		replay := start(historyStream, object{"rate": rate, "filter": object{"result": "failed"}})
		jobs := []func(*run, *node) error{replay, replay}
		if p.has("dead-letter") {
			jobs = append(jobs, start(deadQueue, object{"rate": rate}))
		}
		round.bystanders = append(round.bystanders, beside(jobs...))
		round.after = append(round.after, awaitJobs, checkOneCopyEach)
	}
	p.verify = append(p.verify, (*run).judgeRuns, verifyTasks)
}

// awaitJobs keeps jobs from sending tasks during a restore, or after the audit.
func awaitJobs(r *run) {
	r.await("stuck", func() error {
		for _, queue := range []string{historyStream, deadQueue} {
			var jobs json.RawMessage
			if queue == deadQueue && !r.has("dead-letter") {
				break
			} else if err := r.get("leveret/queues/%2F/"+queue+"/redrive", &jobs); err != nil {
				return err
			} else if strings.Contains(string(jobs), `"state":"running"`) {
				return fmt.Errorf("a job of %s does not end: %s", queue, jobs)
			}
			r.note("the jobs of %s: %s", queue, jobs)
		}
		return nil
	})
}

func checkOneCopyEach(r *run) {
	var stored []*entry
	r.await("audit", func() (err error) {
		stored, err = r.browse(r.queue)
		return err
	})
	for i, e := range stored {
		if slices.Contains(stored[:i], e) {
			r.violate(ranAgain, "the work queue has two copies of #%d", e.id)
		}
	}
}

// dismissFailures dismisses the newest failures one by one, while jobs may be replaying them.
func dismissFailures(p *plan) {
	for _, round := range p.lateRounds(2) {
		round.bystanders = append(round.bystanders, beside(dismiss))
	}
}

func dismiss(r *run, n *node) error {
	var failures api.Failures
	err := n.get(failuresPath+"?limit=2", &failures)
	for i := 0; i < len(failures.Items) && err == nil; i++ {
		id, _ := strconv.Atoi(*failures.Items[i].ID)
		task := &r.entries[id].task
		r.locked(func() { task.mayBeDismissed = true })
		var response []byte
		response, err = n.Request("DELETE", fmt.Sprint(":15672/api/", failuresPath, "?id=", id), "")
		r.note("#%d is dismissed through %s: %s, error %v", id, n.name, response, err)
		if err == nil && strings.Contains(string(response), `"dismissed":1,`) {
			r.locked(func() { task.dismissed = true })
		}
	}
	return err
}

// startEvents sends Celery's events for the workers. As in Celery, they have a connection of their own, and are sent
// at most once.
func (r *run) startEvents() (stop func()) {
	if !r.has("task-events") {
		return func() {}
	}
	return r.startWorkers(1, func(ctx context.Context, w *worker, n *node) error {
		ch, err := openChannel(ctx, r.forWorker(n))
		if err == nil {
			err = ch.Confirm(false)
		}
		for more := true; more && err == nil; {
			more = w.wait(slack / 2)
			err = w.sendEvents(ch)
		}
		return err
	})
}

func (l *ledger) sendEvents(ch *amqp.Channel) error {
	var runs []*taskRun
	var events []object
	l.locked(func() { runs, l.unreported = l.unreported, nil })
	for _, run := range runs {
		event := object{"type": "task-succeeded", "uuid": fmt.Sprint(run.id)}
		if events = append(events, event); run.raised {
			event["type"], event["exception"] = "task-failed", "KeyError()"
		}
	}
	if events == nil {
		return nil
	}
	body, _ := json.Marshal(events) // they have only strings
	confirm, err := ch.PublishWithDeferredConfirm(eventExchange, "task.multi", false, false, amqp.Publishing{Body: body})
	if err == nil && !confirm.Wait() {
		err = errClosed
	}
	l.note("the events %s are sent: error %v", body, err)
	for i := 0; i < len(runs) && err == nil; i++ {
		l.locked(func() { runs[i].reported = l.now() })
	}
	return err
}

// mayLackHistory reports whether a run of a task may have left no entry. A purge drops the copies that are overdue, and
// an unreplicated queue delivers a message before its fsync.
func (l *ledger) mayLackHistory(e *entry) bool {
	since := span{e.sent, never}
	precedesCrash := func(run *taskRun) bool { return l.count(nodeDown, span{run.at, run.at + slack}) > 0 }
	return e.transient && l.count(nodeDown, since) > 0 ||
		(l.has("standalone") || l.mayHaveOneCopy()) && slices.ContainsFunc(e.task.runs, precedesCrash) ||
		l.count(purging, since) > 0 && (l.disturbed(since) || l.count(alarmed, since) > 0)
}

// certainlyAcked reports whether the broker has stored the acknowledgement of a run.
func (l *ledger) certainlyAcked(run *taskRun) bool {
	s := span{run.at - slack, run.at + slack}
	return run.reaction == ack && !l.disturbed(s) && l.count(workerLost, s) == 0
}

// mayLeaveUnseen reports whether a copy of a task may have left the work queue without a worker's verdict.
func (l *ledger) mayLeaveUnseen(e *entry) bool {
	return len(l.applicable(e, rejected.reason, duplicateReason)) > 0
}

// judgeRuns requires that jobs have sent only tasks that had failed, and one copy at a time.
func (l *ledger) judgeRuns() {
	for _, e := range l.entries {
		if l.mayLackHistory(e) {
			continue
		}
		// A failure's event is about the latest run, which is a later one if its own acknowledgement was lost.
		raised := 0
		if e.raises {
			raised = 1
		}
		if l.runsAfterAcks(e) > raised {
			l.violate(ranAgain, "#%d was delivered after its acknowledgement was stored", e.id)
		}
		if !l.mayLeaveUnseen(e) && e.copiesWithoutFailure() > raised {
			l.violate(ranAgain, "a job sent #%d, although its previous copy had not failed", e.id)
		}
	}
}

// runsAfterAcks counts the stored acknowledgements that another delivery has followed.
func (l *ledger) runsAfterAcks(e *entry) (n int) {
	for i, run := range e.task.runs {
		if i+1 < len(e.task.runs) && l.certainlyAcked(run) {
			n++
		}
	}
	return n
}

// copiesWithoutFailure counts the copies that arrived before a worker had rejected the previous one. It needs no
// certainty about acknowledgements, because the broker redelivers the same copy if it has lost one.
func (e *entry) copiesWithoutFailure() (n int) {
	isRejected, previous := map[string]bool{}, ""
	for i, run := range e.task.runs {
		if _, isKnown := isRejected[run.copyName]; !isKnown {
			if i > 0 && !isRejected[previous] {
				n++
			}
			previous = run.copyName
		}
		isRejected[run.copyName] = isRejected[run.copyName] || run.reaction == reject
	}
	return n
}

// statuses returns the statuses that a task can have once all queues are empty, or nil if any is possible.
func (l *ledger) statuses(e *entry) (all []string) {
	runs := e.task.runs
	switch {
	case l.mayLackHistory(e):
		return nil
	case e.task.dismissed:
		return []string{"dismissed"}
	case len(runs) == 0, l.mayLeaveUnseen(e) && (e.raises || !l.certainlyAcked(runs[len(runs)-1])):
		return nil
	}
	for _, run := range slices.Backward(runs) {
		all = append(all, l.statusesAfter(e, run)...)
		if !l.has(isolates) || !l.disturbed(span{run.at, run.at}) { // otherwise a later delivery can have overtaken it
			break
		}
	}
	if e.task.mayBeDismissed && slices.Contains(all, "failed") {
		all = append(all, "dismissed")
	}
	return all
}

// statusesAfter returns the statuses of a task whose last run is the given one.
func (l *ledger) statusesAfter(e *entry, run *taskRun) []string {
	// An event is lost with its node or its user's permission, and is given up if the history stays empty for a minute.
	s := span{run.at - slack, run.reported + time.Minute}
	mayLackEvent := run.reported == 0 || l.count(nodeDown, s)+l.count(alarmed, s) > 0 || l.has("revoke-access")
	switch {
	case run.reaction != ack:
		return []string{"failed"}
	case !l.has("task-events"):
		return []string{"succeeded"}
	case mayLackEvent && run.raised:
		return []string{"finished", "failed"}
	case mayLackEvent && e.raises:
		return []string{"finished", "succeeded", "failed"}
	case mayLackEvent:
		return []string{"finished", "succeeded"}
	case run.raised:
		return []string{"failed"}
	}
	return []string{"succeeded"}
}

// verifyTasks compares the search with the ledger, and the unresolved failures with the search.
func verifyTasks(r *run) {
	time.Sleep(catchUpTime) // the last events are on their way
	unchecked := r.entries
	r.await("tasks", func() error {
		var failures api.Failures
		var groups api.FailureGroups
		err := errors.Join(r.get(failuresPath+"?limit=1000", &failures), r.get(failuresPath+"/groups", &groups))
		if err != nil {
			return err
		}
		listed := map[string]bool{}
		for _, f := range failures.Items {
			listed[*f.ID] = true
		}
		if len(listed) != len(failures.Items) || groups.Total != len(listed) {
			return fmt.Errorf("%d failures of %d tasks are listed, and the groups have %d",
				len(failures.Items), len(listed), groups.Total)
		}
		for ; len(unchecked) > 0; unchecked = unchecked[1:] {
			if err := r.checkTask(unchecked[0], listed[fmt.Sprint(unchecked[0].id)]); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *run) checkTask(e *entry, isListed bool) error {
	var found api.TaskSearch
	if err := r.node(e.id).get(fmt.Sprint("leveret/tasks/%2F?q=", e.id), &found); err != nil {
		return err
	} else if len(found.Unsearched) > 0 || len(found.Items) > 1 {
		return fmt.Errorf("the search for #%d has found %+v", e.id, found)
	}
	status, want := "unknown", r.statuses(e)
	if len(found.Items) == 1 {
		status = found.Items[0].Status
	}
	if isListed != (status == "failed") || want != nil && !slices.Contains(want, status) {
		story, _ := json.Marshal(found.Items) // it was decoded from JSON
		return fmt.Errorf("#%d has the status %s, want one of %v; listed as unresolved: %t; %s",
			e.id, status, want, isListed, story)
	}
	return nil
}
