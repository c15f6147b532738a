package cluster

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
)

// healthLogRig polls a healthLog with queues that are all in the same state.
type healthLogRig struct {
	*healthLog
	out  strings.Builder
	view clusterView // changes with each run
}

func newHealthLogRig() *healthLogRig {
	r := &healthLogRig{}
	r.healthLog = newHealthLog(slog.New(slog.NewTextHandler(&r.out, nil)))
	return r
}

// run polls n times, and returns the lines that were logged.
func (r *healthLogRig) run(n int, metadata, state broker.QuorumState, names ...string) []string {
	var queues []broker.ReplicatedQueue
	for i, name := range names {
		queues = append(queues, broker.ReplicatedQueue{ID: uint64(i), VHost: "shop", Name: name, QuorumState: state})
	}
	r.out.Reset()
	r.view.definitions++
	for range n {
		r.poll(metadata, r.view, func() []broker.ReplicatedQueue { return queues })
	}
	return strings.FieldsFunc(r.out.String(), func(c rune) bool { return c == '\n' })
}

func TestHealthLogReportsEachChangeOnce(t *testing.T) {
	r := newHealthLogRig()
	a, b, none := broker.QuorumState{Leader: "a"}, broker.QuorumState{Leader: "b"}, broker.QuorumState{}
	minority := broker.QuorumState{Leader: "b", Minority: true}
	for i, step := range []struct {
		polls           int
		metadata, queue broker.QuorumState
		want            []string
	}{
		{startupPolls - 1, none, none, nil},
		{3, a, a, nil},
		{leaderlessPolls - 1, a, none, nil}, // an election
		{3, a, b, []string{`"queue leader changed" queue=q\x0a vhost=shop leader=b previous_leader=a`}},
		{3, b, b, []string{`"metadata Raft group leader changed" leader=b previous_leader=a`}},
		{minorityPolls, minority, minority, []string{"metadata Raft group lost its quorum", "queue lost its quorum"}},
		{30, minority, none, nil},
		{3, b, a, []string{"metadata Raft group has a quorum", `again" queue=q\x0a vhost=shop leader=a previous_leader=b`}},
		{30, b, none, []string{"queue has no leader"}},
		{30, b, broker.QuorumState{Minority: true}, []string{"queue lost its quorum"}},
	} {
		lines := r.run(step.polls, step.metadata, step.queue, "q\n")
		if len(lines) != len(step.want) {
			t.Fatalf("step %d logged %q, want %q", i, lines, step.want)
		}
		for k, want := range step.want {
			if !strings.Contains(lines[k], want) {
				t.Errorf("step %d logged %s, want %s", i, lines[k], want)
			}
		}
	}
	if r.run(1, b, b); len(r.queues) != 0 {
		t.Error("the log remembers a deleted queue")
	}
}

func TestHealthLogSummarizesManyQueues(t *testing.T) {
	r := newHealthLogRig()
	var names []string
	for i := range 5000 {
		names = append(names, fmt.Sprint("q", i))
	}
	a, b := broker.QuorumState{Leader: "a"}, broker.QuorumState{Leader: "b"}
	r.run(1, a, a, names...)
	lines := r.run(1, a, b, names...)
	const want = `queues=4990 leader=b previous_leader=a including="'q10' in vhost 'shop', 'q11'`
	if len(lines) != linesPerEvent+1 || !strings.Contains(lines[linesPerEvent], want) {
		t.Fatalf("logged %q", lines)
	}
	// Leader changes have used up their lines, but must not hide the names of queues that are down.
	lines = r.run(summaryPolls, a, broker.QuorumState{Minority: true}, names...)
	if len(lines) != linesPerEvent+1 || !strings.Contains(lines[0], "queue=q0") ||
		!strings.Contains(lines[linesPerEvent], "queues=4990") {
		t.Fatalf("logged %q", lines)
	}
}

func TestHealthLogPollsQuietQueuesLessOften(t *testing.T) {
	r, working := newHealthLogRig(), broker.QuorumState{Leader: "a"}
	queues := make([]broker.ReplicatedQueue, 9*quietQueuesPerPoll)
	for i := range queues {
		queues[i].ID, queues[i].QuorumState = uint64(i), working
	}
	expect := func(when string, polls, want int) {
		t.Helper()
		scans := 0
		for range polls {
			r.poll(working, r.view, func() []broker.ReplicatedQueue { scans++; return queues })
		}
		if scans != want {
			t.Errorf("%s: %d scans in %d polls, want %d", when, scans, polls, want)
		}
	}
	expect("quiet", 25, 3)
	r.view.peers, queues[0].Leader = []peerView{{suspect: true}}, ""
	expect("a queue has no leader", 10, 10)
	queues[0].Leader = "a"
	expect("quiet again", 10, 1)
}
