package broker

import (
	"cmp"
	"slices"
)

// TopicView describes a super stream, or a stream as a topic with one partition.
type TopicView struct {
	VHost, Name string
	Super       bool
	Partitions  []PartitionView // the index is the partition's number
	// Misnumbered is as in PartitionFaults. If the bindings give no numbers, Partitions has no gaps.
	Misnumbered error
}

// PartitionView is one partition of a TopicView. It is zero if the stream was deleted or unbound.
type PartitionView struct {
	ID          uint64
	Stream      string
	BindingKeys []string
	Ref         QueueRef
}

// IsMissing reports whether the partition has no stream.
func (p *PartitionView) IsMissing() bool { return p.Stream == "" }

// Topics returns the super streams, and the streams that are not their partitions, in the virtual hosts for which
// in returns true. They are sorted by virtual host and name.
func (vw *Views) Topics(in func(vhost string) bool) (all []TopicView) {
	for _, name := range vw.vhostNames(in) {
		all = vw.appendTopics(all, name)
	}
	slices.SortStableFunc(all, func(x, y TopicView) int {
		return cmp.Or(cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name))
	})
	return all
}

func (vw *Views) appendTopics(all []TopicView, vhost string) []TopicView {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	v := vw.vhosts[vhost]
	if v == nil {
		return all
	}
	for _, x := range v.exchanges {
		if isSuperStream(x) {
			all = append(all, vw.superStreamTopic(x))
		}
	}
	for _, q := range v.queues {
		if q.IsStream() && !vw.isPartitionOfSuperStream(q) {
			all = append(all, vw.streamTopic(q))
		}
	}
	return all
}

// Topic returns a super stream or a stream, or false if it does not exist. The two may have the same name.
func (vw *Views) Topic(vhost, name string, super bool) (TopicView, bool) {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	switch v := vw.vhosts[vhost]; {
	case v == nil:
	case super && v.exchanges[name] != nil && isSuperStream(v.exchanges[name]):
		return vw.superStreamTopic(v.exchanges[name]), true
	case !super && v.queues[name] != nil && v.queues[name].IsStream():
		return vw.streamTopic(v.queues[name]), true
	}
	return TopicView{}, false
}

// streamTopic describes a stream. mu must be held.
func (vw *Views) streamTopic(q *queueRef) TopicView {
	return TopicView{VHost: q.def.VHost, Name: q.def.Name,
		Partitions: []PartitionView{{ID: q.def.ID, Stream: q.def.Name, Ref: QueueRef{vw, q}}}}
}

// superStreamTopic describes the super stream of an exchange. mu must be held.
func (vw *Views) superStreamTopic(x *exchangeRef) TopicView {
	bindings, keys := vw.partitionBindings(x), map[string][]string{}
	streams, err := numberPartitions(bindings)
	for _, bd := range bindings {
		if err != nil && keys[bd.Dest] == nil {
			streams = append(streams, bd.Dest)
		}
		keys[bd.Dest] = append(keys[bd.Dest], bd.Key)
	}
	count := len(streams)
	_, unbound, misnumbered := vw.missingPartitions(x)
	for _, n := range unbound { // the last partition leaves no gap
		count = max(count, n+1)
	}
	t := TopicView{x.def.VHost, x.def.Name, true, make([]PartitionView, count), misnumbered}
	for n, name := range streams {
		if q := x.vhost.queues[name]; q != nil {
			t.Partitions[n] = PartitionView{q.def.ID, name, keys[name], QueueRef{vw, q}}
		}
	}
	return t
}
