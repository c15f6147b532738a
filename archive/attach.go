package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
)

// Attaching gives an empty stream the objects of another. The leader verifies each object and stages its descriptor
// in the stream's values, where a later job finds it, whatever its request. One last entry stores the attachment and
// the stream's range, and thereby turns all staged descriptors into the catalog.
//
// No state of transactions is needed: uploads stop at the oldest open transaction, and store gaps for aborted batches.

const (
	// MaxOffset is the highest offset that can be attached. It leaves room below the indexes of state records.
	MaxOffset = 1 << 60
	// maxAttachedSpans bounds the last entry.
	maxAttachedSpans = 1024
	// dryRunLifetime is how long a node remembers a finished dry run for a stream that does not exist.
	dryRunLifetime = time.Hour
)

// AttachRequest selects the messages to attach. The limits are inclusive.
type AttachRequest struct {
	Location
	From       uint64 `json:"from"`
	To         uint64 `json:"to"` // at most MaxOffset
	UntilEpoch uint64 `json:"until_epoch"`
	DryRun     bool   `json:"-"`
}

// attachment is the stored result of attaching. It is zero if the stream has attached nothing.
type attachment struct {
	Range
	Request AttachRequest `json:"request"`
}

// AttachState is the state of a job. The values appear in the HTTP API.
type AttachState string

// States of a job.
const (
	AttachNone      AttachState = "none" // this leader knows no job; the same request resumes that of an earlier one
	AttachRunning   AttachState = "running"
	AttachDone      AttachState = "done"
	AttachFailed    AttachState = "failed"
	AttachCancelled AttachState = "cancelled"
)

// AttachStatus is the progress or the result of a job.
type AttachStatus struct {
	AttachRequest
	State             AttachState
	Objects, Verified int
	Bytes             int64  // of the verified objects
	First, End        uint64 // set when the job is done
	Error             string
}

// ErrAttaching refuses a second job for a stream.
var ErrAttaching = errors.New("another job is attaching an archive to the stream; wait for it, or cancel it")

// attachJob is one attempt to attach. It ends with the leadership.
type attachJob struct {
	// These fields are immutable.
	request AttachRequest
	source  source
	target  *streamArchive // nil in a dry run for a stream that does not exist
	ctx     context.Context
	cancel  context.CancelFunc
	ended   chan struct{}

	mu     sync.Mutex // guards status; no other lock is taken under it
	status AttachStatus
}

