package cluster

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// Every node logs the leader changes and quorum losses that it sees, so the log of any survivor
// tells what happened. The node polls once a second instead of listening to Raft: an idle group
// reports a lost majority late, and a node without a replica would hear nothing. While all queues work
// and no node or definition changes, it polls the queues less often; see quietQueuesPerPoll.

// Durations of the health log, in polls. Polls are counted and not timed, so that a pause of this
// process is not reported as an outage.
const (
	minorityPolls   = 2  // a group lacks a majority for this long before it is logged
	leaderlessPolls = 5  // a group with a majority lacks a leader for this long; elections are faster
	startupPolls    = 10 // either, for a group in which this node has never seen a leader
	budgetPolls     = 60 // the period of linesPerEvent
	summaryPolls    = 10 // the minimum time between summaries
)

const (
	linesPerEvent = 10 // lines about single queues per kind of event and period; the rest is summarized
	summaryNames  = 5  // queues that a summary names
)

// quietQueuesPerPoll is how many queues a poll visits on average in a quiet cluster. With 10,000 queues, a
// leader transfer is logged up to 10 s late. The failure of a node is logged without that delay.
const quietQueuesPerPoll = 1000

// healthEvent is a kind of change in a Raft group, with its log lines.
type healthEvent struct {
	level                    slog.Level
	queue, summary, metadata string
}

var (
	leaderChanged = &healthEvent{slog.LevelInfo, "queue leader changed", "leaders of more queues changed",
		"metadata Raft group leader changed"}
	quorumLost = &healthEvent{slog.LevelWarn,
		"queue lost its quorum; it is unavailable until you start or reconnect a majority of its replicas",
		"more queues lost their quorum; they are unavailable until you start or reconnect a majority of their replicas",
		"metadata Raft group lost its quorum; declarations and other changes fail until you start or reconnect a majority of the nodes"}
	leaderMissing = &healthEvent{slog.LevelWarn,
		"queue has no leader although a majority of its replicas is reachable; check the logs of their nodes",
		"more queues have no leader although a majority of their replicas is reachable; check the logs of their nodes",
		"metadata Raft group has no leader although a majority of the nodes is reachable; check their logs"}
	quorumRegained = &healthEvent{slog.LevelInfo, "queue has a quorum and a leader again",
		"more queues have a quorum and a leader again", "metadata Raft group has a quorum and a leader again"}
)

// healthChange is an event with its details. Queues with equal changes share a summary.
type healthChange struct {
	*healthEvent
	leader, previous string // empty if they do not apply
}

func (c healthChange) attrs(first ...any) []any {
	if c.leader != "" {
		first = append(first, "leader", c.leader)
	}
	if c.previous != "" {
		first = append(first, "previous_leader", c.previous)
	}
	return first
}

// groupHealth is what the log has said about one Raft group.
type groupHealth struct {
	leader   string       // the last known leader
	badPolls int          // consecutive polls in which the group was unavailable
	outage   *healthEvent // the last line about the current outage; nil if there is none
	seenAt   int          // the last poll that included the group
}

// update records the result of a poll. It returns the change to log, whose event may be nil.
func (g *groupHealth) update(s broker.QuorumState) (c healthChange) {
	if s.Leader != "" && !s.Minority {
		if g.leader != s.Leader && g.leader != "" {
			c = healthChange{leaderChanged, s.Leader, g.leader}
		}
		if g.outage != nil {
			c.healthEvent, c.leader = quorumRegained, s.Leader
		}
		g.leader, g.badPolls, g.outage = s.Leader, 0, nil
		return c
	}
	event, limit := leaderMissing, leaderlessPolls
	if s.Minority {
		event, limit = quorumLost, minorityPolls
	}
	if g.leader == "" {
		limit = startupPolls
	}
	// A group without a leader can go on to lose its quorum, which needs a different remedy.
	if g.badPolls++; g.badPolls >= limit && g.outage != event && g.outage != quorumLost {
		c.healthEvent, g.outage = event, event
	}
	return c
}

// healthLog writes the log lines. Only healthLogLoop uses it.
type healthLog struct {
	logger      *slog.Logger
	polls       int
	gate        scanGate
	metadata    groupHealth
	queues      map[uint64]*groupHealth
	lines       map[*healthEvent]int // lines written in the current period
	pending     []healthSummary      // in the order of their first queues
	nextSummary int                  // the first poll that may write pending
}

