package kafka

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// clientUsage infers from a connection's requests what it consumes, because Kafka has no subscriptions. A Fetch makes
// it a consumer of the partition, until the leader changes or its requests have left the partition out for
// partitionLifetime. It may merely have paused the partition, so it holds the stream until it disconnects.
type clientUsage struct {
	produced atomic.Uint64 // records

	mu      sync.Mutex            // guards fetched for Channels; only the current handler changes it
	fetched map[uint64]*partition // the last session with each stream that the connection holds
}

func (u *clientUsage) noteFetch(p *partition, offset int64, now time.Time) {
	p.position.Store(offset)
	p.fetchedAt.Store(now.UnixMilli())
	if p.consuming.Load() {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.fetched == nil {
		u.fetched = map[uint64]*partition{}
	}
	if u.fetched[p.stream.ID()] == nil {
		p.stream.CountHolds(1)
	}
	u.fetched[p.stream.ID()] = p
	p.stream.CountConsumers(1)
	if p.consuming.Store(true); p.ended.Load() { // Ended may have come too early to see it
		p.stopConsuming()
	}
}

func (p *partition) stopConsuming() {
	if p.consuming.Swap(false) {
		p.stream.CountConsumers(-1)
	}
}

func (p *partition) isPaused(now time.Time) bool {
	return now.Sub(time.UnixMilli(p.fetchedAt.Load())) >= partitionLifetime
}

// prune ends the consumers of paused partitions, and forgets deleted streams.
func (u *clientUsage) prune(now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id, p := range u.fetched {
		if frontend.IsDone(p.stream.Deleted()) {
			delete(u.fetched, id)
		} else if p.isPaused(now) {
			p.stopConsuming()
		}
	}
}

func (u *clientUsage) close() {
	for _, p := range u.fetched {
		p.stopConsuming()
		p.stream.CountHolds(-1)
	}
}

// Channels implements frontend.Handler. A paused consumer has no lag, because its group may have given the partition
// to another member.
func (c *conn) Channels(v *frontend.ConnectionView) []*frontend.ChannelView {
	u := &c.partitions.usage
	u.mu.Lock()
	fetched := slices.Collect(maps.Values(u.fetched))
	u.mu.Unlock()
	slices.SortFunc(fetched, func(x, y *partition) int { return strings.Compare(x.stream.Name(), y.stream.Name()) })
	ch, now := &frontend.ChannelView{Connection: v, Protocol: broker.ProtocolKafka}, time.Now()
	ch.Publish.Published = u.produced.Load()
	for _, p := range fetched {
		if !p.consuming.Load() {
			continue
		}
		next := uint64(max(p.position.Load(), 0))
		k := frontend.ConsumerView{Channel: ch, Queue: p.stream.Name(), Tag: "kafka", NoAck: true,
			Active: !p.isPaused(now), Status: queue.ConsumerStatus{Stream: true, Offset: max(next, 1) - 1}}
		if k.Active {
			k.Status.Lag, _ = p.stream.LocalLag(next)
		}
		ch.Consumers = append(ch.Consumers, k)
	}
	return []*frontend.ChannelView{ch}
}
