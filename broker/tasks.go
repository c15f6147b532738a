package broker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/nodecall"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// A task is the messages that have one ID in one queue, and its latest outcome is its newest entry in the history
// stream. A message is in its queue until the stream has stored its entry. So a search of the queue and then
// of the stream misses no run of a task.
//
// Only the queue's leader decides about a task: whether a replay may run it (tasks_admit.go), and whether an event or
// an operator may amend its outcome (tasks_amend.go). It holds the queue's decision lock from its look at the queue
// until the decision is stored. A new leader needs nothing from the old one, because it finds that result in the queue
// or in the stream. For the same reason, every call in this file may be repeated.

// Tasks makes and serves the decisions about tasks.
type Tasks struct {
	b      *Broker
	events eventInbox

	mu       sync.Mutex
	deciding map[uint64]chan struct{} // the decision locks that are held, by queue ID; closed on release
}

// TasksPeerPath is the path at which Tasks serves the other nodes. The field names of taskCall and taskReply are part
// of the inter-node protocol. IDs are bytes there, because they need not be UTF-8.
const TasksPeerPath = "/tasks"

// taskCall is a request to the leader of a queue or of a history stream. It has one of the pointers.
type taskCall struct {
	VHost, Name string
	Admit       *admission   `json:",omitempty"` // for a queue
	Report      []amendment  `json:",omitempty"` // for a queue
	Latest      *latestQuery `json:",omitempty"` // for a stream
	Amend       *amendments  `json:",omitempty"` // for a stream
}

// taskReply has one element for each in the request.
type taskReply struct {
	Verdicts []Verdict     `json:",omitempty"`
	Latest   []latestEntry `json:",omitempty"`
}

// Verdict is a decision about a task. All but the first two say why nothing was done.
type Verdict uint8

// The values are part of the inter-node protocol.
const (
	verdictDone    Verdict = iota
	verdictRefused         // by a full queue
	SkipSucceeded
	SkipFinished // a Celery worker has acknowledged the task, and has not reported its result
	SkipCancelled
	SkipDismissed
	SkipWaiting
	SkipRunning
	SkipParked
	SkipSuperseded // another entry or dead letter stands for the task, or it has failed again since the job started
	SkipNoBody
	verdicts
)

// skipFor returns the verdict for a task whose latest outcome rules out another run.
func skipFor(result string, c *queue.Content) Verdict {
	switch history.Status(result, c) {
	case history.Succeeded:
		return SkipSucceeded
	case history.Finished:
		return SkipFinished
	case history.Cancelled:
		return SkipCancelled
	case history.Dismissed:
		return SkipDismissed
	}
	return SkipSuperseded
}

const (
	// taskCallTimeout ends one call. It is longer than the waits of a call that this call makes.
	taskCallTimeout = 10 * time.Second
	// taskRetryTime is how long a job or a request repeats a call, which is longer than an election takes.
	taskRetryTime     = 15 * time.Second
	taskRetryInterval = 200 * time.Millisecond
)

var errNoSuchQueue = errors.New("it does not exist")

// ServeHTTP serves TasksPeerPath. It must be reachable by cluster nodes only.
func (t *Tasks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	maxBytes := 2*int64(t.b.MaxMessageSize()) + 256<<20 // one message in Base64, or a batch of small ones
	nodecall.HandleBody(maxBytes, t.serve)(w, r)
}

// call sends a request to the leader, which may be this node. It fails with errNoSuchQueue if there is no such queue.
func (t *Tasks) call(ctx context.Context, c taskCall) (reply taskReply, err error) {
	view, ok := t.b.Views.Queue(c.VHost, c.Name)
	if !ok {
		return reply, errNoSuchQueue
	}
	ctx, cancel := context.WithTimeout(ctx, taskCallTimeout)
	defer cancel()
	switch node := t.b.Nodes.LeaderOf(&view.Queue); node {
	case t.b.NodeName():
		return t.serve(ctx, c)
	case "":
		return reply, fmt.Errorf("'%s' has no leader; start its nodes", c.Name)
	default:
		reply, err = nodecall.Call[taskReply](ctx, t.b.opt.Peers, http.MethodPost, node, TasksPeerPath, c)
		if err != nil && nodecall.StatusOf(err) == 0 {
			err = fmt.Errorf("node %s, which has '%s', is unreachable", node, c.Name)
		}
		return reply, err
	}
}

// retry calls try until it succeeds, or for taskRetryTime. It waits in real time, as a failover does.
func retry(ctx context.Context, try func() error) error {
	for deadline := time.Now().Add(taskRetryTime); ; {
		err := try()
		if err == nil || errors.Is(err, errNoSuchQueue) || time.Now().After(deadline) ||
			!clocks.Sleep(taskRetryInterval, ctx.Done()) {
			return err
		}
	}
}

