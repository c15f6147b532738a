package quorum_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// The tests in this file construct situations that TestStreams reaches only in some seeds. They end
// with its checks, and most of them are named in test/mutants.

// streamScenario is one stream with three replicas, whose only clients are those of the test.
type streamScenario struct {
	*streams
	name             string
	id               uint64
	leader, follower *machine // at the start
}

func runStreamScenario(t *testing.T, name string, f func(*streamScenario)) {
	create := func(seed uint64) *simulation {
		s := newStreamSimulation(seed)
		s.flushBytes, s.queues = 4<<10, queueNames{all: []string{name}}
		s.clients.stopped.Store(true)
		return s
	}
	runScenarioOf(t, name, &sync.Map{}, create, func(s *simulation) {
		s.declareMissing()
		if pause(time.Second); !s.mustSettle("after the declaration") {
			return
		}
		q, _ := s.machines[0].running().broker.Views.Queue("/", name)
		leader := s.machines[slices.IndexFunc(s.machines, func(m *machine) bool {
			_, leads := m.running().broker.LedQueue(q.ID)
			return leads
		})]
		f(&streamScenario{s.workload.(*streams), name, q.ID, leader, s.others(leader)[0]})
	})
}

// sessionOn opens a session through m, and waits for a leader if necessary.
func (c *streamScenario) sessionOn(m *machine) (opened *session) {
	for opened == nil {
		opened = c.connectTo(c.open(m.running(), c.name))
	}
	return opened
}

func (c *streamScenario) isConfirmed(batch []*trackedMessage) (confirmed bool) {
	c.clients.record(func() { confirmed = batch[0].confirmed })
	return confirmed
}

// publish publishes batches of about 1 KB through m, each in its own entry, and waits for the confirms.
func (c *streamScenario) publish(m *machine, batches int) {
	producer := c.sessionOn(m)
	defer producer.Close()
	var last []*trackedMessage
	for range batches {
		last = producer.append("", 5)
		pause(5 * time.Millisecond)
	}
	c.expect("a batch is not confirmed", func() bool { return c.isConfirmed(last) })
}

// expect waits for a condition, and records a violation if it does not come true.
func (c *streamScenario) expect(violation string, holds func() bool) {
	if !c.await(healTimeout, func() string {
		if holds() {
			return ""
		}
		return violation
	}) {
		c.violation("%s", violation)
	}
}

func (c *streamScenario) isolate(m *machine, on bool) {
	for _, other := range c.others(m) {
		c.network.Partition(m.address, other.address, on)
		c.network.Partition(other.address, m.address, on)
	}
}

// replicaOn returns the zero value if m has no replica.
func (c *streamScenario) replicaOn(m *machine) (own quorum.Inspection) {
	for _, r := range m.running().replicas.Inspect() {
		if r.Queue == c.id {
			own = r
		}
	}
	return own
}

// fallBehindBy takes the follower down until the leader has compacted the given number of new batches.
func (c *streamScenario) fallBehindBy(batches int) {
	c.follower.keepOff(true)
	c.follower.crash()
	c.publish(c.leader, batches)
	pause(6 * time.Second)
}

// TestIsolatedStreamLeaderRevealsNoBatch publishes a batch and its duplicate to a leader that cannot
// commit them. The next leader gives their offsets to other messages.
func TestIsolatedStreamLeaderRevealsNoBatch(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		first, second := c.sessionOn(c.leader), c.sessionOn(c.leader)
		c.isolate(c.leader, true)
		batch := first.append(producerName, 3)
		second.append(producerName, 3)
		if pause(time.Second); c.isConfirmed(batch) {
			c.violation("a batch is confirmed without a majority")
		}
		c.observe(c.leader.running())
		pause(10 * time.Second)
		c.publish(c.follower, 1)
		c.isolate(c.leader, false)
	})
}

// TestIsolatedStreamLeaderAnswersNoQuery asks a leader that has committed its whole log, and that
// cannot know whether another node has taken over.
func TestIsolatedStreamLeaderAnswersNoQuery(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		client := c.sessionOn(c.leader)
		c.isolate(c.leader, true)
		var answered atomic.Bool
		client.query(stream.Query{}, func() { answered.Store(true) })
		if pause(time.Second); answered.Load() {
			c.violation("a query is answered without a majority")
		}
		c.isolate(c.leader, false)
	})
}

