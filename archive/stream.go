package archive

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// A failed job is repeated after minBackoff, and then after twice as long, up to maxBackoff.
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
	// writableInterval is how often a job checks whether the archive has become writable.
	writableInterval = 2 * time.Second
	// firstListingWait is how long the writes of a leadership wait for its first listing. An unreachable
	// store must not stop the writes to another.
	firstListingWait = time.Minute
	// logInterval is the least time between two log lines about one kind of failure of a stream.
	logInterval = time.Minute
)

// The results of a job's step, besides the time until its next step.
const (
	again      time.Duration = 0
	untilWoken time.Duration = -1
	// untilWritable waits in real time, unlike a positive duration, which refers to the Clock.
	untilWritable time.Duration = -2
)

// job is one kind of background work of a stream. step does a bounded amount of it.
type job struct {
	op           Operation
	step         func() (next time.Duration, err error)
	woken        chan struct{} // something has changed that may call for a step
	reconfigured chan struct{} // the policy has changed, which also ends a backoff
}

// streamArchive is the archive of one stream during one leadership. It implements stream.Archive.
type streamArchive struct {
	// These fields are immutable.
	n       *Node
	id      uint64
	name    stream.Name
	leader  stream.ArchiveLeader
	store   *stream.Store
	invalid error           // if not nil, the stored state is incomplete and must not be acted on
	ctx     context.Context // ends with the leadership
	cancel  context.CancelFunc
	jobs    []job

	// claiming is a semaphore that is held while the header is committed.
	claiming chan struct{}
	hasEpoch bool // state.header has the epoch of this leadership; guarded by claiming

	// Only the upload job uses these fields.
	registered map[Location]bool // those that the metadata has
	maxObjects int               // the number of objects at which the stream has refused another, or 0

	// Only the sweep job uses these fields. listAt says when each store is next listed, and lacks those that
	// have not been swept successfully.
	listAt          map[string]time.Time
	failedTakeovers int

	// Only the retention job changes these fields. It waits until the stores have the offsets below awaited.
	awaited      uint64
	awaitedUntil time.Time
	full         atomic.Bool
	overdue      atomic.Uint64 // the offsets below it have expired, perhaps before their segment was complete

	rereadAt  time.Time  // only the job reread uses it
	manifests int        // the attempts of this leadership; only the manifest job uses it
	job       *attachJob // the latest, or nil; guarded by Node.attachMu

	mu     sync.Mutex // guards the fields below; taken after the queue's mutex
	policy stream.ArchivePolicy
	state
	writeAt    time.Time // see mayWrite
	uploading  string    // the key of the object whose descriptor may be about to be committed
	unreadable uint64    // the offset of the last read that has failed
	flushTo    uint64    // the offsets below it are due for export; see FlushExport
	failures   map[Operation]*Failure
	loggedAt   map[Operation]time.Time
}

// Open implements stream.Archiver.
func (n *Node) Open(id uint64, name stream.Name, leader stream.ArchiveLeader, values []stream.Value,
	policy stream.ArchivePolicy) stream.Archive {
	a := &streamArchive{n: n, id: id, name: name, leader: leader, store: leader.Store(), policy: policy,
		registered: map[Location]bool{}, failures: map[Operation]*Failure{}, loggedAt: map[Operation]time.Time{}}
	a.claiming, a.listAt = make(chan struct{}, 1), map[string]time.Time{}
	a.state, a.invalid = decodeState(values)
	a.openedAt = n.clock.Now()
	if len(a.header.Stores) > 0 {
		a.writeAt = n.clock.Now().Add(firstListingWait)
	}
	a.ctx, a.cancel = context.WithCancel(n.ctx)
	a.jobs = []job{{op: OpUpload, step: a.upload}, {op: OpExport, step: a.exportFile}, {op: OpSweep, step: a.sweep},
		{op: opInternal, step: a.retain}, {op: OpCheck, step: a.retainLocally}, {op: opInternal, step: a.reread},
		{op: OpManifest, step: a.writeManifests}}
	for i := range a.jobs {
		a.jobs[i].woken, a.jobs[i].reconfigured = make(chan struct{}, 1), make(chan struct{}, 1)
	}
	n.mu.Lock()
	n.streams[a] = true
	n.mu.Unlock()
	a.recoverFirst()
	a.store.FindSteps(a.objects.segments())
	a.store.AttachArchive(a)
	for _, j := range a.jobs {
		n.spawn(func() { a.run(j) })
	}
	return a
}

