// Package isr tracks the in-sync replicas of Kafka partitions. Only a leader knows how far its followers are, but
// every node must list them, and Metadata must not wait for other nodes during a failover. A node therefore surveys
// the leaders in the background, for as long as its clients keep asking.
//
// The list is only a report: Raft decides what is committed and which replica may lead.
package isr

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
)

const (
	// maxLag is how long a reachable voter stays listed after it was last in sync. It is Kafka's default of
	// replica.lag.time.max.ms, and keeps the list steady under load.
	maxLag = 30 * time.Second
	// interval is the pause between surveys, which a new stream shortens to minInterval.
	interval    = 5 * time.Second
	minInterval = 50 * time.Millisecond
	// checkInterval is how often the Tracker looks for nodes that are down. It is less than a restart takes.
	checkInterval = 250 * time.Millisecond
	// idleTimeout ends the surveys. Clients refresh their metadata every five minutes by default.
	idleTimeout = 11 * time.Minute
	// maxWait limits Await. A leader needs most of it to report a follower that lags.
	maxWait = 2 * time.Second
)

// Options configures a Tracker.
type Options struct {
	Survey      func(context.Context) broker.Survey
	IsReachable func(node uint64) bool
	// Go runs the surveys on a goroutine for which it waits after cancelling Context.
	Go      func(func())
	Context context.Context
}

// Tracker is safe for concurrent use. It does nothing before the first Await.
type Tracker struct {
	opt  Options
	wake chan struct{} // has capacity 1; asks for an early survey

	mu       sync.Mutex // guards the fields below
	askedAt  time.Time
	groups   map[uint64]*group    // by queue ID; nil while no surveys run
	downAt   map[uint64]time.Time // when each voter's node was last unreachable
	surveyed chan struct{}        // closed and replaced after each survey
}

// group is what the surveys have found about one Raft group.
type group struct {
	seenAt time.Time // of the last report, or of the Await that has waited for one in vain
	voters []voter
}

type voter struct {
	node     uint64
	inSyncAt time.Time
}

// New returns a Tracker.
func New(opt Options) *Tracker {
	return &Tracker{opt: opt, wake: make(chan struct{}, 1), surveyed: make(chan struct{})}
}

// Await keeps the surveys running, and waits briefly if one of the streams has not been measured. They must be
// replicated and have a leader.
func (t *Tracker) Await(ctx context.Context, streams []uint64) {
	if len(streams) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.askedAt = time.Now(); t.groups == nil {
		t.groups, t.downAt = map[uint64]*group{}, map[uint64]time.Time{}
		t.opt.Go(t.run)
	}
	for _, id := range streams {
		for t.groups[id] == nil && ctx.Err() == nil {
			t.awaitSurvey(ctx)
		}
		if t.groups != nil && t.groups[id] == nil { // a silent leader must not delay every request
			t.groups[id] = &group{seenAt: time.Now()}
		}
	}
}

// awaitSurvey unlocks mu until a survey or ctx has ended.
func (t *Tracker) awaitSurvey(ctx context.Context) {
	surveyed := t.surveyed
	t.mu.Unlock()
	defer t.mu.Lock()
	select {
	case t.wake <- struct{}{}:
	default:
	}
	select {
	case <-surveyed:
	case <-ctx.Done():
	}
}

// InSync reports whether a node's replica of a stream was in sync within maxLag, and since the node was last down.
func (t *Tracker) InSync(stream, node uint64, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.groups[stream].inSyncAt(node)
	return at.After(t.downAt[node]) && now.Sub(at) < maxLag
}

// inSyncAt returns the zero time if g is nil, or the node has no voter.
func (g *group) inSyncAt(node uint64) time.Time {
	for i := 0; g != nil && i < len(g.voters); i++ {
		if g.voters[i].node == node {
			return g.voters[i].inSyncAt
		}
	}
	return time.Time{}
}

func (t *Tracker) run() {
	for {
		began := time.Now()
		if !t.record(t.opt.Survey(t.opt.Context), began) || !t.pause() {
			return
		}
	}
}

// record applies a survey, and reports whether a further one is needed.
func (t *Tracker) record(s broker.Survey, began time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.surveyed)
	if t.surveyed = make(chan struct{}); time.Since(t.askedAt) >= idleTimeout {
		t.groups, t.downAt = nil, nil
		return false
	}
	for id, status := range s.Queues {
		g := &group{seenAt: began, voters: make([]voter, len(status.Voters))}
		for i, node := range status.Voters {
			if g.voters[i] = (voter{node, began}); !slices.Contains(status.InSync, node) {
				g.voters[i].inSyncAt = t.groups[id].inSyncAt(node)
			}
			if _, watched := t.downAt[node]; !watched {
				t.downAt[node] = time.Time{}
			}
		}
		t.groups[id] = g
	}
	maps.DeleteFunc(t.groups, func(_ uint64, g *group) bool { return began.Sub(g.seenAt) >= maxLag })
	return true
}

// pause watches the nodes until the next survey is due. It returns false when the context ends.
func (t *Tracker) pause() bool {
	var wake <-chan struct{} // nil during minInterval
	for due, d := time.Now().Add(interval), minInterval; time.Now().Before(due); wake, d = t.wake, checkInterval {
		t.checkNodes()
		select {
		case <-time.After(d):
		case <-wake:
			return true
		case <-t.opt.Context.Done():
			return false
		}
	}
	return true
}

func (t *Tracker) checkNodes() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for node := range t.downAt {
		if !t.opt.IsReachable(node) {
			t.downAt[node] = time.Now()
		}
	}
}
