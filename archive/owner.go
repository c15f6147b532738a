package archive

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// Nothing on a disk tells a clone from its original, but the original is still running. Each node therefore keeps
// rewriting a marker in the stores that have the cluster's objects. A process that finds the marker of another one,
// which is normally its predecessor, owns the store only when that marker has stopped changing.

const (
	// OwnersPrefix starts the keys of the markers. Credentials may allow nothing but streamsPrefix.
	OwnersPrefix = streamsPrefix + "owners/"

	renewalInterval = 20 * time.Second
	// takeoverWait exceeds the time in which a running owner renews its marker.
	takeoverWait = renewalInterval + requestTimeout
)

var errReadOnly = errors.New("the archive has become read-only; run leveret doctor")

// ownerMarker has Node.process, and a number that rises with each renewal. It is zero if the store has none.
type ownerMarker [processBytes + 8]byte

const processBytes = 16

// ownership is what a node knows of its marker in one store.
type ownership struct {
	turn chan struct{} // a semaphore that guards the fields below, and keeps the requests for the marker in order

	seen     ownerMarker
	hasSeen  bool
	ownedAt  time.Time  // when this process becomes the owner, unless the marker changes
	changes  int        // by other processes, since this one has last been the owner
	resumed  Resumption // at the last look; an operator who resumes has stopped the other process
	renewals uint64
}

func (n *Node) markerKey() string {
	sum := sha256.Sum256([]byte(n.meta.Identity()))
	return fmt.Sprintf("%s%x", OwnersPrefix, sum[:16])
}

// checkOwner reads the marker, and returns how long this process must still watch it. If another process keeps renewing
// the marker, it makes the archive read-only. The caller must hold b.owner.turn.
func (n *Node) checkOwner(ctx context.Context, b *bucket) (wait time.Duration, _ error) {
	o, resumed := &b.owner, n.meta.Resumed()
	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var found ownerMarker
	began := time.Now()
	if err := b.store.Get(limited, n.markerKey(), 0, found[:]); err != nil {
		if cause := CauseOf(err); cause != NotFound && cause != Corrupt {
			o.hasSeen = false // the outage may also keep an owner from renewing
			return 0, &storeError{b.name, err}
		}
		found = ownerMarker{}
	}
	if resumed != o.resumed {
		o.resumed, o.changes = resumed, 0
	}
	changed := o.hasSeen && found != o.seen
	switch {
	case bytes.HasPrefix(found[:], n.process[:]):
		o.ownedAt = began
	case found == ownerMarker{}: // its removal shortens no wait
	case changed:
		o.changes++
		fallthrough
	case !o.hasSeen:
		o.ownedAt = time.Now().Add(takeoverWait)
	}
	o.seen, o.hasSeen = found, true
	if !began.Before(o.ownedAt) {
		o.changes = 0
		return 0, nil
	}
	// One change may be the late request of a predecessor.
	if changed && o.changes > 1 && !n.meta.ReadOnly() {
		n.opt.Logger.Error("another copy of this node is running, and uses the same object store; making the archive "+
			"read-only. Stop all copies but one permanently, then run resume_archive on that one", "store", b.name)
		return 0, errors.Join(errReadOnly, n.meta.Suspend(ctx, resumed))
	}
	return min(o.ownedAt.Sub(began), renewalInterval), nil
}

// keepOwnership watches or renews the marker of a store while the cluster has objects there, until the Node is closed.
func (n *Node) keepOwnership(b *bucket) {
	for failing := false; n.ctx.Err() == nil; clocks.Sleep(renewalInterval, n.ctx.Done()) {
		if !n.meta.UsesStore(b.name) {
			continue
		}
		err := hold(n.ctx, b.owner.turn, func() error { return n.renew(b) })
		if err != nil && !failing && !errors.Is(err, errReadOnly) && n.ctx.Err() == nil {
			n.opt.Logger.Warn("cannot renew this node's owner marker in an object store, so a clone of its disk "+
				"could delete archived objects; the node retries", "store", b.name, "cause", CauseOf(err), "err", err)
		}
		failing = err != nil
	}
}

// renew needs b.owner.turn to be held. Deletions do not depend on its success, because a full bucket needs them.
func (n *Node) renew(b *bucket) error {
	if wait, err := n.checkOwner(n.ctx, b); err != nil || wait > 0 || !n.writable() {
		return err
	}
	b.owner.renewals++
	data := binary.LittleEndian.AppendUint64(n.process[:], b.owner.renewals)
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	return b.store.Put(ctx, n.markerKey(), data, md5.Sum(data))
}

// awaitOwnership returns nil once the store has just shown that no other copy of this node uses it.
func (n *Node) awaitOwnership(ctx context.Context, b *bucket) error {
	for {
		var wait time.Duration
		if err := hold(ctx, b.owner.turn, func() (err error) {
			wait, err = n.checkOwner(ctx, b)
			return err
		}); err != nil {
			return err
		}
		if !n.writable() {
			return errReadOnly
		}
		if wait == 0 {
			return nil
		}
		clocks.Sleep(wait, ctx.Done())
	}
}

// delete deletes objects; see invariant 9.
func (n *Node) delete(ctx context.Context, b *bucket, keys ...string) error {
	for _, key := range keys {
		if err := n.awaitOwnership(ctx, b); err != nil {
			return err
		}
		if err := hold(ctx, b.sweepers, func() error {
			return b.request(ctx, OpSweep, requestTimeout, func(ctx context.Context) error {
				return b.store.Delete(ctx, key)
			}, func(s *StoreStats) { s.DeletedObjects++ })
		}); err != nil {
			return err
		}
	}
	return nil
}
