package broker

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// This file creates, extends and describes Kafka topics. A new topic T is a super stream in the form that
// RabbitMQ's tools create: partition N is the stream T-N, with the binding key N. Two such topics never
// need the same stream, because the text after a stream's last hyphen is the partition's number.

// DefaultStreamReplicas is the replication factor of a topic in a cluster that is large enough.
const DefaultStreamReplicas = defaultReplicas

// Errors of CreateTopic and GrowTopic, which wrap them. They wrap ErrSuperStreamExists if another
// exchange or queue has a name that the topic needs.
var (
	ErrTopicExists    = errors.New("the topic already exists")
	ErrTopicSize      = errors.New("invalid number of partitions")
	ErrTopicFixedSize = errors.New("partitions cannot be added to this topic")
)

// NewTopic describes a topic to create.
type NewTopic struct {
	Name       string
	Partitions int
	Replicas   int // 0 selects the default
	Config     []topicconfig.Edit
	// ValidateOnly makes all checks and changes nothing.
	ValidateOnly bool
}

// CreateTopic creates a topic in one metadata change, and waits until the change is stored. It needs the
// permissions of CreateSuperStream. It returns the settings that the topic has, or would have.
func (s *Session) CreateTopic(t NewTopic) (TopicSettings, error) {
	view, err := s.numberedPartitions(t.Name, 0, t.Partitions)
	if err != nil {
		return TopicSettings{}, err
	}
	planned, err := s.planTopic(t, view.Partitions[0].Stream)
	if err != nil {
		return planned, err
	}
	return planned, s.addPartitions(view, planned.arguments, t.ValidateOnly, func() error {
		if _, exists := s.b.topicSettings(s.vhost, view.Name); exists { // a super stream would hide a stream
			return ErrTopicExists
		}
		return s.checkNewSuperStream(view)
	}, func() []meta.Change { return s.b.newSuperStreamExchange(view) })
}

// planTopic returns the settings of a new topic whose first stream has the given name.
func (s *Session) planTopic(n NewTopic, first string) (t TopicSettings, err error) {
	b, args := s.b, message.Table{{Name: "x-queue-type", Value: "stream"}}
	if n.Replicas > 0 {
		args = append(args, message.Field{Name: "x-initial-cluster-size", Value: int64(n.Replicas)})
	}
	b.mu.RLock()
	policies := s.vhost.policies
	b.mu.RUnlock()
	policy := policies.prematch(queueTarget(first, args)).settings()
	t = TopicSettings{VHost: s.vhost.name, Name: n.Name, SuperStream: true, Partitions: n.Partitions,
		Replicas: min(streamReplicas(args, policy), max(len(b.Nodes.List()), 1)), arguments: args}
	change := topicconfig.Change{Edits: n.Config, Creates: true}
	if t.arguments, err = change.Apply(args, nil, t.Replicas); err != nil {
		return t, err
	}
	t.Config = topicconfig.Read(t.arguments)
	parsed, err := parseArguments(t.VHost, first, t.arguments)
	t.Settings, t.Declared = parsed.WithPolicy(policy), parsed.WithPolicy(nil)
	return t, err
}

// numberedPartitions returns a topic's partitions with the numbers from first to end-1.
func (s *Session) numberedPartitions(topic string, first, end int) (SuperStreamView, error) {
	if end <= first || end > MaxPartitions {
		return SuperStreamView{}, fmt.Errorf("%w: expected %d to %d, not %d", ErrTopicSize, first+1, MaxPartitions, end)
	}
	var streams, keys []string
	for n := first; n < end; n++ {
		streams, keys = append(streams, topic+"-"+strconv.Itoa(n)), append(keys, strconv.Itoa(n))
	}
	return newSuperStreamView(s.vhost.name, topic, streams, keys)
}

