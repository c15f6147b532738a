package mgmt

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// The indexes of the counters in a vector for a queue, exchange, channel, connection, virtual host
// or node. Each kind of object uses only some of them.
const (
	statPublish = iota
	statConfirm
	statReturn
	statDrop
	statRouted
	statDeliver
	statDeliverNoAck
	statGet
	statGetNoAck
	statGetEmpty
	statAck
	statRedeliver
	statReady
	statUnacked
	statLength
	statKept
	statReceived
	statSent
	vectorLen
)

// The indexes of the counters in the churn vector: the objects created and deleted on the node, and
// its resource usage.
const (
	statConnectionOpened = iota
	statConnectionClosed
	statChannelOpened
	statChannelClosed
	statQueueDeclared
	statQueueCreated
	statQueueDeleted
	statMemory
	statDisk
	statFiles
	statSockets
	statLogWritten
	statLogSyncs
)

// vector holds the counters of one object at one time.
type vector [vectorLen]uint64

func (v *vector) setPublishes(c *broker.PublishCounts) {
	v[statPublish], v[statConfirm], v[statReturn], v[statDrop], v[statRouted] = c.Published, c.Confirmed,
		c.Returned, c.Dropped, c.Routed
}

func (v *vector) setDeliveries(c *broker.DeliverCounts) {
	v[statDeliver], v[statDeliverNoAck], v[statGet], v[statGetNoAck] = c.Delivered, c.NoAck, c.Gets, c.GetsNoAck
	v[statGetEmpty], v[statAck], v[statRedeliver] = c.GetsEmpty, c.Acknowledged, c.Redelivered
}

func (v *vector) setQueueDeliveries(c *queue.Counters) {
	d := metrics.DeliverCounts(c)
	v.setDeliveries(&d)
}

func queueVector(s *queue.Stats) (v vector) {
	v.setQueueDeliveries(&s.Counters)
	v[statPublish], v[statReady], v[statUnacked] = s.Published, uint64(s.Ready), uint64(s.Unacked)
	v[statLength] = uint64(s.Length())
	return v
}

func exchangeVector(c *broker.PublishCounts) (v vector) {
	v.setPublishes(c)
	return v
}

func trafficVector(t *broker.Traffic) (v vector) {
	all := t.Queues()
	v.setQueueDeliveries(&all)
	for _, n := range t.Read {
		v[statDeliverNoAck] += n
	}
	v.setPublishes(&t.Publish)
	v[statReady], v[statUnacked], v[statLength] = uint64(t.Ready), uint64(t.Unacked), uint64(t.Length)
	v[statKept] = uint64(t.Kept)
	return v
}

func channelVector(ch *frontend.ChannelView) (v vector) {
	sum := ch.OtherDeliveries
	for _, d := range ch.Deliveries {
		sum.Add(&d)
	}
	v.setDeliveries(&sum)
	v.setPublishes(&ch.Publish)
	return v
}

func deliveryVector(d *broker.DeliverCounts) (v vector) {
	v.setDeliveries(d)
	return v
}

func wireVector(w frontend.WireCounts) (v vector) {
	v[statReceived], v[statSent] = w.Received, w.Sent
	return v
}

func vhostVector(t *broker.Traffic, w frontend.WireCounts) vector {
	v := trafficVector(t)
	v[statReceived], v[statSent] = w.Received, w.Sent
	return v
}

// seriesKey identifies a time series by the kind of object and its ID or name.
type seriesKey struct {
	kind seriesKind
	id   uint64
	name string
}

type seriesKind uint8

const (
	seriesQueue seriesKind = iota
	seriesExchange
	seriesConnection
	seriesChannel
	seriesDelivery // from one queue to one channel
	seriesVHost
	seriesNode
	seriesChurn
)

// The default and the minimum time between two samples.
const (
	defaultSampleInterval = 5 * time.Second
	minSampleInterval     = minRateMillis * time.Millisecond
)

// point is a sample with its time in Unix milliseconds.
type point struct {
	at int64
	vector
}

// timeSeries is the history of one object, oldest first. It stores only the samples that differ
// from their predecessor, so an idle object has one point.
type timeSeries struct {
	tick   uint64 // the latest tick in which the object existed
	points points
	busy   bool // counted in sampler.busyQueues
}

