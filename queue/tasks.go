package queue

import (
	"slices"
	"time"
)

// Scheduler runs background work for queues. The broker implements it. Its methods may be called
// with a queue's mutex held, so they must only record the request and return, and must not call the
// queue.
type Scheduler interface {
	// ScheduleTasks signals that q has tasks. The scheduler must later call q.TakeTasks until it
	// returns none.
	ScheduleTasks(q *Queue)
	// ScheduleTick requests a call to q.Tick at the given time, replacing any earlier request. The
	// zero time cancels the request.
	ScheduleTick(q *Queue, at time.Time)
	// SchedulePageIn requests one call to q.PageIn, on a goroutine that may block on disk I/O.
	SchedulePageIn(q *Queue)
}

// TaskKind identifies what the broker must do for a queue.
type TaskKind uint8

// Kinds of tasks.
const (
	// TaskDeadLetter asks the broker to publish a message to the dead-letter exchange and, in the
	// same batch, to call Batch.FinishDeadLetter or Batch.FinishDeadLetterIfAccepted.
	TaskDeadLetter TaskKind = iota + 1
	// TaskAutoDelete reports that the last consumer of an auto-delete queue has left. The broker
	// must delete the queue with ifUnused, because a new consumer may have attached since.
	TaskAutoDelete
	// TaskExpireQueue reports that the queue has been unused for its x-expires period. The broker
	// must delete it, also with ifUnused, unless Queue.ExpiryRevoked.
	TaskExpireQueue
	// TaskReportCorrupt asks the broker to report a message that is unreadable and has been
	// withheld.
	TaskReportCorrupt
	// TaskHistory reports that finished messages await their copies; see HistoryCopies.Pending.
	TaskHistory
	// TaskReportAnnotations asks the broker to report that annotations of a message were dropped. A
	// queue returns at most one a minute.
	TaskReportAnnotations
)

// Task is a unit of work that a queue delegates to the broker. Seq is set for TaskDeadLetter, and Seq
// and Err for TaskReportCorrupt and TaskReportAnnotations. The other fields apply to TaskDeadLetter.
type Task struct {
	Kind    TaskKind
	Seq     uint64
	Reason  string  // "rejected", "expired", "maxlen" or "delivery_limit", as in x-death
	Content Content // a copy; the caller also owns a reference to Content.Shared
	// Parks is set if the message must stay in its queue unless its targets accept it; see
	// Batch.FinishDeadLetterIfAccepted. AtLeastOnce is set if the user has also chosen that strategy.
	Parks, AtLeastOnce bool
	ParkedFor          ParkReason // the outcome of the previous attempt; 0 on the first
	AcceptedBy         []uint64   // IDs of the queues that have accepted the dead letter since the last recovery
	// Awaits is set if only some targets have accepted the dead letter, and holds the others. Unlike AcceptedBy, it
	// survives a restart and a failover.
	Awaits TargetSet
	// The broker sets Obstacle if it knows more than Batch.Commit: why the dead letter has no target, or that one is
	// full or down. It sets WaitsFor to the routes whose appearance could give it a target.
	Obstacle    ParkReason
	WaitsFor    []RouteID
	Err         error
	cause       deadLetterReason
	missed      TargetSet // the targets that have not accepted this attempt
	annotations []byte    // those that consumers have added; TakeTasks merges them into Content
	// The values of pendingTasks.revision and Parking.version from before the message was routed.
	revision     uint32
	routeVersion uint64
}

// pendingTasks holds the tasks that the broker has not taken yet.
type pendingTasks struct {
	deadLetters []deadLetter
	corrupt     []readFailure
	annotations *Task  // a TaskReportAnnotations, or nil
	expiredAt   int64  // state.idleSince after the last expiry, or 0 if an auto-delete has followed
	measureFrom uint64 // the message at which Queue.measure continues, or 0
	revision    uint32 // counts the changes of the dead-letter exchange and routing key
	sweeping    bool   // TakeTasks itself must continue a sweep of the parked messages
	autoDelete  bool
	expired     bool
	history     bool
	cancel      bool // TakeTasks itself must carry out cancellation requests
	scheduled   bool // Scheduler.ScheduleTasks has been called

	deletion autoDeleteStage
	// wasUsed is set once a consumer has started. One that leaves before its start never existed for its client, and so
	// causes no auto-delete.
	wasUsed bool
	spared  bool // the consumer that left last had called SpareQueue
}

