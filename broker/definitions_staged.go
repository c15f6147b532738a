package broker

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// StagedImport is an import that has created everything except its queues and bindings. A new
// cluster postpones these until its nodes have joined, because a queue stays on its first node.
type StagedImport struct{ i *importer }

// BeginImport is like Import, but leaves the queues and bindings to StagedImport.Finish.
func (b *Broker) BeginImport(ctx context.Context, definitions json.RawMessage) (StagedImport, error) {
	i, err := b.beginImport(ctx, "", definitions)
	if err != nil {
		return StagedImport{}, err
	}
	err = applyInChunks(ctx, i, "exchanges", i.exchanges, i.applyExchange)
	i.exchanges = nil
	return StagedImport{i}, err
}

// CreatesQueues reports whether the definitions have a queue that does not exist yet.
func (s StagedImport) CreatesQueues() bool {
	s.i.b.mu.RLock()
	defer s.i.b.mu.RUnlock()
	return slices.ContainsFunc(s.i.queues, func(q meta.Queue) bool {
		v := s.i.vhost(q.VHost)
		return v != nil && v.queues[q.Name] == nil
	})
}

// Finish creates the queues and bindings. It may be called once.
func (s StagedImport) Finish(ctx context.Context) error {
	_, err := s.i.finish(ctx)
	return err
}
