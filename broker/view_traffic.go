package broker

import (
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/queue"
)

// Protocol says which totals count the messages of a client.
type Protocol uint8

// The client protocols.
const (
	ProtocolAMQP091 Protocol = iota // also the broker's own publishers, such as shovels
	ProtocolAMQP10
	ProtocolMQTT31
	ProtocolMQTT311
	ProtocolMQTT5
	ProtocolSTOMP
	ProtocolStream
	ProtocolKafka
	Protocols // the number of protocols
)

// UsesOffsets reports whether the clients of p use a Stream, instead of a Publisher and queue.Consumers.
func (p Protocol) UsesOffsets() bool { return p == ProtocolStream || p == ProtocolKafka }

// Churn counts queue declarations, creations and deletions.
type Churn struct {
	QueuesDeclared, QueuesCreated, QueuesDeleted uint64
}

// totals holds the node-wide counters, including those of deleted objects.
type totals struct {
	declared, created, deleted atomic.Uint64 // queues
	sizes                      [Protocols]messageSizes
	streamsInUse               atomic.Bool // TakeStreamReports may have something to report
	retired                    Traffic     // traffic of deleted virtual hosts; guarded by Broker.mu
}

// Churn returns the counts since startup.
func (vw *Views) Churn() Churn {
	t := vw.totals
	return Churn{t.declared.Load(), t.created.Load(), t.deleted.Load()}
}

// QueueTypes lists the queue types in the order of Traffic.ByType.
var QueueTypes = [3]string{"classic", "quorum", "stream"}

func typeIndex(kind string) int { return max(slices.Index(QueueTypes[:], kind), 0) }

// KeepsForLater reports whether the ready messages of a queue are no backlog, because it is a stream or the session of
// an MQTT client that is offline.
func KeepsForLater(queue string, isStream bool, consumers int) bool {
	return isStream || consumers == 0 && IsMQTTSession(queue)
}

// Traffic holds the totals of a virtual host or the node: the counters of all publishers and
// queues, including closed and deleted ones, and the messages that are currently in the queues.
type Traffic struct {
	Publish    PublishCounts
	ByProtocol [Protocols]PublishCounts // the parts of Publish
	Read       [Protocols]uint64        // see Stream.CountRead; not part of ByType
	ByType     [len(QueueTypes)]queue.Counters
	Ready      int
	Kept       int // the part of Ready that is no backlog; see KeepsForLater
	Unacked    int
	Length     int // see queue.Stats.Length
	Bytes      int64
}

func (t *Traffic) add(o *Traffic) {
	t.Publish.Add(&o.Publish)
	for p := range t.ByProtocol {
		t.ByProtocol[p].Add(&o.ByProtocol[p])
		t.Read[p] += o.Read[p]
	}
	for i := range t.ByType {
		t.ByType[i].Add(&o.ByType[i])
	}
	t.Ready += o.Ready
	t.Kept += o.Kept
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
	t.ByType[typeIndex(q.Options().Arguments.Type)].Add(c)
}

func (t *Traffic) addQueue(q *queue.Queue, s *queue.Stats) {
	t.addCounters(q, &s.Counters)
	t.Ready += s.Ready
	if KeepsForLater(q.Options().Name, q.IsStream(), s.Consumers) {
		t.Kept += s.Ready
	}
	t.Unacked += s.Unacked
	t.Length += s.Length()
	t.Bytes += s.Bytes
}

// trafficWithoutQueues returns the traffic of a virtual host without its current queues. mu must be
// held.
func (v *vhost) trafficWithoutQueues() Traffic {
	t := v.retired
	for p := range t.ByProtocol {
		t.ByProtocol[p], t.Read[p] = v.counts[p].load(), v.read[p].Load()
		t.Publish.Add(&t.ByProtocol[p])
	}
	return t
}

// Traffic returns the totals of the node and of each virtual host. The node's totals include
// deleted virtual hosts.
func (vw *Views) Traffic() (node Traffic, byVHost map[string]Traffic) { return vw.VisitQueues(nil) }

// VisitQueues calls visit for every queue on this node, including the backing queues and state queues of
// exchanges. The order is unspecified, and no lock is held. It returns the result of Traffic, so that a
// caller that needs both reads each queue once. visit may be nil.
func (vw *Views) VisitQueues(visit func(id uint64, s *queue.Stats)) (node Traffic, byVHost map[string]Traffic) {
	type entry struct {
		q   *queue.Queue
		sum *Traffic // nil if the queue's records are not client traffic
	}
	sums := map[string]*Traffic{}
	vw.mu.RLock()
	entries := make([]entry, 0, len(vw.meta.Queues))
	node = vw.totals.retired
	for name, v := range vw.vhosts {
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
		for _, q := range vw.hiddenQueues() {
			entries = append(entries, entry{q: q})
		}
	}
	vw.mu.RUnlock()
	var v QueueView
	for _, e := range entries {
		if v.Stats = e.q.Stats(); e.sum != nil {
			e.sum.addQueue(e.q, &v.Stats)
		}
		if visit == nil || e.q.Remote() != nil {
			continue
		}
		if e.q.IsStream() {
			v = QueueView{queue: e.q, usage: vw.usageOf(e.q)}
			vw.readStats(&v)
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
func (vw *Views) hiddenQueues() (all []*queue.Queue) {
	for id := range vw.exchangesByID {
		if q := vw.queuesByID[id]; q != nil {
			all = append(all, q)
		}
	}
	for _, ref := range vw.stateQueues() {
		if q := ref.localQueue(); q != nil {
			all = append(all, q)
		}
	}
	return all
}

// DeliverCounts holds the totals of a channel's deliveries and acknowledgements.
type DeliverCounts struct {
	Delivered    uint64 // to consumers with manual acknowledgement
	NoAck        uint64 // to consumers with automatic acknowledgement
	Gets         uint64 // by basic.get with manual acknowledgement
	GetsNoAck    uint64 // by basic.get with automatic acknowledgement
	GetsEmpty    uint64
	Redelivered  uint64 // redeliveries among all of the above
	Acknowledged uint64
}

// Add adds the counts of o.
func (c *DeliverCounts) Add(o *DeliverCounts) {
	c.Delivered += o.Delivered
	c.NoAck += o.NoAck
	c.Gets += o.Gets
	c.GetsNoAck += o.GetsNoAck
	c.GetsEmpty += o.GetsEmpty
	c.Redelivered += o.Redelivered
	c.Acknowledged += o.Acknowledged
}