// autoDeleteStage tracks an auto-delete, which waits for the queue's dead letters; see Queue.defersAutoDelete.
type autoDeleteStage uint8

const (
	autoDeleteRequested autoDeleteStage = iota + 1 // the last consumer has left
	autoDeleteDeferred                             // the queue must ask again when its dead letters have left
	autoDeleteResumed                              // it has asked again
	autoDeleteRevoked                              // declared since it was deferred, or spared
)

func (p *pendingTasks) requestAutoDelete(stage autoDeleteStage) {
	p.autoDelete, p.deletion, p.expiredAt = true, stage, 0
}

// markScheduled reports whether Scheduler.ScheduleTasks must be called. After returning true, it
// returns false until TakeTasks has drained all tasks.
func (p *pendingTasks) markScheduled() bool {
	if p.scheduled || p.annotations == nil && p.measureFrom == 0 && !p.sweeping &&
		len(p.deadLetters) == 0 && len(p.corrupt) == 0 && !p.autoDelete && !p.expired && !p.history && !p.cancel {
		return false
	}
	p.scheduled = true
	return true
}

// maxTaskBytes limits the contents that one call to TakeTasks returns, because they are all in
// memory at the same time and then go into one append. A single message may exceed it.
const maxTaskBytes = 512 << 10

// TakeTasks returns up to about max pending tasks. Dead letters are returned in the order in which
// they were dead-lettered. TakeTasks also carries out the pending cancellation requests and one step of
// measure, and may block on disk I/O.
//
// After Scheduler.ScheduleTasks, the broker must call TakeTasks until it returns nothing. The queue
// does not call ScheduleTasks again before that.
func (q *Queue) TakeTasks(max int) []Task {
	q.runCancellations()
	q.measure()
	q.Parked().serve(max)
	for {
		q.mu.Lock()
		tasks, reads := q.takeTasksLocked(max)
		q.mu.Unlock()
		if len(reads.indexes) > 0 {
			q.readTaskContents(tasks, &reads)
		}
		for i := range tasks {
			tasks[i].Content.applyAnnotations(nil, tasks[i].annotations)
		}
		if len(reads.indexes) == 0 {
			return tasks
		}
		// A task has no kind if the queue was deleted during the read.
		if tasks = slices.DeleteFunc(tasks, func(t Task) bool { return t.Kind == 0 }); len(tasks) > 0 {
			return tasks
		}
	}
}

// taskReads lists the tasks whose contents must be read from disk.
type taskReads struct {
	indexes []int // positions in the task slice
	locs    []uint64
	sizes   []uint32
	bytes   int
}

// takeTasksLocked returns the pending tasks and the disk reads that they need. q.mu must be held.
func (q *Queue) takeTasksLocked(max int) (tasks []Task, reads taskReads) {
	p := &q.tasks
	if q.closed {
		*p = pendingTasks{}
	}
	tasks, reads = q.takeDeadLetters(p.takeReports(), max)
	if p.scheduled = len(tasks) > 0; p.markScheduled() { // new cancellations, or an unfinished scan or sweep
		q.opt.Scheduler.ScheduleTasks(q)
	}
	return tasks, reads
}

// takeReports removes and returns all pending tasks other than dead letters.
func (p *pendingTasks) takeReports() (tasks []Task) {
	if p.autoDelete {
		tasks = append(tasks, Task{Kind: TaskAutoDelete})
	}
	if p.expired {
		tasks = append(tasks, Task{Kind: TaskExpireQueue})
	}
	if p.history {
		tasks = append(tasks, Task{Kind: TaskHistory})
	}
	for _, f := range p.corrupt {
		tasks = append(tasks, Task{Kind: TaskReportCorrupt, Seq: f.seq, Err: f.err})
	}
	if p.annotations != nil {
		tasks = append(tasks, *p.annotations)
	}
	p.autoDelete, p.expired, p.history, p.corrupt, p.annotations = false, false, false, nil, nil
	return tasks
}

