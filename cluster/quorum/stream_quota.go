package quorum

import (
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/queue"
)

// stateRecordCost is the memory of an entry in appliedState.streamState, without its attribute.
const stateRecordCost = 120

// producerBytes is the memory of a replica's copy of the state of producers. It counts against the totals of the node,
// although only the leader can reduce it.
type producerBytes struct{ producers, aborts int64 }

// add counts a state record that is stored, with the sign 1, or settled.
func (b *producerBytes) add(attr []byte, sign int64) {
	if kind, ok := queue.ProducerQuota(attr); kind == quota.Aborts {
		b.aborts += sign * int64(stateRecordCost+2*len(attr)) // the Store has a copy
	} else if ok {
		b.producers += sign * int64(stateRecordCost+len(attr))
	}
}

// count sets what the replica counts against the totals. r.mu must be held.
func (s *streamReplica) count(b producerBytes) {
	if quotas := s.r.n.opts.Quotas; b != s.counted {
		quotas.Add(quota.Producers, s.name.VHost, b.producers-s.counted.producers)
		quotas.Add(quota.Aborts, s.name.VHost, b.aborts-s.counted.aborts)
		s.counted = b
	}
}
