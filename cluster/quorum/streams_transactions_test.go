package quorum_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// abortedOffset follows the message with which the scenario has checked the stream.
const abortedOffset = 1

// beginTransaction stores abortedOffset in a transaction.
func (c *streamScenario) beginTransaction() (abort func()) {
	h, l := c.history(c.id), c.sessionOn(c.leader).Leader.(stream.LocalLeader)
	c.clients.record(func() { h.aborted = map[uint64]bool{abortedOffset: true} })
	l.Mark(stream.Marker{Kind: stream.MarkBegin, Number: 1}, func(error) {})
	l.Produce(&stream.Produce{Data: make([]byte, records.HeaderSize), Count: 1, Transactional: true},
		func(stream.Produced, error) {})
	pause(time.Second)
	return sync.OnceFunc(func() {
		l.Mark(stream.Marker{Kind: stream.MarkAbort, Number: 1}, func(error) {})
		pause(100 * time.Millisecond)
		l.Close()
	})
}

// followerReads reports whether abortedOffset is stable on the follower. Anything but a gap there is a violation.
func (c *streamScenario) followerReads() bool {
	synctest.Wait()
	p := c.follower.process // an isolated node never becomes ready
	if p == nil || p.replicas == nil {
		return false
	}
	f, ok := p.replicas.StreamFollower(c.id)
	if !ok {
		return false
	}
	page, _ := f.Store.Read(abortedOffset, new([]byte)) // after an error, it is empty
	if !page.Empty() {
		c.seePage(p, c.history(c.id), abortedOffset, page)
	}
	return !page.Empty()
}

// rejoin lets the isolated follower catch up by snapshot.
func (c *streamScenario) rejoin(beforeContents func()) {
	c.follower.running().replicas.BeforeContents(beforeContents)
	c.publish(c.leader, 60)
	pause(30 * time.Second)
	c.isolate(c.follower, false)
}

func TestAbortDuringCatchUp(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		c.isolate(c.follower, true)
		c.rejoin(c.beginTransaction())
		for end := time.Now().Add(time.Minute); !c.followerReads() && time.Now().Before(end); {
			pause(time.Millisecond)
		}
		c.expect("the follower does not learn of the abort", c.followerReads)
	})
}

func TestRestartDuringCatchUpKeepsAnAbort(t *testing.T) {
	runStreamScenario(t, fullStream, func(c *streamScenario) {
		abort := c.beginTransaction()
		c.publish(c.leader, 3) // stores the commit index
		c.isolate(c.follower, true)
		abort()
		var interrupted atomic.Bool
		c.rejoin(func() {
			c.isolate(c.follower, true)
			interrupted.Store(true)
		})
		c.expect("the follower needs no snapshot", interrupted.Load)
		pause(5 * time.Second)
		c.follower.crash()
		c.follower.start()
		pause(20 * time.Second)
		c.followerReads()
		c.isolate(c.follower, false)
		c.expect("the follower does not learn of the abort", c.followerReads)
	})
}
