package quorum_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// TestMoveTargetDies kills the target of a move when the queue needs its vote, and keeps it off. The
// source must continue alone, with every confirmed message.
func TestMoveTargetDies(t *testing.T) {
	var formed sync.Map
	for name, reached := range map[string]func(target *process, id uint64) bool{
		"voter": func(target *process, id uint64) bool { return len(target.replicas.Voters(id)) == 2 },
		"leader": func(target *process, id uint64) bool {
			leader, led := target.replicas.Leader(id)
			return led && leader == target.member.NodeID()
		},
	} {
		var s *simulation
		synctest.Test(t, func(*testing.T) {
			s = newSimulation(0)
			s.network = transporttest.New(func() time.Duration { return 2 * time.Millisecond }) // separates the steps
			s.form(&formed)
			s.killMoveTarget(reached)
			s.finish()
		})
		if s.failed() {
			t.Errorf("%s:\n%s\ntrace:\n%s", name, strings.Join(s.violations, "\n"), strings.Join(s.trace, "\n"))
		}
	}
}

func (s *simulation) killMoveTarget(reached func(target *process, id uint64) bool) {
	s.declareMissing()
	pause(time.Second)
	source := s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return s.hosts(m, classicQueue) })]
	target, id := s.others(source)[0], uint64(0)
	s.onQueue("move", classicQueue, func(ctx context.Context, p *process, q *meta.Queue) error {
		id = q.ID
		return p.broker.StartMove(ctx, q, target.name, "operator")
	})
	for deadline := time.Now().Add(healTimeout); !reached(target.running(), id); pause(time.Millisecond) {
		if time.Now().After(deadline) {
			s.violation("the move makes no progress")
			return
		}
	}
	target.keepOff(true)
	defer target.keepOff(false)
	target.crash()
	if !s.await(25*time.Second, func() string { // publishers get nacks after 30 s without a leader
		b := source.running().broker
		if q, _ := b.Queue("/", classicQueue); len(q.Replicas) != 1 || b.LeaderOf(&q.Queue) != source.name {
			return "the queue depends on the target"
		}
		return ""
	}) {
		s.violation("the source does not continue alone")
	}
}
