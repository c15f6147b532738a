package broker

import (
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/queue"
)

// Churn counts queue declarations, creations and deletions, and dates the last partial transaction.
type Churn struct {
	QueuesDeclared, QueuesCreated, QueuesDeleted uint64
	// PartialCommitAt is when a transaction last acknowledged messages although a publish was refused, in Unix
	// milliseconds, or 0.
	PartialCommitAt int64
}

// totals holds the node-wide counters, including those of deleted objects.
type totals struct {
	declared, created, deleted atomic.Uint64 // queues
	partialCommitAt            atomic.Int64
	sizes                      [protocols]messageSizes
	mqtt                       MQTTCounters
	stream                     StreamCounters
	kafka                      KafkaCounters
	retired                    Traffic // traffic of deleted virtual hosts; guarded by Broker.mu
}

// Churn returns the counts since startup.
func (b *Broker) Churn() Churn {
	t := &b.totals
	return Churn{t.declared.Load(), t.created.Load(), t.deleted.Load(), t.partialCommitAt.Load()}
}

// QueueTypes lists the queue types in the order of Traffic.ByType.
var QueueTypes = [3]string{"classic", "quorum", "stream"}

func typeIndex(kind string) int { return max(slices.Index(QueueTypes[:], kind), 0) }

// Traffic holds the totals of a virtual host or the node: the counters of all publishers and
// queues, including closed and deleted ones, and the messages that are currently in the queues.
type Traffic struct {
	Publish PublishCounts
	// LinkPublish is the part of Publish that came from AMQP 1.0 links.
	LinkPublish PublishCounts
	// MQTTPublish has the parts of Publish that came from MQTT clients, in the order of MQTTProtocols.
	MQTTPublish [len(MQTTProtocols)]PublishCounts
	ByType      [len(QueueTypes)]queue.Counters
	// FromMQTTQueues has the parts of ByType that the queues of MQTT subscriptions have delivered. MQTTCounters counts
	// them again, by version and on the client's node.
	FromMQTTQueues [len(QueueTypes)]DeliverCounts
	Ready          int
	Unacked        int
	Length         int // see queue.Stats.Length
	Bytes          int64
}

func (t *Traffic) add(o *Traffic) {
	t.Publish.Add(&o.Publish)
	t.LinkPublish.Add(&o.LinkPublish)
	for i := range t.MQTTPublish {
		t.MQTTPublish[i].Add(&o.MQTTPublish[i])
	}
	for i := range t.ByType {
		t.ByType[i].Add(&o.ByType[i])
		t.FromMQTTQueues[i].Add(&o.FromMQTTQueues[i])
	}
	t.Ready += o.Ready
	t.Unacked += o.Unacked
	t.Length += o.Length
	t.Bytes += o.Bytes
}

// Queues returns the sum of the counters of all queue types.
func (t *Traffic) Queues() (c queue.Counters) {
	for i := range t.ByType {
		c.Add(&t.ByType[i])
	}
	return c
}

func (t *Traffic) addCounters(q *queue.Queue, c *queue.Counters) {
	o := q.Options()
	i := typeIndex(o.Arguments.Type)
	t.ByType[i].Add(c)
	if isMQTTQueue(o.Name) {
		t.FromMQTTQueues[i].Add(new(mqttPart(c)))
	}
}

func (t *Traffic) addQueue(q *queue.Queue, s *queue.Stats) {
	t.addCounters(q, &s.Counters)
	t.Ready += s.Ready
	t.Unacked += s.Unacked
	t.Length += s.Length()
	t.Bytes += s.Bytes
}

// trafficWithoutQueues returns the traffic of a virtual host without its current queues. mu must be
// held.
func (v *vhost) trafficWithoutQueues() Traffic {
	t := v.retired
	var counts [protocols]PublishCounts
	for p := range counts {
		counts[p] = v.counts[p].load()
		t.Publish.Add(&counts[p])
	}
	t.LinkPublish = counts[protocolAMQP10]
	for i, p := range MQTTProtocols {
		t.MQTTPublish[i] = counts[p]
	}
	return t
}

// Traffic returns the totals of the node and of each virtual host. The node's totals include
// deleted virtual hosts.
func (b *Broker) Traffic() (node Traffic, byVHost map[string]Traffic) { return b.VisitQueues(nil) }

// VisitQueues calls visit for every queue on this node, including the backing queues and state queues of
// exchanges. The order is unspecified, and no lock is held. It returns the result of Traffic, so that a
// caller that needs both reads each queue once. visit may be nil.
func (b *Broker) VisitQueues(visit func(id uint64, s *queue.Stats)) (node Traffic, byVHost map[string]Traffic) {
	type entry struct {
		q   *queue.Queue
		sum *Traffic // nil if the queue's records are not client traffic
	}
	sums := map[string]*Traffic{}
	b.mu.RLock()
	entries := make([]entry, 0, len(b.meta.Queues))
	node = b.totals.retired
	for name, v := range b.vhosts {
		sum := new(v.trafficWithoutQueues())
		sums[name] = sum
		for _, q := range v.queues {
			if q.replicated == nil {
				entries = append(entries, entry{q.Queue, sum})
			} else if led := q.localQueue(); led != nil { // otherwise its leader counts it
				entries = append(entries, entry{led, sum})
			}
		}
	}
	if visit != nil {
		for _, q := range b.hiddenQueues() {
			entries = append(entries, entry{q: q})
		}
	}
	b.mu.RUnlock()
	var v QueueView
	for _, e := range entries {
		if v.Stats = e.q.Stats(); e.sum != nil {
			e.sum.addQueue(e.q, &v.Stats)
		}
		if visit == nil || e.q.Remote() != nil {
			continue
		}
		if e.q.IsStream() {
			v = QueueView{queue: e.q, usage: b.usageOf(e.q)}
			b.readStats(&v)
		}
		visit(e.q.ID(), &v.Stats)
	}
	byVHost = map[string]Traffic{}
	for name, t := range sums {
		byVHost[name] = *t
		node.add(t)
	}
	return node, byVHost
}

// hiddenQueues returns the backing queues and state queues that run on this node. mu must be held.
func (b *Broker) hiddenQueues() (all []*queue.Queue) {
	for id := range b.exchangesByID {
		if q := b.queuesByID[id]; q != nil {
			all = append(all, q)
		}
	}
	for _, ref := range b.stateQueues() {
		if q := ref.localQueue(); q != nil {
			all = append(all, q)
		}
	}
	return all
}