// takeDeadLetters appends dead letters to tasks until it reaches max tasks or maxTaskBytes. It also
// returns the disk reads that they need.
func (q *Queue) takeDeadLetters(tasks []Task, max int) ([]Task, taskReads) {
	p, reads := &q.tasks, taskReads{}
	n, bytes := 0, 0
	for ; n < len(p.deadLetters) && len(tasks) < max; n++ {
		dead := &p.deadLetters[n]
		e := q.state.index.entry(dead.Seq)
		if e == nil || q.state.resultOf(dead.Seq) != 0 { // removed in the meantime
			continue
		}
		if bytes += int(e.size); bytes > maxTaskBytes && bytes > int(e.size) {
			break
		}
		task := q.newDeadLetterTask(dead)
		if !q.copyContent(e, &task) {
			reads.indexes = append(reads.indexes, len(tasks))
			reads.locs, reads.sizes = append(reads.locs, e.loc), append(reads.sizes, e.size)
			reads.bytes += int(e.size)
		}
		tasks = append(tasks, task)
	}
	if p.deadLetters = p.deadLetters[n:]; len(p.deadLetters) == 0 {
		p.deadLetters = nil
	}
	return tasks, reads
}

func (q *Queue) newDeadLetterTask(dead *deadLetter) Task {
	s := q.state
	task := Task{Kind: TaskDeadLetter, Seq: dead.Seq, Reason: dead.Reason.String(), cause: dead.Reason,
		Parks: !s.config.AtMostOnce, AtLeastOnce: s.config.AtLeastOnce, annotations: q.annotations.of(dead.Seq),
		revision: q.tasks.revision, routeVersion: q.opt.Memory.Parking.version.Load()}
	if m := s.parked.get(dead.Seq); m.reason != 0 {
		task.ParkedFor, task.AcceptedBy, task.Awaits = m.reason, s.parked.acceptedBy[dead.Seq], m.awaits
		// A later change to at-most-once does not drop what another strategy has parked.
		task.Parks = task.Parks || m.reason != ParkedTargetDown || m.flags&parkedAtLeastOnce != 0
	}
	return task
}

// NextDeadLetterSize returns the size in bytes of the next dead letter, or 0 if there is none.
// TakeTasks returns a dead letter larger than maxTaskBytes without any others.
func (q *Queue) NextDeadLetterSize() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.tasks.deadLetters) > 0 {
		if e := q.state.index.entry(q.tasks.deadLetters[0].Seq); e != nil {
			return int(e.size)
		}
	}
	return 0
}

// copyContent copies the contents of e into task. It returns false if they are not in memory.
func (q *Queue) copyContent(e *entry, task *Task) bool {
	if inArena(e.loc) {
		c := q.arena.at(e.loc, e.size)
		buf := c.appendHead(make([]byte, 0, e.size))
		if c.Shared != nil {
			task.Content = parseContent(buf)
			task.Content.Body, task.Content.Shared = c.Body, c.Shared.Retain()
			return true
		}
		task.Content = parseContent(append(buf, c.Body...))
		return true
	}
	payload, ok := q.opt.Log.Cached(e.loc, e.size, nil)
	task.Content = parseContent(payload)
	return ok
}

// readTaskContents performs the reads in r as one batch. Any that the batch skips are read
// individually to obtain their errors. q.mu must not be held.
func (q *Queue) readTaskContents(tasks []Task, r *taskReads) {
	buf, n := make([]byte, 0, r.bytes), 0
	_ = q.opt.Log.ReadBatch(r.locs, r.sizes, nil, func(_ int, payload []byte) {
		from := len(buf)
		buf = append(buf, payload...)
		tasks[r.indexes[n]].Content = parseContent(buf[from:len(buf):len(buf)])
		n++
	})
	for _, i := range r.indexes[n:] {
		q.readTaskContent(&tasks[i])
	}
}

// readTaskContent reads the contents of one task from the log, and retries if the record has moved.
// If the record is corrupt, the task becomes a TaskReportCorrupt. If the message was removed in the
// meantime, the task is zeroed.
func (q *Queue) readTaskContent(task *Task) {
	loc, size := q.locate(task.Seq)
	for loc != 0 {
		payload, err := q.opt.Log.Read(loc, size, make([]byte, 0, size))
		if err == nil {
			task.Content = parseContent(payload)
			return
		}
		current, _ := q.locate(task.Seq)
		if current == loc {
			q.mu.Lock()
			q.counters.Corrupt++
			q.mu.Unlock()
			*task = Task{Kind: TaskReportCorrupt, Seq: task.Seq, Err: err}
			return
		}
		loc = current
	}
	*task = Task{}
}

// locate returns the log position and size of message seq, or zeros if it has been removed.
func (q *Queue) locate(seq uint64) (loc uint64, size uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if e := q.state.index.entry(seq); e != nil {
		return e.loc, e.size
	}
	return 0, 0
}