// TestBatchAndSequenceShareAnEntry counts the entries of a named producer's batch. A failover between
// two entries would lose the batch, or store it twice.
func TestBatchAndSequenceShareAnEntry(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		before := c.replicaOn(c.leader).Last
		batch := c.sessionOn(c.leader).append(producerName, 3)
		c.expect("the batch is not confirmed", func() bool { return c.isConfirmed(batch) })
		if entries := c.replicaOn(c.leader).Last - before; entries != 1 {
			c.violation("the batch takes %d entries", entries)
		}
	})
}

// TestStreamSurvivesBlackouts publishes enough for the message stores to reclaim segments, and cuts
// the power of all nodes. In the first round no node can flush.
//
//tier:slow
func TestStreamSurvivesBlackouts(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		for round := 0; round < 4 && !c.failed(); round++ {
			for _, m := range c.machines {
				m.setSegmentErrors(round == 0, 1)
			}
			c.publish(c.leader, 250)
			for _, m := range c.machines {
				c.observe(m.running())
			}
			for _, m := range c.machines {
				m.crash()
				m.setSegmentErrors(false, 1)
			}
			for _, m := range c.machines {
				m.start()
			}
			c.mustSettle("after the blackout")
		}
	})
}

// TestFlushedRecordsAreReleasedAfterRestart cuts the power of a follower that has flushed a batch, but has
// not stored the commit index that covers it. It applies the batch again, and no flush follows.
func TestFlushedRecordsAreReleasedAfterRestart(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		for round := 0; round < 8 && !c.failed(); round++ {
			c.publish(c.leader, 1)
			store := c.follower.running().stores.Find(c.id)
			for end := c.leader.running().stores.Find(c.id).Status().End; store.Status().Flushed < end; {
				if err := store.Flush(); err != nil {
					c.violation("flush: %v", err)
					return
				}
				pause(time.Millisecond)
			}
			c.follower.crash()
			c.follower.start()
			c.mustSettle("after the restart")
			c.expect("flushed messages are not released", func() bool { return c.unreleased() == "" })
		}
	})
}

// TestStreamSnapshotWaitsForSegments lets a follower catch up that cannot write its segment files.
func TestStreamSnapshotWaitsForSegments(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		c.fallBehindBy(60)
		c.follower.setSegmentErrors(true, 1)
		c.follower.keepOff(false)
		c.expect("the follower copies no messages", func() bool {
			p := c.follower.running()
			return p != nil && p.stores.Find(c.id).Status().End > 300
		})
		pause(2 * time.Second)
		c.observe(c.follower.running())
		c.follower.crash()
		c.follower.setSegmentErrors(false, 1)
		c.follower.start()
	})
}

// TestCatchUpIsInterruptedAfterRetention cuts the power of a follower whose catch-up has deleted all
// its files, because retention has removed their messages. It must not report them as missing.
func TestCatchUpIsInterruptedAfterRetention(t *testing.T) {
	runStreamScenario(t, trimmedStream, func(c *streamScenario) {
		c.publish(c.leader, 200)
		c.fallBehindBy(60)
		var removed atomic.Bool
		c.follower.segmentFault.Store(new(func(op string) error {
			if op == "remove" {
				removed.Store(true)
			} else if op == "create" && removed.Load() {
				c.follower.segmentFault.Store(nil)
				c.follower.crash()
			}
			return nil
		}))
		c.follower.keepOff(false)
		c.expect("the follower deletes no file", func() bool { return c.follower.segmentFault.Load() == nil })
		c.follower.start()
	})
}