// GrowTopic raises the number of a topic's partitions to total in one metadata change, and waits until
// the change is stored. The new partitions get the arguments of the first.
func (s *Session) GrowTopic(name string, total int, validateOnly bool) error {
	for {
		t, err := s.TopicSettings(name)
		switch {
		case err != nil:
			return err
		case !t.SuperStream:
			return fmt.Errorf("%w: it is a single stream; create a new topic with more partitions", ErrTopicFixedSize)
		case !t.numbered:
			return fmt.Errorf("%w: the binding keys and x-stream-partition-order values of its super stream are not "+
				"0, 1, 2 and so on; declare and bind further streams over AMQP", ErrTopicFixedSize)
		case total <= t.Partitions:
			return fmt.Errorf("%w: the topic already has %d, and partitions cannot be removed", ErrTopicSize, t.Partitions)
		}
		view, err := s.numberedPartitions(name, t.Partitions, total)
		if err != nil {
			return err
		}
		err = s.addPartitions(view, t.arguments, validateOnly, func() error {
			if now, _ := s.b.topicSettings(s.vhost, name); !now.numbered || now.Partitions != t.Partitions ||
				now.firstID != t.firstID || !sameArguments(now.arguments, t.arguments) {
				return errRetry
			}
			return s.checkNewPartitions(view)
		}, func() []meta.Change { return s.b.bindPartitions(view, t.Partitions) })
		if err != errRetry {
			return err
		}
	}
}

// DeleteTopic deletes a topic with its messages. It replies with a 404 error if another topic has taken the name.
// It may block.
func (s *Session) DeleteTopic(t Topic, reply func(int, error)) {
	if t.Super {
		reply(0, s.deleteSuperStream(t.Name, t.ID))
	} else {
		s.deleteQueue(&QueueDelete{Queue: t.Name}, t.ID, queue.Seen{}, reply)
	}
}

// anyID makes a deletion apply to whatever has the name.
const anyID = 0

var errTopicReplaced = message.Errorf(message.NotFound, "the topic was deleted, and another has its name")

// TopicSettings describes the configuration of a topic.
type TopicSettings struct {
	VHost, Name string
	SuperStream bool // false for a single stream
	Partitions  int
	Replicas    int // of the first partition
	Config      topicconfig.Config
	// Settings are in effect for the first partition, and include its policies.
	Settings queue.Settings
	Declared queue.Settings // without the policies

	streams   []*queueRef   // sorted by id
	firstID   uint64        // of the first partition
	arguments message.Table // of the first partition
	numbered  bool          // it is a super stream, and partition N has the binding key and the position N
}

// TopicSettings describes a topic, or returns a 404 error. It checks no permission and does not wait for
// the cluster.
func (s *Session) TopicSettings(name string) (TopicSettings, error) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	t, exists := s.b.topicSettings(s.vhost, name)
	if !exists {
		return t, message.Errorf(message.NotFound, "no topic '%s' in vhost '%s'", name, s.vhost.name)
	}
	return t, nil
}

// topicSettings describes a topic, or returns false if it does not exist. mu must be held.
func (b *Broker) topicSettings(v *vhost, name string) (t TopicSettings, exists bool) {
	t = TopicSettings{VHost: v.name, Name: name, Partitions: 1}
	first := v.queues[name]
	t.streams = []*queueRef{first}
	if x := v.exchanges[name]; x != nil && isSuperStream(x) {
		bindings := b.partitionBindings(x)
		if len(bindings) == 0 {
			return t, false
		}
		t.streams = b.partitionQueues(x)
		t.SuperStream, t.Partitions = true, len(t.streams)
		t.numbered = t.Partitions == len(bindings)
		for n, bd := range bindings {
			t.numbered = t.numbered && bd.Key == strconv.Itoa(n) && partitionOrder(bd) == int64(n)
		}
		first = v.queues[bindings[0].Dest]
	} else if first == nil || !first.IsStream() || b.isPartitionOfSuperStream(first) {
		return t, false
	}
	for _, q := range t.streams { // a partition that was declared again by hand has none
		if t.Config = topicconfig.Read(q.def.Arguments); t.Config != nil {
			break
		}
	}
	t.Replicas = max(len(remainingReplicas(first.def.Replicas)), 1)
	args := first.Arguments()
	t.arguments = first.def.Arguments
	t.firstID, t.Settings = first.def.ID, args.WithPolicy(first.applied.settings())
	t.Declared = args.WithPolicy(nil)
	return t, true
}

// isPartitionOfSuperStream reports whether a stream is bound to a super stream's exchange. mu must be held.
func (top *topology) isPartitionOfSuperStream(q *queueRef) bool {
	bindings := top.meta.BindingsTo(meta.Name{VHost: q.def.VHost, Name: q.def.Name}, false)
	return slices.ContainsFunc(bindings, func(bd *meta.Binding) bool {
		x := q.vhost.exchanges[bd.Source]
		return x != nil && isSuperStream(x)
	})
}
