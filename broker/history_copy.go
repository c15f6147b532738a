package broker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// A queue with x-history-stream keeps its finished messages until a historyCopier has stored them in the
// stream. The copier has a goroutine of its own, so a slow stream delays neither the queue nor the
// scheduler. The queue asks for the next copier only after the previous one has found nothing to copy,
// so the copies stay in order.
//
// History cannot loop: the copies bypass the exchanges, only a stream receives them, and a stream has no
// history of its own.

const (
	historyBatchSize = 4096 // the queue also limits the bytes
	// historyAppendSize divides a batch, which still waits for one fsync, into appends whose buffers the log reuses.
	historyAppendSize = 1024
	// The pause after a failure doubles from minHistoryRetry. It is real time, so that the copies resume
	// under a stopped test clock too.
	minHistoryRetry = 50 * time.Millisecond
	maxHistoryRetry = 5 * time.Second
	// historyAlarmGrace is how long a copy may be pending during an alarm, so that a brief alarm leaves no gap.
	historyAlarmGrace = 5 * time.Second
	// historyAlarmBytes is how much may stay pending for longer. The failing copiers of a node share it equally.
	historyAlarmBytes = 1 << 20
	// historyDiskGrace ends that during a disk alarm, because even one message can keep a whole segment on disk.
	historyDiskGrace = 5 * time.Minute
)

var (
	errHistoryDiskFull  = errors.New("the disk alarm is raised; free some disk space")
	errHistoryNotStored = errors.New("the stream did not confirm the copies; check that its nodes are running")
)

// historyCopier copies the finished messages of one queue.
type historyCopier struct {
	b          *Broker
	q          *queue.Queue
	leader     *leaderScheduler // nil if the queue is not replicated
	ended      <-chan struct{}  // closed when the leadership ends; nil if there is none
	failing    bool             // the last step failed
	hasDropped bool             // relieveAlarm has logged its warning
}

// historyBuffers holds a batch of copies and their properties. Copiers are short-lived, so they share a pool.
type historyBuffers struct {
	pending queue.PendingBuffer
	batch   queue.Batch
	props   []byte
}

var historyBufferPool = sync.Pool{New: func() any { return new(historyBuffers) }}

// copyHistory handles a queue.TaskHistory.
func (b *Broker) copyHistory(q *queue.Queue) {
	c := &historyCopier{b: b, q: q, leader: leaderSchedulerOf(q)}
	if c.leader != nil {
		c.ended = c.leader.done
	}
	b.scheduler.tasks.hold() // so that Settle waits for the copies
	b.scheduler.spawn(c.run)
}

// run copies until nothing is pending, or until this node no longer serves the queue.
func (c *historyCopier) run() {
	defer c.b.scheduler.tasks.release()
	o := c.q.Options()
	defer c.setFailing(false)
	for delay := minHistoryRetry; !c.mustStop(); {
		more, err := c.step()
		switch {
		case !more || c.mustStop():
			return
		case err == nil && c.failing:
			c.b.opt.Logger.Info("copying finished messages to the history stream again", "vhost", o.VHost, "queue", o.Name)
		case err != nil && !c.failing:
			c.b.opt.Logger.Warn("cannot copy finished messages to the history stream; the queue keeps the newest "+
				"and retries", "vhost", o.VHost, "queue", o.Name, "limit", queue.MaxPendingHistory, "err", err)
		}
		if c.setFailing(err != nil); !c.failing {
			delay = minHistoryRetry
			continue
		}
		c.relieveAlarm()
		c.pause(delay)
		delay = min(2*delay, maxHistoryRetry)
	}
}

func (c *historyCopier) setFailing(failing bool) {
	if failing && !c.failing {
		c.b.scheduler.failingCopiers.Add(1)
	} else if c.failing && !failing {
		c.b.scheduler.failingCopiers.Add(-1)
	}
	c.failing = failing
}