// healthSummary stands for the queues that got no line of their own.
type healthSummary struct {
	healthChange
	queues int
	names  []string
}

func newHealthLog(logger *slog.Logger) *healthLog {
	return &healthLog{logger: logger, queues: map[uint64]*groupHealth{}, lines: map[*healthEvent]int{}}
}

// poll logs what has changed since the previous call. It calls list only if the queues are due.
func (h *healthLog) poll(metadata broker.QuorumState, view clusterView, list func() []broker.ReplicatedQueue) {
	if h.polls++; h.polls%budgetPolls == 0 {
		clear(h.lines)
	}
	if c := h.metadata.update(metadata); c.healthEvent != nil {
		h.logger.Log(context.Background(), c.level, c.metadata, c.attrs()...)
	}
	if h.gate.isDue(view) {
		h.pollQueues(list())
	}
	if len(h.pending) > 0 && h.polls >= h.nextSummary {
		h.flush()
	}
}

func (h *healthLog) pollQueues(queues []broker.ReplicatedQueue) {
	quiet := true
	for i := range queues {
		q := &queues[i]
		g := h.queues[q.ID]
		if g == nil {
			g = &groupHealth{}
			h.queues[q.ID] = g
		}
		g.seenAt = h.polls
		if c := g.update(q.QuorumState); c.healthEvent != nil {
			h.logQueue(q, c)
		}
		quiet = quiet && g.badPolls == 0
	}
	if len(h.queues) > len(queues) {
		for id, g := range h.queues {
			if g.seenAt != h.polls {
				delete(h.queues, id)
			}
		}
	}
	if quiet {
		h.gate.suspendFor(len(queues) / quietQueuesPerPoll)
	}
}

// logQueue writes a line about one queue. Beyond linesPerEvent, the line has the level debug and
// the queue is counted in a summary.
func (h *healthLog) logQueue(q *broker.ReplicatedQueue, c healthChange) {
	name, vhost, level := broker.EscapeForLog(q.Name), broker.EscapeForLog(q.VHost), c.level
	if h.lines[c.healthEvent]++; h.lines[c.healthEvent] > linesPerEvent {
		level = slog.LevelDebug
		i := slices.IndexFunc(h.pending, func(s healthSummary) bool { return s.healthChange == c })
		if i < 0 {
			i, h.pending = len(h.pending), append(h.pending, healthSummary{healthChange: c})
		}
		s := &h.pending[i]
		if s.queues++; s.queues <= summaryNames {
			s.names = append(s.names, "'"+name+"' in vhost '"+vhost+"'")
		}
	}
	h.logger.Log(context.Background(), level, c.queue, c.attrs("queue", name, "vhost", vhost)...)
}

// flush writes the pending summaries.
func (h *healthLog) flush() {
	for _, s := range h.pending {
		h.logger.Log(context.Background(), s.level, s.summary,
			append(s.attrs("queues", s.queues), "including", strings.Join(s.names, ", "))...)
	}
	h.pending, h.nextSummary = nil, h.polls+summaryPolls
}

// healthLogLoop runs the health log until the node stops. It has its own goroutine, because the
// other loops wait for the metadata Raft group when the majority is lost.
func (n *Node) healthLogLoop() {
	t := time.NewTicker(time.Second)
	defer t.Stop()
	h := newHealthLog(n.opt.Logger)
	defer h.flush()
	var queues []broker.ReplicatedQueue
	list := func() []broker.ReplicatedQueue {
		queues = n.broker.Replicas.AppendReplicated(queues[:0])
		if len(queues) < cap(queues)/4 { // the array also has the names of deleted queues
			queues = append([]broker.ReplicatedQueue(nil), queues...)
		}
		return queues
	}
	for n.awaitTick(t) {
		h.poll(broker.QuorumState{Leader: n.metadataLeaderName(), Minority: !n.HasMajority()}, n.view(), list)
	}
}

// metadataLeaderName returns the name of the metadata Raft group's leader, or "" if it is unknown.
func (n *Node) metadataLeaderName() string {
	leader := n.group.Status().Leader
	if leader == n.ownRaftID() {
		return n.opt.Name
	}
	for _, p := range n.peerList() {
		if p.raftID() == leader {
			return p.name
		}
	}
	return ""
}
