package broker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// This file creates, extends and describes Kafka topics. A new topic T is a super stream in the form that
// RabbitMQ's tools create: partition N is the stream T-N, with the binding key N. Two such topics never
// need the same stream, because the text after a stream's last hyphen is the partition's number.

// topicConfigArg is the argument of a topic's exchange that holds its Kafka configuration, as a table of
// strings.
const topicConfigArg = "x-kafka-config"

// DefaultStreamReplicas is the replication factor of a topic in a cluster that is large enough.
const DefaultStreamReplicas = defaultStreamReplicas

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
	Arguments  message.Table // the queue arguments of every partition
	Config     message.Table // stored for TopicSettings.Config; the values are strings
	// ValidateOnly makes all checks and changes nothing.
	ValidateOnly bool
}

// CreateTopic creates a topic in one metadata change, and waits until the change is stored. It needs the
// permissions of CreateSuperStream.
func (s *Session) CreateTopic(t NewTopic) error {
	view, err := s.numberedPartitions(t.Name, 0, t.Partitions)
	if err != nil {
		return err
	}
	var exchangeArgs message.Table
	if len(t.Config) > 0 {
		exchangeArgs = message.Table{{Name: topicConfigArg, Value: t.Config}}
	}
	return s.addPartitions(view, t.Arguments, t.ValidateOnly, func() error {
		if _, exists := s.b.topicSettings(s.vhost, view.Name); exists { // a super stream would hide a stream
			return ErrTopicExists
		}
		return s.checkNewSuperStream(view)
	}, func() []meta.Change { return s.b.newSuperStreamExchange(view, exchangeArgs) })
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
				now.firstID != t.firstID {
				return errRetry
			}
			return s.checkNewPartitions(view)
		}, func() []meta.Change { return s.b.bindPartitions(view, t.Partitions) })
		if err != errRetry {
			return err
		}
	}
}

// TopicSettings describes the configuration of a topic.
type TopicSettings struct {
	VHost, Name string
	SuperStream bool // false for a single stream
	Partitions  int
	Config      map[string]string // as given to CreateTopic
	// Settings are in effect for the first partition, and include its policies.
	Settings queue.Settings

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
	if x := v.exchanges[name]; x != nil && isSuperStream(x) {
		bindings := b.partitionBindings(x)
		if len(bindings) == 0 {
			return t, false
		}
		t.SuperStream, t.Partitions, t.Config = true, len(b.partitionQueues(x)), topicConfig(x)
		t.numbered = t.Partitions == len(bindings)
		for n, bd := range bindings {
			t.numbered = t.numbered && bd.Key == strconv.Itoa(n) && partitionOrder(bd) == int64(n)
		}
		first = v.queues[bindings[0].Dest]
	} else if first == nil || !first.IsStream() || b.isPartitionOfSuperStream(first) {
		return t, false
	}
	args := first.Options().Arguments
	t.firstID, t.arguments, t.Settings = first.def.ID, first.def.Arguments, args.WithPolicy(first.applied.settings())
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

// topicConfig returns the Kafka configuration of a super stream. Any client can declare the argument, so
// values of other types are skipped.
func topicConfig(x *exchangeRef) (config map[string]string) {
	arg, _ := x.def.Arguments.Get(topicConfigArg)
	table, _ := arg.(message.Table)
	for _, f := range table {
		if text, ok := f.Value.(string); ok {
			if config == nil {
				config = map[string]string{}
			}
			config[f.Name] = text
		}
	}
	return config
}

// noteTopic adds a new exchange to sizedTopics if it belongs there.
func (v *vhost) noteTopic(x *exchangeRef) {
	if size := strings.TrimSpace(topicConfig(x)["retention.bytes"]); size != "" && size != "-1" && isSuperStream(x) {
		v.sizedTopics.Store(x.def.Name, nil)
	}
}

// isSizedPartition returns a function that reports whether a stream is a partition of one of sizedTopics, or nil
// if its name rules that out. The result can change, because a partition may be created before its exchange.
func (v *vhost) isSizedPartition(name string) func() bool {
	topic, ok := strings.CutSuffix(strings.TrimRight(name, "0123456789"), "-")
	if !ok || strings.HasSuffix(name, "-") {
		return nil
	}
	var key any = topic // converted once, because the stream asks after each append
	return func() bool {
		_, found := v.sizedTopics.Load(key)
		return found
	}
}

// TopicsWithConfig returns the topics whose Kafka configuration is accepted by match, sorted by virtual
// host and name. match runs with the topology locked.
func (b *Broker) TopicsWithConfig(match func(config map[string]string) bool) (all []TopicSettings) {
	b.mu.RLock()
	for _, v := range b.vhosts {
		for name, x := range v.exchanges {
			if config := topicConfig(x); config != nil && isSuperStream(x) && match(config) {
				if t, exists := b.topicSettings(v, name); exists {
					all = append(all, t)
				}
			}
		}
	}
	b.mu.RUnlock()
	slices.SortFunc(all, func(x, y TopicSettings) int {
		return cmp.Or(cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name))
	})
	return all
}