func (t *Tasks) serve(ctx context.Context, c taskCall) (reply taskReply, err error) {
	var q *queue.Queue
	if ref := t.b.findQueueRef(c.VHost, c.Name); ref != nil {
		q = t.b.localQueue(ref.ID())
	}
	switch {
	case q == nil:
		err = ErrLeaderChanged
	case q.IsStream() != (c.Latest != nil || c.Amend != nil):
		err = fmt.Errorf("'%s' has been replaced by a queue of another type", c.Name)
	case c.Latest != nil:
		reply.Latest, err = t.latest(ctx, q, c.Latest)
	case c.Amend != nil:
		reply.Verdicts, err = t.amend(ctx, q, c.Amend)
	default:
		unlock, lockErr := t.lockDecisions(ctx, q.ID())
		if lockErr != nil {
			return reply, lockErr
		}
		defer unlock()
		if c.Admit != nil {
			reply.Verdicts, err = t.admit(ctx, q, c.Admit)
		} else {
			reply.Verdicts, err = t.report(ctx, q, c.Report)
		}
	}
	return reply, err
}

// lockDecisions takes the decision lock of a queue.
func (t *Tasks) lockDecisions(ctx context.Context, id uint64) (unlock func(), err error) {
	for {
		t.mu.Lock()
		released, isHeld := t.deciding[id]
		if !isHeld {
			released = make(chan struct{})
			t.deciding[id] = released
		}
		if t.mu.Unlock(); !isHeld {
			return func() {
				t.mu.Lock()
				defer t.mu.Unlock()
				delete(t.deciding, id)
				close(released)
			}, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, errors.New("the queue is busy with another replay")
		}
	}
}

// findQueueRef returns a queue, or nil.
func (top *topology) findQueueRef(vhost, name string) *queueRef {
	top.mu.RLock()
	defer top.mu.RUnlock()
	if v := top.vhosts[vhost]; v != nil {
		return v.queues[name]
	}
	return nil
}

// work returns the work queue settings, on any node. mu must be held.
func (q *queueRef) work() queue.WorkSettings {
	args := q.Arguments()
	if work := args.WithPolicy(q.applied.settings()).Work; work != nil && !q.IsStream() {
		return *work
	}
	return queue.WorkSettings{}
}

// WorkSettings returns the work queue settings of a queue, on any node.
func (t *Tasks) WorkSettings(vhost, name string) (work queue.WorkSettings) {
	t.b.mu.RLock()
	defer t.b.mu.RUnlock()
	if v := t.b.vhosts[vhost]; v != nil && v.queues[name] != nil {
		work = v.queues[name].work()
	}
	return work
}

// latestQuery asks for the latest outcomes of some tasks.
type latestQuery struct {
	Queues []string // any of them
	User   string   `json:",omitempty"` // of an event; archived entries and those of other users do not count
	IDs    [][]byte
	After  uint64 `json:",omitempty"` // only entries with a higher Seq
	Recent bool   `json:",omitempty"` // only the newest recentEntries
}

// recentEntries bounds the cost of looking for a task that is probably not there.
const recentEntries = 1 << 20

// latestEntry is the zero value if a task has no entry.
type latestEntry struct {
	Seq           uint64 `json:",omitempty"`
	Queue, Result string `json:",omitempty"`
}

func (t *Tasks) latest(ctx context.Context, st *queue.Queue, query *latestQuery) ([]latestEntry, error) {
	ids, queues, found := make([]string, len(query.IDs)), map[string]bool{}, map[string]latestEntry{}
	for i, id := range query.IDs {
		ids[i] = string(id)
	}
	for _, name := range query.Queues {
		queues[name] = true
	}
	after := query.After
	if store := st.StreamStore(); query.User != "" && store != nil { // an event must not make the node read the archive
		status := store.Status()
		if after = status.LocalStart; query.Recent {
			after = max(after, status.End-min(status.End, recentEntries))
		}
	}
	err := t.b.walkHistory(ctx, st, ids, after, func(e *history.Entry) bool {
		o := &e.Outcome
		counts := queues[o.Queue] && o.Decides() && (query.User == "" || o.User == "" || o.User == query.User)
		if counts {
			found[o.ID] = latestEntry{e.Seq, o.Queue, o.Result}
		}
		return counts
	})
	all := make([]latestEntry, len(ids))
	for i, id := range ids {
		all[i] = found[id]
	}
	return all, err
}

// callHistory is call for the history stream of a queue. A stream that does not exist has no entries, so ok is false.
func (t *Tasks) callHistory(ctx context.Context, c taskCall) (reply taskReply, ok bool, err error) {
	if st := t.b.findQueueRef(c.VHost, c.Name); st == nil || !st.IsStream() {
		return reply, false, nil
	}
	reply, err = t.call(ctx, c)
	if errors.Is(err, errNoSuchQueue) {
		return reply, false, nil
	}
	return reply, err == nil, err
}
