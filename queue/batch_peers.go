package queue

import "sync"

// peerIndex groups the operations of a batch by peer. Each replicated queue is a peer of its own, so one message can
// have thousands, and no peer may scan the whole batch.
type peerIndex struct {
	b     *Batch
	byKey map[peerKey]int // indexes parts
	parts []peerPart
	items []peerItem // a linked list for each part, in batch order
	last  int        // the part of the last item
	to    []*Queue   // the buffer of PeerBatch.Each
}

// peerKey identifies a part. Publishes to best-effort queues travel apart from the peer's other operations, so that
// their failure is not that of the batch.
type peerKey struct {
	peer       any
	bestEffort *BestEffort
}

type peerPart struct {
	peerKey
	remote     Remote
	head, tail int32 // index peerIndex.items
}

// peerItem is a consumer's operation, or one target of a publish.
type peerItem struct {
	op, target int32 // index Batch.ops and Batch.targets
	next       int32 // endOfPart after the last item
}

const endOfPart = -1

// peerIndexes holds empty indexes. Each channel has a batch, and most are idle.
var peerIndexes = sync.Pool{New: func() any { return &peerIndex{byKey: map[peerKey]int{}} }}

// indexByPeer returns an index, which the caller must release. The batch must have entered its queues.
func (b *Batch) indexByPeer() *peerIndex {
	x := peerIndexes.Get().(*peerIndex)
	x.b = b
	for i := range b.ops {
		switch o := &b.ops[i]; {
		case o.c != nil:
			x.add(o.c.q.Remote(), nil, i, 0)
		case o.kind == doEnqueue:
			for t := int(o.to); t < int(o.end); t++ {
				x.add(b.targets[t].Remote(), b.targets[t].opt.BestEffort, i, t)
			}
		}
	}
	return x
}

// add appends an item to the part of remote. It does nothing for a local queue, whose remote is nil.
func (x *peerIndex) add(remote Remote, bestEffort *BestEffort, op, target int) {
	if remote == nil {
		return
	}
	key, at := peerKey{remote.Peer(), bestEffort}, int32(len(x.items))
	x.items = append(x.items, peerItem{int32(op), int32(target), endOfPart})
	if at == 0 || x.parts[x.last].peerKey != key {
		var exists bool
		if x.last, exists = x.byKey[key]; !exists {
			x.last, x.byKey[key] = len(x.parts), len(x.parts)
			x.parts = append(x.parts, peerPart{key, remote, at, at})
			return
		}
	}
	part := &x.parts[x.last]
	x.items[part.tail].next, part.tail = at, at
}

func (x *peerIndex) release() {
	for i := range x.parts { // clear would cost as much as the largest batch so far
		delete(x.byKey, x.parts[i].peerKey)
	}
	clear(x.parts)
	x.b, x.parts, x.items = nil, x.parts[:0], x.items[:0]
	peerIndexes.Put(x)
}
