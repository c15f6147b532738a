package broker

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// ConfigureTopic changes the Kafka configuration of all partitions of a topic in one metadata change, and waits
// until the change is stored. It needs the configure permission on each partition. An error is a
// *message.Error, or wraps topicconfig.ErrInvalid.
func (s *Session) ConfigureTopic(name string, change topicconfig.Change, validateOnly bool) error {
	for {
		t, err := s.TopicSettings(name)
		for i := 0; err == nil && i < len(t.streams); i++ {
			err = s.checkAccess(Configure, "queue", t.streams[i].def.Name)
		}
		if err != nil {
			return err
		}
		done := make(chan error, 1)
		s.updateTopology(func(err error) { done <- err }, func() ([]meta.Change, error) {
			now, _ := s.b.topicSettings(s.vhost, name)
			if !slices.Equal(now.streams, t.streams) {
				return nil, errRetry
			}
			return s.configurePartitions(now, change, validateOnly)
		})
		if err := <-done; err != errRetry {
			return err
		}
	}
}

// configurePartitions changes either all partitions or none. mu must be held.
func (s *Session) configurePartitions(
	t TopicSettings, change topicconfig.Change, validateOnly bool,
) (cs []meta.Change, err error) {
	b, tables := s.b, make([]message.Table, len(t.streams))
	for i, q := range t.streams {
		if i > 0 && reflect.DeepEqual(q.def.Arguments, t.streams[i-1].def.Arguments) {
			tables[i] = tables[i-1]
			continue
		}
		def := *q.def
		if def.Arguments, err = change.Apply(q.def.Arguments, t.Config, t.Replicas); err != nil {
			return nil, err
		}
		if err := ValidateQueue(&def); err != nil {
			return nil, err
		}
		tables[i] = def.Arguments
	}
	if validateOnly {
		return nil, nil
	}
	for i, q := range t.streams {
		cs = append(cs, setStreamArguments(b, q, tables[i])...)
		cs = append(cs, useCompaction(b.compacts, q.def.Flags())...)
	}
	b.updates.events.audit = append(b.updates.events.audit, fmt.Sprintf(
		"Set the configuration of Kafka topic %q in vhost %q to %q", t.Name, t.VHost, topicconfig.Read(tables[0])))
	return cs, nil
}

// setStreamArguments replaces the arguments of a stream by valid ones. Nothing acts on them before the commit,
// because a lower limit deletes messages. mu must be held.
func setStreamArguments(b *Broker, q *queueRef, table message.Table) []meta.Change {
	if sameArguments(q.def.Arguments, table) {
		return nil
	}
	cs := b.meta.SetQueueArguments(q.def, table)
	args, _ := argumentsOf(q.def)
	b.updates.onCommit(func() {
		q.stream.ref.Load().SetArguments(args)
		b.updates.afterUnlock = append(b.updates.afterUnlock, func() {
			q := q.stream.ref.Load()
			q.configure(q.applied)
			b.Replicas.announce(q.def.ID)
		})
	})
	return cs
}

// sameArguments ignores the order of the arguments.
func sameArguments(x, y message.Table) bool {
	return len(x) == len(y) && !slices.ContainsFunc(x, func(f message.Field) bool {
		v, ok := y.Get(f.Name)
		return !ok || !reflect.DeepEqual(v, f.Value)
	})
}

// TopicRules returns the committed rules of the stream's Kafka configuration, or nil. It takes no lock.
func (st *Stream) TopicRules() *topicconfig.Rules { return st.ref.Load().Arguments().Topic }