type points []point

// record adds a sample, unless it equals the previous one.
func (t *timeSeries) record(at int64, v *vector, p *retentionPolicy) {
	if n := len(t.points); n > 0 && t.points[n-1].vector == *v {
		return
	}
	t.points = append(t.points, point{at, *v})
	t.downsample(at, p)
}

// at returns the counters that were valid at a time, or the first sample if all are later.
func (ps points) at(ms int64) vector {
	i, found := slices.BinarySearchFunc(ps, ms, func(p point, ms int64) int { return int(min(max(p.at-ms, -1), 1)) })
	if !found && i > 0 {
		i--
	}
	return ps[i].vector
}

// sampler periodically records the counters of all objects, from which rates and histories are
// computed.
type sampler struct {
	broker      *broker.Broker
	conns       Connections
	usage       func() resourceUsage
	afterSample func() // called after each sample
	interval    time.Duration
	noRates     bool // message rates are disabled
	// The retention policies; see Retention.
	global, basic, detailed retentionPolicy
	busyPolicy              *retentionPolicy // for queues whose counters change; nil if Retention.Basic is set

	ages ageTracker

	mu         sync.Mutex // guards the following fields
	series     map[seriesKey]*timeSeries
	tick       uint64
	ticks      []int64 // the latest sample times, for rates
	busyQueues int     // number of queues that use busyPolicy
}

// newSampler returns a sampler for the settings. The caller must set its data sources before
// calling run.
func newSampler(o *Settings) *sampler {
	interval := max(cmp.Or(o.SampleEvery, defaultSampleInterval), minSampleInterval)
	global := o.Retention.Global
	if len(global) == 0 {
		global = defaultGlobalSpans
	}
	s := &sampler{interval: interval, noRates: o.NoRates,
		global: newRetentionPolicy(global, interval), basic: newRetentionPolicy(o.Retention.Basic, interval),
		detailed: newRetentionPolicy(o.Retention.Detailed, interval),
		series:   map[seriesKey]*timeSeries{}, ages: ageTracker{queues: map[uint64]*arrivalLog{}}}
	if len(o.Retention.Basic) == 0 {
		hour := newRetentionPolicy(busyQueueSpans, interval)
		s.busyPolicy = &hour
	}
	return s
}

// policyFor returns the retention policy for a kind of series.
func (s *sampler) policyFor(k seriesKind) *retentionPolicy {
	switch k {
	case seriesVHost, seriesNode, seriesChurn:
		return &s.global
	case seriesDelivery:
		return &s.detailed
	}
	return &s.basic
}

// withoutRates clears the message counters of v if rates are disabled.
func (s *sampler) withoutRates(k seriesKind, v vector) vector {
	if s.noRates && k != seriesChurn {
		clear(v[:statReady])
	}
	return v
}

// run takes samples until ctx is cancelled.
func (s *sampler) run(ctx context.Context) {
	ticker := time.NewTicker(s.interval)
	defer ticker.Stop()
	s.sample(time.Now())
	for {
		select {
		case now := <-ticker.C:
			s.sample(now)
		case <-ctx.Done():
			return
		}
	}
}

// maxTicks returns how many sample times are needed to cover rates and the last minute.
func (s *sampler) maxTicks() int { return int(time.Minute/s.interval) + 4 }

