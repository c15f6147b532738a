package conformance

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server/servertest"
)

// TestRandomSessions runs random sessions against RabbitMQ and Leveret, and prints a minimized
// session for each difference. It is skipped unless it is run by oracle.sh, which starts
// RabbitMQ. It tests 100 consecutive seeds, starting at LEVERET_SEED.
//
//	./oracle.sh -timeout 1h -run Random -parallel 8 -count 20
//
// When you fix a difference, add RabbitMQ's behaviour as a scenario in testdata/own.
//
//tier:full
func TestRandomSessions(t *testing.T) {
	oracle := externalBroker()
	if oracle == nil || !oracle.oracle {
		t.Skip("needs RabbitMQ; run it with oracle.sh")
	}
	first, err := strconv.ParseInt(os.Getenv("LEVERET_SEED"), 10, 64)
	if err != nil {
		first = time.Now().UnixMilli()
	}
	ours := broker{address: servertest.Start(t, servertest.Options{Compatibility: "3.10"}).Addr()}
	both := brokerPair{{broker: *oracle, codec: mustCodec(t)}, {broker: ours, codec: mustCodec(t)}}
	for seed := first; seed < first+100; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			if found := both.findDifference(uint64(seed)); found != "" {
				t.Errorf("\n%s", found)
			}
		})
	}
}

// brokerPair holds the runners for RabbitMQ and Leveret, in that order.
type brokerPair [2]runner

// findDifference runs the session of a seed. If the responses differ, even with longer pauses, it
// removes the operations that the difference does not need and describes the rest. It returns "" if
// there is no difference.
func (p brokerPair) findDifference(seed uint64) string {
	name := fmt.Sprintf("random%d", seed)
	differs := func(ops []operation) bool {
		return p.compare(name, ops, 4*time.Millisecond) != "" && p.compare(name, ops, 20*time.Millisecond) != ""
	}
	ops := randomSession(name, seed)
	if !differs(ops) {
		return ""
	}
	for i := len(ops) - 1; i >= 0; i-- {
		if less := slices.Delete(slices.Clone(ops), i, i+1); differs(less) {
			ops = less
		}
	}
	difference := p.compare(name, ops, 20*time.Millisecond)
	for i := len(ops) - 1; i >= 0 && difference != ""; i-- {
		difference = toJSON(ops[i]) + "\n" + difference
	}
	return difference
}

// compare runs the operations on both brokers and describes the first difference.
func (p brokerPair) compare(name string, ops []operation, pause time.Duration) string {
	var runs [2]*sessionRun
	for i, b := range p {
		b.admins = map[string]*admin{}
		runs[i] = &sessionRun{runner: &b, pause: pause, clients: map[string]*sessionClient{},
			order:  map[string]string{},
			queues: []string{name + ".q0", name + ".q1", name + ".q2"}}
		defer runs[i].close()
	}
	for _, a := range ops {
		difference, inSync := compareSeen(runs, func(s *sessionRun) error { return s.do(a) })
		if difference != "" {
			return "after " + toJSON(a) + "\n" + difference
		}
		if !inSync {
			return ""
		}
	}
	difference, _ := compareSeen(runs, (*sessionRun).drain)
	return difference
}

// compareSeen calls do for both brokers and describes how the observed events differ. The order of
// deliveries across the consumers of one client is not guaranteed. If that order differs, later
// operations may refer to different messages, so inSync is false.
func compareSeen(runs [2]*sessionRun, do func(*sessionRun) error) (difference string, inSync bool) {
	var both sync.WaitGroup
	for _, s := range runs {
		s.seen = map[string][]string{}
		both.Go(func() {
			if err := do(s); err != nil {
				s.record("error", err.Error())
			}
		})
	}
	both.Wait()
	return describe(runs), maps.Equal(runs[0].order, runs[1].order)
}

// describe lists the groups of events that differ, or returns "" if none does.
func describe(runs [2]*sessionRun) string {
	var b strings.Builder
	groups := maps.Clone(runs[0].seen)
	maps.Copy(groups, runs[1].seen)
	for _, group := range slices.Sorted(maps.Keys(groups)) {
		rabbitmq, ours := runs[0].seen[group], runs[1].seen[group]
		if strings.HasPrefix(group, "client") { // replies and returned messages may be reordered
			slices.Sort(rabbitmq)
			slices.Sort(ours)
		}
		if !slices.Equal(rabbitmq, ours) {
			fmt.Fprintf(&b, "%s\n  RabbitMQ\n    %s\n  Leveret\n    %s\n", group, strings.Join(rabbitmq, "\n    "), strings.Join(ours, "\n    "))
		}
	}
	return b.String()
}