// relieveAlarm drops the copies of a failing copier if their messages may be what keeps an alarm raised, because no
// consumer can remove them. Only a replicated queue takes space on other nodes.
func (c *historyCopier) relieveAlarm() {
	local, share := c.b.Alarms.Local(), historyAlarmBytes/c.b.scheduler.failingCopiers.Load()
	mayBeCause := local[DiskAlarm] || local[MemoryAlarm] || c.leader != nil && len(c.b.Alarms.Raised()) > 0
	if !mayBeCause {
		return
	}
	dropped := c.q.History().Drop(historyAlarmGrace, share)
	if slices.Contains(c.b.Alarms.Raised(), DiskAlarm) {
		dropped += c.q.History().Drop(historyDiskGrace, 0)
	}
	if dropped == 0 || c.hasDropped {
		return
	}
	c.hasDropped = true
	o := c.q.Options()
	c.b.opt.Logger.Warn("dropping finished messages without a copy in the history stream, so that the alarm can clear; "+
		"failed ones are parked; free disk space or memory, and check the stream",
		"vhost", o.VHost, "queue", o.Name, "stream", HistoryStreamOf(c.q))
}

func (c *historyCopier) mustStop() bool {
	select {
	case <-c.b.closing:
	case <-c.ended:
	default:
		return isRemote(c.q) || c.q.Deleted() // a converted queue's leader takes over its pending copies
	}
	return true
}

// pause waits before a retry. Settle does not wait meanwhile.
func (c *historyCopier) pause(d time.Duration) {
	c.b.scheduler.tasks.release()
	defer c.b.scheduler.tasks.hold()
	select {
	case <-time.After(d):
	case <-c.b.closing:
	case <-c.ended:
	}
}

// step copies one batch. more is false if nothing was pending.
func (c *historyCopier) step() (more bool, err error) {
	c.b.opt.Streams.Wait(c.b.closing)
	lastAborted, limit := c.b.commits.lastAborted.Load(), historyBatchSize
	target, err := c.b.historyTarget(c.q)
	if err != nil {
		limit = 1 // only to learn whether anything is still pending
	}
	buf := historyBufferPool.Get().(*historyBuffers)
	finished, size := c.q.History().Pending(limit, &buf.pending), 0
	defer func() {
		for i := range finished {
			finished[i].Shared.Release()
		}
		buf.pending.Reset()
		historyBufferPool.Put(buf)
	}()
	if len(finished) == 0 {
		return false, nil
	}
	for i := range finished {
		size += len(finished[i].Props) + len(finished[i].Native) + len(finished[i].Body)
	}
	switch {
	case err != nil:
	case c.b.throttleMove(size):
		err = errHistoryDiskFull
	case c.leader != nil && !c.leader.waitReplicated(c.q): // a failover could still undo the outcomes
		err = ErrLeaderChanged
	case !c.b.awaitRoutes(lastAborted, []*queue.Queue{target}):
		err = errHistoryNotStored
	default:
		err = c.store(finished, target, buf)
	}
	if err == nil {
		c.q.History().Finish(finished)
	}
	return true, err
}

// historyTarget returns the history stream of q, or the reason why it cannot take copies now.
func (b *Broker) historyTarget(q *queue.Queue) (*queue.Queue, error) {
	if slices.Contains(b.Alarms.Raised(), DiskAlarm) { // consumers must be able to free space
		return nil, errHistoryDiskFull
	}
	name := HistoryStreamOf(q)
	b.mu.RLock()
	defer b.mu.RUnlock()
	var target *queueRef
	if v := b.vhosts[q.Options().VHost]; v != nil {
		target = v.queues[name]
	}
	switch {
	case target == nil:
		return nil, fmt.Errorf("stream '%s' does not exist; declare it, or remove the history-stream setting", name)
	case !target.IsStream():
		return nil, fmt.Errorf("queue '%s' is not a stream; set history-stream to a stream", name)
	}
	if _, ok := b.Nodes.streamLeaderLocked(target); !ok {
		return nil, fmt.Errorf("stream '%s' has no reachable leader; start its nodes", name)
	}
	return target.Queue, nil
}

// HistoryStreamOf returns the name of the history stream of q, or "".
func HistoryStreamOf(q *queue.Queue) string {
	if work := q.Settings().Work; work != nil {
		return work.HistoryStream
	}
	return ""
}

