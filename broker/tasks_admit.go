package broker

import (
	"context"
	"errors"

	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// admission asks the leader of a queue to enqueue the messages whose tasks need another run.
type admission struct {
	Messages []candidate
	DryRun   bool   `json:",omitempty"`
	Stream   string `json:",omitempty"` // from which a replay has read the messages
}

// candidate is a message that a replay or a redrive would run.
type candidate struct {
	ID                         []byte
	Route, Props, Body, Native []byte
	Persistent                 bool
	Priority                   uint8
	TTL                        int64
	// After, unless 0, says that the replay has judged the entries of the task up to this Seq. A later one means that
	// the task has run since the replay started.
	After uint64 `json:",omitempty"`
}

var (
	errTargetDiskFull = errors.New("the node of the target queue has no disk space; free some")
	errDeadLettering  = errors.New("a task is still being dead-lettered; check the targets of its dead-letter exchange")
)

// admit serves an admission. The caller holds the decision lock.
func (t *Tasks) admit(ctx context.Context, q *queue.Queue, a *admission) ([]Verdict, error) {
	all, err := t.judge(ctx, q, a)
	if err != nil || a.DryRun {
		return all, err
	}
	batch, size, targets := queue.NewBatch(), 0, []*queue.Queue{q}
	for i, m := range a.Messages {
		if all[i] == verdictDone {
			size += len(m.Props) + len(m.Body) + len(m.Native)
			batch.Publish(queue.Message{Content: queue.Content{Route: m.Route, Props: m.Props, Body: m.Body,
				Native: m.Native}, Persistent: m.Persistent, Priority: m.Priority, TTL: m.TTL, Republished: true,
				Kept: true, Tag: uint32(i + 1)}, targets)
		}
	}
	if size > 0 && t.b.throttleMove(size) {
		return nil, errTargetDiskFull
	}
	// A proxy would send the batch to the next leader, which may have admitted the same tasks by then.
	pos, err := t.b.commitAsLeader(q, batch)
	for _, tag := range batch.Refused() {
		all[tag-1] = verdictRefused
	}
	return all, awaitChange(t.b, q, pos, err)
}

// judge returns verdictDone for the messages whose tasks need another run.
func (t *Tasks) judge(ctx context.Context, q *queue.Queue, a *admission) ([]Verdict, error) {
	ids := make([]string, len(a.Messages))
	for i := range a.Messages {
		ids[i] = string(a.Messages[i].ID)
	}
	present, err := queue.Presences(ctx, q, ids)
	if err != nil {
		return nil, err
	}
	all, stream := make([]Verdict, len(ids)), HistoryStreamOf(q)
	query := latestQuery{Queues: []string{q.Options().Name}, After: ^uint64(0)}
	var asked []int
	for i, id := range ids {
		m := &a.Messages[i]
		if stream != a.Stream {
			m.After = 0
		}
		switch p := present[id]; {
		case p.Running:
			all[i] = SkipRunning
		case p.Waiting:
			all[i] = SkipWaiting
		case p.Parked:
			all[i] = SkipParked
		case p.DeadLettering: // the next run could finish first
			return nil, errDeadLettering
		case p.Result != "":
			all[i] = m.verdictAfter(p.Result)
		default:
			asked, query.IDs, query.After = append(asked, i), append(query.IDs, m.ID), min(query.After, m.After)
		}
	}
	if len(asked) == 0 {
		return all, nil
	}
	reply, _, err := t.callHistory(ctx, taskCall{VHost: q.Options().VHost, Name: stream, Latest: &query})
	for n, latest := range reply.Latest {
		if m := &a.Messages[asked[n]]; latest.Seq > m.After {
			all[asked[n]] = m.verdictAfter(latest.Result)
		}
	}
	return all, err
}

// verdictAfter returns the verdict for a message whose task has the given latest result.
func (m *candidate) verdictAfter(result string) Verdict {
	if m.After == 0 && history.IsFailure(result) {
		return verdictDone
	}
	return skipFor(result, &queue.Content{Route: m.Route, Props: m.Props})
}