// TestRemovedStreamReplicaKeepsFilesUntilTombstone cuts the power of a node before the removal of its
// replica is durable. The replica that restarts must be whole, and must delete its files in the end.
func TestRemovedStreamReplicaKeepsFilesUntilTombstone(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		c.publish(c.leader, 200)
		pause(time.Second)
		c.follower.mu.Lock()
		before := c.copyOf(c.follower.disk)
		c.follower.mu.Unlock()
		files, p := c.follower.segmentFiles(c.id), c.follower.running()
		c.stallDisk(c.follower, 2*time.Second)
		p.replicas.RemoveQueue(c.id)
		if pause(time.Second); !slices.Equal(c.follower.segmentFiles(c.id), files) {
			c.violation("the files are deleted before the tombstone is durable")
		}
		c.follower.crash()
		c.swapDisk(c.follower, before) // the crash could have kept the tombstone
		c.follower.start()
		c.mustSettle("after the crash")
		c.deleteMember(c.name, c.follower)
		c.expect(fmt.Sprint("the files are not deleted: ", files), func() bool {
			return len(c.follower.segmentFiles(c.id)) == 0
		})
	})
}

// TestStreamConsumerContinuesAfterFailover crashes the leader before a consumer that starts at "next"
// has had a delivery, or while it has unacknowledged ones.
func TestStreamConsumerContinuesAfterFailover(t *testing.T) {
	for _, batchesBefore := range []int{0, 2} {
		runStreamScenario(t, fullStream, func(c *streamScenario) {
			consumer := dial(c.follower.running(), time.Minute)
			defer consumer.close()
			err := consumer.Qos(3, 0, false)
			deliveries, consumeErr := consumer.Consume(c.name, "", false, false, false, false, nil)
			if batchesBefore > 0 {
				c.publish(c.leader, batchesBefore)
			}
			pause(time.Second)
			c.leader.crash()
			c.publish(c.follower, 2)
			for i := range int64(5 * (batchesBefore + 2)) { // offset 0 has the message of the declaration
				d, ok := next(deliveries, commandTimeout)
				if !ok || d.Headers["x-stream-offset"] != i+1 || d.Ack(false) != nil {
					c.violation("want offset %d, got %v: %v, %v", i+1, d.Headers, err, consumeErr)
					break
				}
			}
			c.leader.start()
		})
	}
}

// TestOldStreamIsReplicated adds a replica to an unreplicated stream under load. If its node stops as
// soon as the stream is marked, the next startup converts the stream.
//
//tier:slow
func TestOldStreamIsReplicated(t *testing.T) {
	var formed sync.Map
	for name, interrupt := range map[string]func(*machine){
		"running": func(*machine) {}, "stopped": (*machine).stop, "crashed": (*machine).crash,
	} {
		runScenarioOf(t, name, &formed, newStreamSimulation, func(s *simulation) {
			s.declareMissing()
			pause(4 * time.Second)
			m := s.planMove(oldStream)
			home := m.source.running()
			s.tasks.Go(func() { s.addMember(oldStream, m.target) })
			for deadline := time.Now().Add(commandTimeout); time.Now().Before(deadline); pause(time.Millisecond) {
				if q, _ := home.broker.Views.Queue("/", oldStream); len(q.Replicas) > 0 {
					break
				}
			}
			pause(time.Millisecond) // until the mark is stored
			interrupt(m.source)
			m.source.start()
			if !s.await(healTimeout, func() string {
				if !m.targetIsListed() && !s.addMember(oldStream, m.target) {
					return "see the trace"
				}
				return s.unsettled()
			}) {
				s.violation("the stream does not get a second replica")
			}
			s.transfer(oldStream, m.target)
			pause(3 * time.Second)
		})
	}
}

func TestNewStreamLeaderDropsResend(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		body := c.clients.compose(c.leader.running(), c.name, 100).body()
		send := func(m *machine, duplicates uint64) bool {
			q := m.running().replicas.LeaderQueue(c.id)
			if q == nil {
				return false
			}
			b := queue.NewBatch()
			b.PublishOnce(queue.Message{Content: queue.Content{Route: []byte{0, 0}, Props: []byte{0, 0}, Body: body},
				TTL: -1}, queue.Sequence{Number: 1}, []*queue.Queue{q})
			b.Commit(nil)
			if pause(time.Second); q.Stats().Deduplicated != duplicates {
				c.violation("the leader has dropped %d messages, want %d", q.Stats().Deduplicated, duplicates)
			}
			return true
		}
		send(c.leader, 0)
		c.isolate(c.leader, true)
		c.expect("the stream has no new leader", func() bool {
			return slices.ContainsFunc(c.others(c.leader), func(m *machine) bool { return send(m, 1) })
		})
		c.isolate(c.leader, false)
	})
}
