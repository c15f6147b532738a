package broker

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// A standalone node restarts its broker to become the first node of a cluster. RabbitMQ needs no
// restart for that, so this one must keep what a restart normally drops. The old broker writes its
// transient messages to the log, and its transient definitions are stored as a cluster node would
// have stored them. A node that bootstraps a cluster deletes no transient queues at startup.

// PersistTransientMessages writes the transient messages of all queues to the log, except those of
// exclusive queues. From then on these queues log every message. It gives up when stop is closed.
func (b *Broker) PersistTransientMessages(stop <-chan struct{}) error {
	b.mu.RLock()
	queues := slices.Collect(maps.Values(b.queuesByID))
	b.mu.RUnlock()
	for _, q := range queues {
		o := q.Options()
		if o.Exclusive || o.Arguments.Type == "stream" || o.Arguments.Type == "quorum" || q.Deleted() {
			continue // streams and quorum queues have no transient messages
		}
		err := b.persist(stop, q)
		if errors.Is(err, errStopped) {
			err = errors.New("the disk is too slow or full")
		}
		if err != nil {
			return fmt.Errorf("cannot store the transient messages of queue '%s' in vhost '%s': %w", o.Name, o.VHost, err)
		}
	}
	return nil
}

// TransientDefinitions returns the changes that store the transient exchanges, queues and bindings.
// Call it after Close, because a standalone broker does not record the deletion of these.
func (b *Broker) TransientDefinitions() []meta.Change {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.meta.TransientChanges()
}