// store publishes the copies, and waits until the stream has stored them.
func (c *historyCopier) store(finished []queue.Finished, target *queue.Queue, buf *historyBuffers) error {
	name, targets := c.q.Options().Name, []*queue.Queue{target}
	settings := c.q.Settings()
	work := cmp.Or(settings.Work, new(queue.WorkSettings))
	buf.props = buf.props[:0]
	r := c.b.commits.newReceipt()
	for i := range finished {
		if i > 0 && i%historyAppendSize == 0 {
			r.commitRouted(&buf.batch)
			buf.props = buf.props[:0]
		}
		f := &finished[i]
		outcome := history.Outcome{Queue: name, ID: f.ID, Result: f.Result, Attempts: int64(f.Attempts),
			Attempt: history.AttemptOf(&f.Attempt), PublishedAt: millisOrZero(f.PublishedAt),
			FinishedAt: millisOrZero(f.CompletedAt), BodyOmitted: work.OmitsBodies && !history.IsFailure(f.Result)}
		if f.Overtaken || f.Result == "expired" && f.Unconsumed && c.delaysTasks(&settings, f) {
			outcome.Result = history.Continued
		}
		if work.KeyBy != "" {
			outcome.Key = string(work.KeyBy.Key(f.Route, f.Props, f.Native))
		}
		for n := range f.Earlier {
			outcome.Earlier = append(outcome.Earlier, history.AttemptOf(&f.Earlier[n]))
		}
		content := outcome.Copy(&buf.props, f.Content)
		if content.Shared != nil {
			f.Shared = nil // the batch takes over the reference
		}
		buf.batch.Publish(queue.Message{Content: content, Persistent: true, Republished: true, TTL: -1}, targets)
	}
	r.commitRouted(&buf.batch)
	var closing, ended <-chan struct{}
	if isRemote(target) { // the local log is worth waiting for, so that a clean shutdown repeats no copy
		closing, ended = c.b.closing, c.ended
	}
	if err := r.waitUnless(closing, ended); err != nil || r.StoredIn(target) {
		return err
	}
	return errHistoryNotStored
}

// delaysTasks reports whether the dead letter of an expired message goes to a queue with a history. A queue without
// consumers then serves as a delay or a retry, and the outcome of the task is that of the other queue.
func (c *historyCopier) delaysTasks(settings *queue.Settings, f *queue.Finished) bool {
	if settings.DeadLetterExchange == nil {
		return false
	}
	_, key := message.SplitRoute(f.Route)
	if settings.DeadLetterRoutingKey != nil {
		key = []byte(*settings.DeadLetterRoutingKey)
	}
	view, _ := message.ScanProperties(f.Props) // validated when the message was published
	c.b.mu.RLock()
	defer c.b.mu.RUnlock()
	v := c.b.vhosts[c.q.Options().VHost]
	if v == nil || v.exchanges[*settings.DeadLetterExchange] == nil {
		return false
	}
	rt := router{top: &c.b.topology, skipStateful: true}
	rt.route(v.exchanges[*settings.DeadLetterExchange],
		routingInput{Message: exchange.Message{Key: key, Headers: view.Headers, Props: f.Props}}, nil)
	return slices.ContainsFunc(rt.queues, func(q *queue.Queue) bool {
		target := v.queues[q.Options().Name]
		return target != nil && q.ID() != c.q.ID() && target.work().HistoryStream != ""
	})
}

func millisOrZero(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// historyStreamArgument returns the value of x-history-stream, or "" if queue.ParseArguments will not
// find a valid one either.
func historyStreamArgument(args message.Table) string {
	if kind, _ := stringField(args, "x-queue-type"); kind == "stream" {
		return ""
	}
	name, _ := stringField(args, "x-history-stream")
	return name
}

// checkHistoryAccess checks the permissions for x-history-stream. As for a dead-letter exchange, the
// user must be allowed to read the messages that the broker will write to the target.
func (s *Session) checkHistoryAccess(name string, args message.Table) error {
	target := historyStreamArgument(args)
	if target == "" {
		return nil
	}
	if err := s.checkAccess(Write, "queue", target); err != nil {
		return err
	}
	return s.checkAccess(Read, "queue", name)
}

// checkHistoryStream refuses a new queue whose x-history-stream does not name a stream. mu must be held.
func (s *Session) checkHistoryStream(name string, args message.Table) error {
	target := historyStreamArgument(args)
	if target == "" {
		return nil
	}
	problem := "does not exist; declare it first with x-queue-type 'stream'"
	if q := s.vhost.queues[target]; q != nil && q.IsStream() {
		return nil
	} else if q != nil {
		problem = "is not a stream; name a queue with x-queue-type 'stream'"
	}
	return message.Errorf(message.PreconditionFailed,
		"invalid arg 'x-history-stream' for queue '%s' in vhost '%s': '%s' %s", name, s.vhost.name, target, problem)
}
