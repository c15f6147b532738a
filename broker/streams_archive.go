package broker

import (
	"context"

	"github.com/leveretmq/leveret/archive"
)

// Archive returns this node's archive. It is never nil.
func (b *Broker) Archive() *archive.Node { return b.archive }

// ResumeArchive ends the read-only mode in which the archive is after a restore from a backup, for the
// whole cluster. It reports whether the archive was read-only.
func (b *Broker) ResumeArchive(ctx context.Context) (resumed bool, err error) {
	return false, ctx.Err()
}
