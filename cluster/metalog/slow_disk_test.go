package metalog_test

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// A leadership transfer would only add an election to each slow fsync.
func TestLeaderStaysWhenAllDisksAreSlow(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		stalled := make(chan struct{})
		for _, n := range w.nodes {
			n.process.Load().disk.tasks <- func() { <-stalled }
		}
		p.group.WithWriteLock(func(err error) {
			if err == nil {
				p.propose(func(uint64, error) {})
			}
		})
		<-time.After(4 * time.Second) // virtual time
		for _, n := range w.nodes {
			if leader := n.process.Load().group.Status().Leader; leader != p.id {
				t.Errorf("node %d follows node %d, want %d", n.id, leader, p.id)
			}
		}
		close(stalled)
	})
}

// delaySyncs makes each fsync of the node take d. Unlike slowDisk.delay, it lets the WAL share them among appends.
func (p *process) delaySyncs(d time.Duration) {
	p.fs.SetFault(func(_ int, op, _ string) error {
		if op == "sync" {
			<-time.After(d)
		}
		return nil
	})
}

// The election timeout must keep growing although the slow voter reconnects during every election.
func TestElectionWaitsForASlowVoterThatReconnects(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		for _, interval := range []time.Duration{time.Second, 3 * time.Second, 10 * time.Second} {
			t.Run(fmt.Sprint(restarted, " ", interval), func(t *testing.T) {
				withReliableWorld(t, 3, func(t *testing.T, w *world) {
					w.commitSettled(t, 1)
					if restarted {
						w.stopAll(w.nodes[0])
						w.stopAll(w.nodes[1:]...)()
					} else {
						w.stopAll(w.nodes[0]) // the leader
					}
					w.processOf(2).delaySyncs(12 * time.Second)
					w.connect(1)
					for start := time.Now(); w.processOf(3).group.Status().Leader <= 1; w.connect(2) {
						if time.Since(start) > 10*time.Minute {
							t.Error("no leader after 10 minutes")
							return
						}
						<-time.After(interval)
					}
				})
			})
		}
	}
}

// Forced nodes skip terms, which must not extend the election timeout, however long they have waited for each other.
func TestForcedStartElectsWithinTimeout(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		w.commitSettled(t, 1)
		w.stopAll(w.nodes[2])
		startFirst, startSecond := w.stopAll(w.nodes[0]), w.stopAll(w.nodes[1])
		w.forced, w.fixedLatency = true, time.Millisecond
		late := 0
		for range 60 {
			startFirst()
			<-time.After(8 * time.Second)
			startSecond()
			slowdown := 0
			for range 51 {
				<-time.After(100 * time.Millisecond)
				slowdown += w.processOf(1).group.Slowdown() + w.processOf(2).group.Slowdown()
			}
			if slowdown > 0 || w.processOf(1).group.Status().Leader == 0 {
				late++
			}
			w.stopAll(w.nodes[:2]...)
			<-time.After(time.Second) // no frame may reach the next round
		}
		if late > 6 { // a split vote is rare
			t.Errorf("%d of 60 elections took more than 5 s, or extended the timeout", late)
		}
	})
}

// Each grant of the write lock waits for the leader's disk, so the nodes of a busy cluster would time out in its queue.
func TestSlowDiskDoesNotStopOtherNodes(t *testing.T) {
	for _, leads := range []bool{true, false} {
		for _, delay := range []time.Duration{800, 1300, 1900} {
			delay *= time.Millisecond
			t.Run(fmt.Sprint(leads, " ", delay), func(t *testing.T) {
				withReliableWorld(t, 5, func(t *testing.T, w *world) {
					slow := w.follower()
					if leads {
						slow = w.leader()
					}
					slow.delaySyncs(delay)
					var clients sync.WaitGroup
					for _, n := range w.nodes {
						clients.Go(func() { changeForAMinute(t, n.process.Load(), n.id != slow.id) })
					}
					clients.Wait()
				})
			})
		}
	}
}

func changeForAMinute(t *testing.T, p *process, healthy bool) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); <-time.After(200 * time.Millisecond) {
		began := time.Now()
		if _, err := p.commitChange(); healthy && (err != nil || time.Since(began) > 6*time.Second) {
			t.Errorf("a change of node %d took %v, with the error %v", p.id, time.Since(began), err)
		}
	}
}

// A transfer is no improvement if every majority includes a slow disk.
//
//tier:slow
func TestLeaderStaysWithoutFasterMajority(t *testing.T) {
	for _, delays := range [][3]time.Duration{{1300, 1300, 1300}, {1300, 1100, 900}, {1300, 1300, 0}} {
		withReliableWorld(t, 3, func(t *testing.T, w *world) {
			leader := w.leader()
			for i, delay := range delays {
				w.processOf(1 + (leader.id-1+uint64(i))%3).delaySyncs(delay * time.Millisecond)
			}
			for range 30 {
				if _, err := leader.commitChange(); err != nil || w.leader() != leader {
					t.Errorf("fsyncs of %d ms: node %d leads, and the error is %v", delays, w.leader().id, err)
					return
				}
			}
		})
	}
}