// sample records the counters of all objects once.
func (s *sampler) sample(now time.Time) {
	at := now.UnixMilli()
	s.mu.Lock()
	s.tick++
	s.ticks = append(s.ticks, at)
	if len(s.ticks) > s.maxTicks() {
		s.ticks = s.ticks[1:]
	}
	s.mu.Unlock()
	seen := s.broker.Now().UnixMilli() // message ages use the broker's clock
	node, byVHost := s.broker.Views.VisitQueues(func(id uint64, q *queue.Stats) {
		s.record(seriesKey{seriesQueue, id, ""}, at, queueVector(q))
		s.ages.record(id, seen, q.Next, q.Oldest, q.OldestUnacked)
	})
	s.ages.prune(seen)
	var sampleChannel func(*frontend.ChannelView)
	if !s.noRates { // the only statistics of exchanges and channels are message rates
		s.broker.Views.VisitExchanges(func(id uint64, c broker.PublishCounts) {
			s.record(seriesKey{seriesExchange, id, ""}, at, exchangeVector(&c))
		})
		sampleChannel = func(ch *frontend.ChannelView) { s.sampleChannel(ch, at) }
	}
	s.conns.Sample(func(name string, n frontend.WireCounts) {
		s.record(seriesKey{seriesConnection, 0, name}, at, wireVector(n))
	}, sampleChannel)
	wire := s.conns.Wire()
	for name, t := range byVHost {
		s.record(seriesKey{seriesVHost, 0, name}, at, vhostVector(&t, wire[name]))
	}
	s.record(seriesKey{kind: seriesNode}, at, trafficVector(&node))
	s.record(seriesKey{kind: seriesChurn}, at, s.churn())
	s.prune()
	s.afterSample()
}

func (s *sampler) sampleChannel(ch *frontend.ChannelView, at int64) {
	if ch.IsChannel() {
		s.record(channelSeries(ch), at, channelVector(ch))
	}
	for name, d := range ch.Deliveries {
		s.record(deliverySeries(ch, name), at, deliveryVector(&d))
	}
}

func channelSeries(ch *frontend.ChannelView) seriesKey {
	return seriesKey{seriesChannel, uint64(ch.Number), ch.Connection.Name}
}

func deliverySeries(ch *frontend.ChannelView, queue string) seriesKey {
	return seriesKey{seriesDelivery, uint64(ch.Number), ch.Connection.Name + " " + queue}
}

func (s *sampler) churn() (v vector) {
	c, q, m := s.conns.Churn(), s.broker.Views.Churn(), s.usage()
	v[statConnectionOpened], v[statConnectionClosed], v[statChannelOpened], v[statChannelClosed] = c.Opened, c.Closed,
		c.ChannelsOpened, c.ChannelsClosed
	v[statQueueDeclared], v[statQueueCreated], v[statQueueDeleted] = q.QueuesDeclared, q.QueuesCreated, q.QueuesDeleted
	v[statMemory], v[statDisk], v[statFiles], v[statSockets] = m.memory, m.diskFree, uint64(m.files), c.Opened-c.Closed
	v[statLogWritten], v[statLogSyncs] = uint64(m.LogWritten), uint64(m.LogSyncs)
	return v
}

func (s *sampler) record(k seriesKey, at int64, v vector) {
	v = s.withoutRates(k.kind, v)
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.series[k]
	if t == nil {
		t = &timeSeries{}
		s.series[k] = t
		if len(s.ticks) > 1 { // a new object starts at zero in the previous sample
			t.points = points{{at: s.ticks[len(s.ticks)-2]}}
		}
	}
	t.tick = s.tick
	policy := s.policyFor(k.kind)
	if k.kind == seriesQueue && s.busyPolicy != nil && s.isBusy(t, at, &v) {
		policy = s.busyPolicy
	}
	t.record(at, &v, policy)
}

// isBusy reports whether a queue with the counters v uses busyPolicy, and updates that state. The
// first maxBusyQueues queues that change use the policy, each until it has been idle for an hour.
// s.mu must be held.
func (s *sampler) isBusy(t *timeSeries, at int64, v *vector) bool {
	if len(t.points) == 0 {
		return false
	}
	newest := &t.points[len(t.points)-1]
	changes := newest.vector != *v
	switch {
	case changes && !t.busy && s.busyQueues < maxBusyQueues:
		t.busy = true
		s.busyQueues++
	case !changes && t.busy && at-newest.at > time.Hour.Milliseconds():
		t.busy = false
		s.busyQueues--
		t.downsample(at, &s.basic)
	}
	return t.busy
}

// prune drops the series of objects that no longer exist.
func (s *sampler) prune() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, t := range s.series {
		if t.tick != s.tick {
			if t.busy {
				s.busyQueues--
			}
			delete(s.series, k)
		}
	}
}

// reset discards all time series.
func (s *sampler) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.series)
	s.ticks, s.busyQueues = nil, 0
}