// recoverFirst derives the first retained offset from the objects if a salvage has lost its record. The
// sweep would otherwise take all objects below the local start for expired. A Store that has the record
// ignores the lower offset.
func (a *streamArchive) recoverFirst() {
	status := a.store.Status()
	if len(a.objects) > 0 && a.objects[0].last().End <= status.Start && a.objects.end() >= status.LocalStart {
		a.store.SetFirst(a.objects[0].First)
	}
}

// opInternal fails only when the leadership ends, so it never appears in a Failure.
const opInternal Operation = "internal"

// Ended implements stream.Events.
func (a *streamArchive) Ended(err error) {
	a.cancel()
	local := a.store.Status()
	a.n.spawn(func() { a.reportDeletion(err, local.Start, local.End) })
	a.store.DetachArchive(a)
	a.n.mu.Lock()
	defer a.n.mu.Unlock()
	delete(a.n.streams, a)
}

// SetActive implements stream.Events. An archive joins no group.
func (a *streamArchive) SetActive(uint64, bool) {}

// Configure implements stream.Archive.
func (a *streamArchive) Configure(policy stream.ArchivePolicy) {
	a.mu.Lock()
	a.policy = policy
	a.mu.Unlock()
	for _, j := range a.jobs {
		signal(j.reconfigured)
	}
}

// Wake implements stream.Archive.
func (a *streamArchive) Wake() {
	for _, j := range a.jobs {
		signal(j.woken)
	}
}

// Go implements stream.Archive.
func (a *streamArchive) Go(f func()) { a.n.spawn(f) }

func (a *streamArchive) snapshot() (stream.ArchivePolicy, state) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.policy, a.state
}

// run repeats the steps of a job until the leadership ends.
func (a *streamArchive) run(j job) {
	for backoff := minBackoff; a.ctx.Err() == nil; {
		next, err := j.step()
		if a.report(j.op, err); err != nil {
			pause(a.ctx, backoff/2+rand.N(backoff/2), j.reconfigured)
			backoff = min(2*backoff, maxBackoff)
			continue
		}
		switch backoff = minBackoff; next {
		case again:
		case untilWritable:
			pause(a.ctx, writableInterval, j.reconfigured)
		default:
			a.await(j, next)
		}
	}
}

// await waits until a job is woken, and at most for limit if that is positive.
func (a *streamArchive) await(j job, limit time.Duration) {
	if limit > 0 {
		defer a.n.clock.AfterFunc(limit, func() { signal(j.woken) })()
	}
	select {
	case <-j.woken:
	case <-j.reconfigured:
	case <-a.ctx.Done():
	}
}

// mayWrite reports whether the stream may add objects and files, and else how long a job must wait. The
// first listing comes first, so that an outdated copy of the stream notices the original before it writes.
func (a *streamArchive) mayWrite() (wait time.Duration, ok bool) {
	a.mu.Lock()
	wait = a.writeAt.Sub(a.n.clock.Now()) // before the read-only mode, which the listing may turn on
	h := a.header
	a.mu.Unlock()
	if !a.n.writable() || h.mustTakeOver(a.n.meta.Resumed()) {
		return untilWritable, false
	}
	return wait, wait <= 0
}

// consequences says for the log what a failure means.
var consequences = map[Operation]string{
	OpUpload:   "cannot archive a stream; its messages stay on the local disk, and the node retries",
	OpExport:   "cannot export a stream; its messages stay on the local disk, and the node retries",
	OpCheck:    "cannot find a stream's archived object; its messages stay on the local disk, and the node retries",
	OpRead:     "cannot read a stream's archive; its readers wait and retry",
	OpSweep:    "cannot delete a stream's expired objects; the node retries",
	OpManifest: "cannot store the names of a stream beside its archive; uploads continue, and the node retries",
}

// report records the result of an operation. The end of the leadership and the read-only mode are no failures.
func (a *streamArchive) report(op Operation, err error) {
	if a.ctx.Err() != nil || errors.Is(err, stream.ErrUnavailable) || errors.Is(err, stream.ErrDeleted) ||
		errors.Is(err, errReadOnly) {
		return
	}
	a.mu.Lock()
	previous := a.failures[op]
	if err == nil {
		delete(a.failures, op)
		a.mu.Unlock()
		return
	}
	f := failureOf(op, err, previous)
	logs := (previous == nil || previous.Cause != f.Cause) && time.Since(a.loggedAt[op]) >= logInterval
	if a.failures[op] = f; logs {
		a.loggedAt[op] = time.Now()
	}
	a.mu.Unlock()
	if previous == nil {
		a.Wake() // retain and reread depend on the failures
	}
	if logs {
		a.n.opt.Logger.Error(consequences[op], "vhost", a.name.VHost, "stream", a.name.Stream, "store", f.Store,
			"cause", f.Cause, "err", err)
	}
}

