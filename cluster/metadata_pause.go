package cluster

import (
	"context"
	"errors"
	"time"
)

// appliedPollInterval is how often AwaitMetadata looks at the applied index.
const appliedPollInterval = 2 * time.Millisecond

// PauseMetadata implements backup.Cluster. The metadata group limits its wait.
func (n *Node) PauseMetadata() (index uint64, err error) {
	done := make(chan struct{})
	n.group.Pause(func(i uint64, e error) {
		index, err = i, e
		close(done)
	})
	<-done
	return index, err
}

// ResumeMetadata implements backup.Cluster.
func (n *Node) ResumeMetadata() { n.group.Resume() }

// AwaitMetadata implements backup.Cluster.
func (n *Node) AwaitMetadata(ctx context.Context, index uint64) error {
	select {
	case <-n.writable:
	default:
		return errors.New("it is resynchronizing, or has not reached a majority since its start; try again later")
	}
	for n.appliedIndex() < index && ctx.Err() == nil {
		time.Sleep(appliedPollInterval)
	}
	stored := make(chan struct{})
	n.afterStored(func() { close(stored) })
	select {
	case <-stored:
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// LastMetadataChange implements backup.Cluster.
func (n *Node) LastMetadataChange(ctx context.Context) (uint64, error) {
	last := make(chan uint64, 1)
	n.group.LastChange(func(index uint64) { last <- index })
	select {
	case index := <-last:
		return index, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}