// report returns the status after edit, which may be nil, has changed it. j may be nil.
func (j *attachJob) report(edit func(*AttachStatus)) AttachStatus {
	if j == nil {
		return AttachStatus{State: AttachNone}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if edit != nil {
		edit(&j.status)
	}
	return j.status
}

// jobOf returns the latest job of a stream, or nil, and its status. a is nil if the stream does not exist.
// n.attachMu must be held.
func (n *Node) jobOf(a *streamArchive, name stream.Name) (*attachJob, AttachStatus) {
	if a == nil {
		return n.dryRuns[name], n.dryRuns[name].report(nil)
	}
	if _, s := a.snapshot(); a.job == nil && s.attachment.End > 0 {
		at := s.attachment
		return nil, AttachStatus{AttachRequest: at.Request, State: AttachDone, First: at.First, End: at.End}
	}
	return a.job, a.job.report(nil)
}

// Attach starts a job, unless the same request is running or has succeeded. The stream with the queue ID id must have
// an open Archive. A dry run for a stream that does not exist has the ID 0.
func (n *Node) Attach(id uint64, name stream.Name, r AttachRequest) (AttachStatus, error) {
	s, err := n.source(r.Store)
	if err != nil {
		return AttachStatus{}, err
	}
	n.attachMu.Lock()
	defer n.attachMu.Unlock()
	j := &attachJob{request: r, source: s, target: n.openStream(id), ended: make(chan struct{}),
		status: AttachStatus{AttachRequest: r, State: AttachRunning}}
	a := j.target
	switch _, last := n.jobOf(a, name); {
	case a == nil && (id != 0 || !r.DryRun):
		return last, stream.ErrUnavailable
	case last.AttachRequest == r && (last.State == AttachRunning || last.State == AttachDone && !r.DryRun):
		return last, nil
	case last.State == AttachRunning:
		return last, ErrAttaching
	case a == nil:
		j.ctx, j.cancel = context.WithCancel(n.ctx)
		n.dryRuns[name] = j
	case a.store.Status().End > 0:
		return last, stream.ErrNotEmpty
	case a.invalid != nil:
		return last, a.invalid
	default:
		j.ctx, j.cancel = context.WithCancel(a.ctx)
		a.job = j
	}
	if !n.spawn(func() { n.runJob(j, name) }) {
		close(j.ended)
		return AttachStatus{}, stream.ErrUnavailable
	}
	return j.report(nil), nil
}

// Attachment returns the status of the latest job; see Attach. With cancel, it first ends a running job, which may
// still succeed.
func (n *Node) Attachment(ctx context.Context, id uint64, name stream.Name, cancel bool) AttachStatus {
	a := n.openStream(id)
	if a == nil && id != 0 {
		return AttachStatus{State: AttachNone}
	}
	n.attachMu.Lock()
	j, status := n.jobOf(a, name)
	n.attachMu.Unlock()
	if j == nil || !cancel {
		return status
	}
	j.cancel()
	pause(ctx, requestTimeout, j.ended)
	return j.report(nil)
}

func (n *Node) runJob(j *attachJob, name stream.Name) {
	var err error
	if !j.request.DryRun { // before the job waits for its turn
		err = n.meta.Protect(j.ctx, j.request.ID)
	}
	if err == nil {
		err = hold(j.ctx, n.buckets[j.request.Store].attachers, j.run)
	}
	status := j.report(func(s *AttachStatus) {
		switch {
		case err == nil:
			s.State = AttachDone
		case errors.Is(err, stream.ErrUnavailable) || j.target != nil && j.target.ctx.Err() != nil:
			s.State = AttachNone
		case j.ctx.Err() != nil:
			s.State = AttachCancelled
		default:
			s.State, s.Error = AttachFailed, err.Error()
		}
	})
	j.cancel()
	close(j.ended)
	log := n.opt.Logger.With("vhost", name.VHost, "stream", name.Stream, "store", status.Store, "id", status.ID)
	switch {
	case status.DryRun:
	case err == nil:
		log.Info("attached an archive to a stream", "first_offset", status.First, "last_offset", status.End-1)
	default:
		log.Warn("attaching an archive has stopped; repeat attach_archive to resume", "err", err)
	}
	if j.target != nil {
		j.target.Wake() // for dropStaged
		return
	}
	clocks.Sleep(dryRunLifetime, n.ctx.Done())
	n.attachMu.Lock()
	defer n.attachMu.Unlock()
	if n.dryRuns[name] == j {
		delete(n.dryRuns, name)
	}
}

func (j *attachJob) run() error {
	objects, err := j.verify()
	if err != nil {
		return err
	}
	r := attachedRange(objects, j.request.From)
	if j.target != nil {
		err = j.target.checkRetention(objects, r)
	}
	if err == nil && !j.request.DryRun {
		err = j.commit(objects, r)
	}
	if err == nil {
		j.report(func(s *AttachStatus) { s.First, s.End = r.First, r.End })
	}
	return err
}

// attachedRange describes consecutive objects from the offset from on.
func attachedRange(objects catalog, from uint64) stream.AttachedRange {
	r := stream.AttachedRange{First: max(from, objects[0].First)}
	r.End = r.First
	for group := range slices.Chunk(objects, len(objects)/maxAttachedSpans+1) {
		span, untimely := stream.TimeSpan{Offset: r.End, End: group.end()}, false
		for _, d := range group {
			span.MaxTimestamp, untimely = max(span.MaxTimestamp, d.Attached.Latest), untimely || d.Attached.Untimely
			r.Newest, r.Lead = max(r.Newest, d.last().Newest), max(r.Lead, d.Attached.Lead)
			for _, j := range d.Attached.Jumps {
				r.Jumps = r.Jumps.With(j)
			}
		}
		if r.End = span.End; untimely {
			r.TimeSpans = append(r.TimeSpans, span)
		}
	}
	return r
}

// checkRetention fails if total retention would immediately remove some of objects.
func (a *streamArchive) checkRetention(objects catalog, r stream.AttachedRange) error {
	policy, _ := a.snapshot()
	if policy.Total.TimeSpans != nil {
		policy.Total.TimeSpans = r
	}
	cutoff := policy.Total.At(a.n.clock.Now())
	first, _ := objects.expired(cutoff, stream.Status{Start: r.First, LocalStart: r.End}, r.End)
	const advice = "raise its max-age and max-length-bytes, or a topic's retention.ms and retention.bytes"
	switch first {
	case r.First:
		return nil
	case r.End:
		return errors.New("the stream's retention would immediately remove all attached messages; " + advice)
	}
	return fmt.Errorf("the stream's retention would immediately remove the offsets %d to %d; %s, or pass --from-offset %d",
		r.First, first-1, advice, first)
}

// commit makes objects, which are staged, the start of the stream.
func (j *attachJob) commit(objects catalog, r stream.AttachedRange) error {
	a := j.target
	unused := maps.Clone(a.staged)
	for _, d := range objects {
		delete(unused, d.valueKey())
	}
	if err := errors.Join(a.unstage(unused), j.ctx.Err()); err != nil {
		return err
	}
	at := attachment{Range{j.request.Location, r.First, r.End}, j.request}
	return a.call(func(done func(error)) {
		a.leader.Attach(r, encodeValue(attachmentKey, at), func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.objects, a.attachment, a.staged = objects, at, nil
			a.skipAttachedInExport()
		}, done)
	})
}

// stage commits verified descriptors.
func (j *attachJob) stage(objects catalog) error {
	if j.request.DryRun || len(objects) == 0 {
		return nil
	}
	a, values := j.target, []stream.Value(nil)
	if a.store.Status().End > 0 { // only saves time, because the last entry decides
		return stream.ErrNotEmpty
	}
	for _, d := range objects {
		values = append(values, encodeValue(d.valueKey(), d))
	}
	if err := a.commit(values...); errors.Is(err, stream.ErrValueLimit) {
		return errors.New("the archive has too many objects for one stream; attach parts of it to new streams, with " +
			"--from-offset and --to-offset")
	} else if err != nil {
		return err
	}
	for _, d := range objects {
		a.staged[d.valueKey()] = d
	}
	return nil
}

func (a *streamArchive) unstage(objects map[string]*descriptor) error {
	err := a.forget(slices.Collect(maps.Values(objects)))
	for key := range objects {
		delete(a.staged, key)
	}
	return err
}

// dropStaged removes what unfinished jobs have left, once a message has made attaching impossible.
func (a *streamArchive) dropStaged() error {
	a.n.attachMu.Lock()
	isOver := a.store.Status().End > 0 && a.job.report(nil).State != AttachRunning
	a.n.attachMu.Unlock()
	if !isOver || a.invalid != nil {
		return nil
	}
	return a.unstage(a.staged)
}

// skipAttachedInExport makes the export begin after the attached messages, which their own stream may have exported
// to the same directory.
func (s *state) skipAttachedInExport() { s.export.End = max(s.export.End, s.attachment.End) }
