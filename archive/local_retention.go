package archive

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/stream"
)

// maxCheckedPerStep bounds the requests that precede one move of the local start.
const maxCheckedPerStep = 64

// retainLocally is the step that removes archived messages from the local disk; see invariant 1.
func (a *streamArchive) retainLocally() (time.Duration, error) {
	policy, s := a.snapshot()
	// Without the policy's store, which the upload job reports, check could not replace what it forgets.
	if a.n.buckets[policy.Archive] == nil || a.invalid != nil {
		return untilWoken, nil
	}
	from := a.store.Status().LocalStart
	cutoff := policy.Local.At(a.n.clock.Now())
	expired, oldest := a.store.Expired(cutoff)
	archived, _ := s.objects.gap(from)
	to := min(expired, archived)
	if policy.Export != "" {
		to = min(to, s.export.End)
	}
	if to <= from {
		return untilExpiry(oldest, cutoff.Before), nil
	}
	if wait, ok := a.mayWrite(); !ok { // the objects may belong to another cluster, which may delete them
		return wait, nil
	}
	objects := s.objects.from(from)
	objects = objects[:min(len(objects), len(objects)-len(objects.from(to-1))+1, maxCheckedPerStep)]
	if err := a.check(objects); err != nil {
		return 0, err
	}
	to = min(to, objects.end())
	return again, a.call(func(done func(error)) { a.leader.Retain(0, to, done) })
}

// check fails unless the stores still have all of objects. A lifecycle rule or an operator may have
// deleted some; check then has their local messages uploaded again.
func (a *streamArchive) check(objects catalog) (lost error) {
	for _, d := range objects {
		b, err := a.n.bucket(d.Store)
		if err == nil {
			err = b.check(a.ctx, d)
		}
		if err == nil {
			continue
		}
		if !slices.Contains([]Cause{NotFound, Corrupt, NotConfigured}, CauseOf(err)) {
			return err
		}
		if d.last().End <= a.store.Status().LocalStart { // total retention has removed the object meanwhile
			continue
		}
		a.n.opt.Logger.Warn("an object of a stream's archive is missing or truncated; uploading its local messages again",
			"vhost", a.name.VHost, "stream", a.name.Stream, "store", d.Store, "key", d.Key, "err", err)
		if err := a.forgetLocalPart(d); err != nil {
			return err
		}
		lost = err
	}
	return lost
}

// forgetLocalPart makes the local messages of an object count as not archived. The descriptor stays for
// the messages that have left the disk, because an operator may restore the object.
func (a *streamArchive) forgetLocalPart(d *descriptor) error {
	if _, err := a.claim(); err != nil {
		return err
	}
	values, status := []stream.Value{{Key: d.valueKey()}}, a.store.Status()
	var rest *descriptor
	if max(d.First, status.Start) < status.LocalStart {
		rest = d.truncated(status.LocalStart)
		values = append(values, encodeValue(rest.valueKey(), rest))
	}
	if err := a.commit(values...); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.objects = slices.DeleteFunc(slices.Clone(a.objects), func(other *descriptor) bool { return other == d })
	if rest != nil {
		a.objects = a.objects.with(rest)
	}
	a.Wake()
	return nil
}