// call starts an operation of the leader and waits for its result. After an error other than
// stream.ErrValueLimit, the outcome is unknown and the leadership is over.
func (a *streamArchive) call(start func(done func(error))) error {
	if a.ctx.Err() != nil {
		return stream.ErrUnavailable
	}
	result := make(chan error, 1)
	start(func(err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-a.ctx.Done():
		return stream.ErrUnavailable
	}
}

func (a *streamArchive) commit(values ...stream.Value) error {
	return a.call(func(done func(error)) { a.leader.SetValues(stream.SpaceArchive, values, done) })
}

// claim returns the header of this leadership, which it commits first if necessary.
func (a *streamArchive) claim() (header, error) { return a.editHeader(nil) }

// editHeader is claim, but commits the header with the changes of edit unless that is nil. A commit also
// proves that no later leader existed when editHeader was called.
func (a *streamArchive) editHeader(edit func(*header)) (header, error) {
	if a.invalid != nil {
		return header{}, a.invalid
	}
	a.claiming <- struct{}{} // its holder returns when the leadership ends
	defer func() { <-a.claiming }()
	_, s := a.snapshot()
	h := s.header
	if a.hasEpoch && edit == nil {
		return h, nil
	}
	if h.ID == "" {
		h.ID, h.Resumed = randomHex(16), a.n.meta.Resumed()
	}
	if !a.hasEpoch {
		h.beginEpoch(a.n.clock.Now().UnixMilli())
	}
	if edit != nil {
		edit(&h)
	}
	if err := a.commit(encodeValue(headerKey, h)); err != nil {
		return header{}, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.header, a.hasEpoch = h, true
	return h, nil
}

// due returns the offset up to which messages are ready to be archived or exported: the end of the last
// complete segment. wait is when to look again if no segment begins.
func (a *streamArchive) due(segmentAge time.Duration) (end uint64, wait time.Duration) {
	_, newest := a.store.EndSegments()
	now := a.n.clock.Now()
	newest = a.store.Timeline(now).Correct(newest)
	if left := time.UnixMilli(newest.Oldest).Add(segmentAge).Sub(now); left > 0 {
		return max(newest.Start, a.overdue.Load()), min(left, segmentAge)
	}
	return newest.End, segmentAge
}

// decided ends a result of due at the oldest open transaction. A read there would wait, and hold one of the store's few
// writers meanwhile.
func (a *streamArchive) decided(end uint64, wait time.Duration) (uint64, time.Duration) {
	if open := a.store.Decided(end); open < end {
		return open, untilWritable
	}
	return end, wait
}

// status returns false if the stream has no policy, no objects and no problem.
func (a *streamArchive) status() (StreamStatus, bool) {
	policy, s := a.snapshot()
	local := a.store.Status()
	status := StreamStatus{VHost: a.name.VHost, Name: a.name.Stream, Archive: policy.Archive, Export: policy.Export,
		Start: local.Start, LocalStart: local.LocalStart, ArchivedEnd: s.objects.end(), ExportedEnd: s.export.End,
		ReadOnly: a.n.meta.ReadOnly(), ExportMissed: s.export.Missed, Full: a.Full(), Argument: policy.Argument}
	now := a.n.clock.Now()
	status.ExportGap = (&ExportGap{VHost: a.name.VHost, Stream: a.name.Stream, Messages: s.export.Missed,
		Time: time.UnixMilli(s.export.MissedAt)}).ifRecent(now)
	for _, p := range s.pauses(now) {
		if first, _ := a.Expired(policy.Total.At(p.until)); first > max(local.Start, p.from) {
			status.RetentionResumes = p.until
			break
		}
	}
	for _, d := range s.objects.from(local.Start) {
		status.Objects, status.Bytes = status.Objects+1, status.Bytes+d.last().Limit
		if d.Attached != nil {
			status.Attached = s.attachment.Range
			status.AttachedObjects, status.AttachedBytes = status.Objects, status.Bytes // they come first
		}
	}
	if policy.Archive != "" {
		archived, _ := s.objects.gap(local.LocalStart)
		status.ArchiveBacklog = a.store.Jumps().Messages(archived, local.End)
	}
	if policy.Export != "" {
		status.ExportBacklog = a.store.Jumps().Messages(max(status.ExportedEnd, local.Start), local.End)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, op := range []Operation{OpUpload, OpExport, OpCheck, OpRead, OpSweep, OpManifest} {
		if f := a.failures[op]; f != nil {
			status.Failures = append(status.Failures, *f)
		}
	}
	return status, policy.Archive != "" || policy.Export != "" || len(s.objects) > 0 || len(status.Failures) > 0 ||
		!status.RetentionResumes.IsZero()
}
