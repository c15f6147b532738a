package quorum_test

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// loseSideloadedEntry restarts m without the file that has the payload of its last entry. The commit index that m has
// stored precedes that entry.
func (c *streamScenario) loseSideloadedEntry(m *machine) {
	p := m.running()
	c.publish(c.leader, 100) // so that the cleaner has work after the restart
	c.expect("no batch is sideloaded", func() bool {
		pause(50 * time.Millisecond)
		before, err := p.log.Stats().Sideloaded, p.stores.Find(c.id).Flush()
		c.publish(c.leader, 1)
		pause(50 * time.Millisecond)
		return err == nil && p.log.Stats().Sideloaded > before
	})
	m.keepOff(true)
	m.crash()
	files := m.segmentFiles(c.id)
	c.damage(m, files[len(files)-1], true)
	m.keepOff(false)
}

func TestStreamReplicaWithoutSideloadedEntryIsReplaced(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		old := c.replicaOn(c.follower).Replica
		c.loseSideloadedEntry(c.follower)
		if c.awaitRepair(c.follower, c.id); c.replicaOn(c.follower).Replica == old {
			c.violation("the replica was not replaced")
		}
	})
}

func TestOnlyStreamReplicaSkipsLostSideloadedEntry(t *testing.T) {
	runStreamScenario(t, smallStream, func(c *streamScenario) {
		c.loseSideloadedEntry(c.leader)
		c.expect("the stream does not end with a lost batch", func() (lost bool) {
			if p := c.leader.running(); p != nil && p.replicas.LeaderQueue(c.id) != nil {
				store := p.stores.Find(c.id)
				_, err := store.Read(store.Status().End-1, new([]byte))
				_, lost = err.(stream.DamageError)
			}
			return lost
		})
		c.queues.work = c.queues.all
		c.redeclare(c.leader) // the final checks accept no lost message
		c.queues.work = nil
	})
}
