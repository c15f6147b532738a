package queue

import "container/heap"

// sender is a sibling's entry in the heap that its ring shares, so that a delivery need not visit the whole ring.
type sender struct {
	c    *Consumer
	heap *senderHeap
	at   int    // index in heap, or -1
	rank uint64 // of the next unsent message, when rankSender last ran
}

// senderHeap has every sibling with unsent messages, by rank. Assigning and sending update it. A sibling whose
// messages were recalled stays until firstSender meets it.
type senderHeap []*sender

func (h *senderHeap) Len() int           { return len(*h) }
func (h *senderHeap) Less(i, j int) bool { return (*h)[i].rank < (*h)[j].rank }

func (h *senderHeap) Swap(i, j int) {
	all := *h
	all[i], all[j] = all[j], all[i]
	all[i].at, all[j].at = i, j
}

func (h *senderHeap) Push(x any) {
	s := x.(*sender)
	s.at, *h = len(*h), append(*h, s)
}

func (h *senderHeap) Pop() any {
	all, last := *h, len(*h)-1
	s := all[last]
	s.at, all[last], *h = -1, nil, all[:last]
	return s
}

func (s *sender) leaveHeap() {
	if s.at >= 0 {
		heap.Remove(s.heap, s.at)
	}
}

// rankSender updates the position of s in its heap.
func (q *Queue) rankSender(s *sender) {
	cs := q.state.consumers[s.c.slot]
	if cs.sent >= cs.last {
		s.leaveHeap()
		return
	}
	before := s.rank
	if s.rank = q.state.rank(cs.seq(cs.sent + 1)); s.at < 0 {
		heap.Push(s.heap, s)
	} else if s.rank != before {
		heap.Fix(s.heap, s.at)
	}
}

// firstSender returns the sibling whose next unsent message comes first, or nil. No other sibling has an unsent
// message with a rank below bound.
func (q *Queue) firstSender(h *senderHeap) (first *Consumer, bound uint64) {
	for len(*h) > 0 {
		s := (*h)[0]
		if q.rankSender(s); s.at != 0 {
			continue
		}
		bound = ^uint64(0)
		for _, child := range (*h)[1:min(3, len(*h))] {
			bound = min(bound, child.rank)
		}
		return s.c, bound
	}
	return nil, 0
}
