package quorum_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// link is a consumer with link credit on one node of the simulation.
type link struct {
	s       *simulation
	p       *process
	session *broker.Session
	c       *queue.Consumer

	mu       sync.Mutex // guards the fields below
	capacity int        // deliveries that the sink still accepts
	bodies   [][]byte   // of the delivery IDs from 1 on
	drains   []uint64   // the last delivery ID at the end of each drain
}

// attachLink attaches and starts a consumer on m. It reads a stream from its beginning.
func (s *simulation) attachLink(m *machine, name string, noAck bool) *link {
	l := &link{s: s, p: m.running(), capacity: 1 << 30}
	o := queue.ConsumerOptions{Tag: "link", Credit: true, NoAck: noAck, Sink: l, Channel: l}
	if streamArguments(name) != nil {
		o.Arguments = message.Table{{Name: "x-stream-offset", Value: "first"}}
	}
	user, err := l.p.broker.Auth.AuthenticateInternal(
		broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
	if err == nil {
		l.session, err = l.p.broker.OpenSession(broker.SessionOptions{User: user, VHost: "/"})
	}
	if err == nil {
		l.c, err = l.session.Consume(name, o)
	}
	if err != nil {
		panic(err)
	}
	l.c.Start()
	return l
}

func (l *link) Deliver(ds []queue.Delivery) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := min(len(ds), l.capacity)
	for _, d := range ds[:n] {
		if l.bodies = append(l.bodies, slices.Clone(d.Body)); d.ID != uint64(len(l.bodies)) || d.Redelivered {
			l.s.violation("delivery %d has the ID %d; redelivered: %v", len(l.bodies), d.ID, d.Redelivered)
		}
	}
	l.capacity -= n
	return n
}

func (l *link) Cancelled()  { l.s.violation("the consumer on %s was cancelled", l.p.name) }
func (l *link) Admit() bool { return true }

func (l *link) setCapacity(n int) {
	l.mu.Lock()
	l.capacity = n
	l.mu.Unlock()
	l.c.Resume()
}

func (l *link) drain(limit uint64) {
	l.c.Grant(limit, true, func(last uint64, _ int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.drains = append(l.drains, last)
	})
}

// expect waits for that many deliveries and for the results of the drains, and checks that nothing follows.
func (l *link) expect(when string, deliveries int, drains ...uint64) {
	mismatch := func() string {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.bodies) == deliveries && slices.Equal(l.drains, drains) {
			return ""
		}
		return fmt.Sprintf("%s, the consumer on %s has %d deliveries and the drains %v, want %d and %v", when,
			l.p.name, len(l.bodies), l.drains, deliveries, drains)
	}
	l.s.await(healTimeout, mismatch)
	if pause(time.Second); mismatch() != "" {
		l.s.violation("%s", mismatch())
	}
}

// close checks that no message came twice, acknowledges the deliveries and releases the consumer.
func (l *link) close() {
	l.mu.Lock()
	bodies := l.bodies
	l.mu.Unlock()
	seen := map[uint32]bool{}
	for _, body := range bodies {
		number := binary.LittleEndian.Uint32(body)
		if seen[number] {
			l.s.violation("message %d was delivered twice", number)
		}
		if seen[number] = true; !l.c.Queue().IsStream() {
			l.s.clients.receive(l.p, body, false)
		}
	}
	b := queue.NewBatch()
	b.Settle(l.c, 1, uint64(len(bodies)))
	b.Commit(nil)
	l.c.Release()
	l.session.Close()
}

// fill publishes n messages through m and waits for their confirms.
func (s *simulation) fill(m *machine, name string, n, size int) {
	c := dial(m.running(), time.Minute)
	defer c.close()
	_ = c.Confirm(false)
	for i := range n {
		if confirmation := s.clients.publishTo(c, name, size); confirmation == nil || i == n-1 && !confirmation.Wait() {
			s.violation("a message for %s was not confirmed", name)
		}
	}
}

// hostOf returns the node that leads or hosts a queue.
func (s *simulation) hostOf(name string) (host *machine) {
	s.await(healTimeout, func() string {
		for _, m := range s.machines {
			if p := m.running(); p != nil {
				q, _ := p.broker.Views.Queue("/", name)
				if _, leads := p.broker.LedQueue(q.ID); leads || len(q.Replicas) == 0 && s.hosts(m, name) {
					host = m
					return ""
				}
			}
		}
		return name + " has no leader"
	})
	return host
}

// runLinkScenario runs f on a cluster without other clients. The queue has one message, from its declaration.
func runLinkScenario(t *testing.T, title, name string, formed *sync.Map, f func(s *simulation, host *machine)) {
	create := func(seed uint64) (s *simulation) {
		if streamArguments(name) != nil {
			s = newStreamSimulation(seed)
			s.queues = queueNames{all: []string{name}}
		} else {
			s = newSimulation(seed)
		}
		s.clients.stopped.Store(true)
		return s
	}
	runScenarioOf(t, title, formed, create, func(s *simulation) {
		s.declareMissing()
		if pause(time.Second); s.mustSettle("after the declaration") {
			f(s, s.hostOf(name))
		}
	})
}

// TestLinkCreditSurvivesFailover grants one credit at a time while the leader is transferred and crashes. The
// consumer's node is first the leader and later a follower.
func TestLinkCreditSurvivesFailover(t *testing.T) {
	var formed sync.Map
	for _, name := range []string{quorumQueue, mirroredQueue, fullStream} {
		runLinkScenario(t, name, name, &formed, func(s *simulation, own *machine) {
			s.fill(own, name, 9, 100)
			l := s.attachLink(own, name, name == mirroredQueue)
			defer l.close()
			l.c.Grant(1, false, nil)
			l.expect("on the leader", 1)
			s.transfer(name, s.others(own)[0])
			pause(time.Second)
			l.expect("after a transfer", 1)
			l.c.Grant(2, false, nil)
			l.expect("on a follower", 2)

			l.setCapacity(0)
			l.c.Grant(5, false, nil)
			pause(time.Second)
			leader := s.hostOf(name)
			if leader == own {
				s.violation("the leader was not transferred")
				return
			}
			leader.crash()
			l.drain(3) // three deliveries are buffered
			l.setCapacity(100)
			l.expect("after a crash", 3, 3)
			l.drain(100)
			l.expect("after a drain", 10, 3, 10)
			leader.start()
			s.fill(own, name, 1, 100)
			s.transfer(name, leader)
			l.expect("without credit", 10, 3, 10)
		})
	}
}

// TestDrainOfRemoteBacklog drains messages that must be read from disk and exceed the window between the nodes.
//
//tier:slow
func TestDrainOfRemoteBacklog(t *testing.T) {
	var formed sync.Map
	for _, name := range []string{classicQueue, quorumQueue, fullStream} {
		runLinkScenario(t, name, name, &formed, func(s *simulation, host *machine) {
			s.fill(host, name, 39, 16<<10)
			for _, m := range s.machines { // empties the caches
				m.stop()
				m.start()
				s.mustSettle("after a restart")
			}
			l := s.attachLink(s.others(s.hostOf(name))[0], name, name != quorumQueue)
			defer l.close()
			l.c.Grant(1, false, nil)
			l.expect("with one credit", 1)
			l.drain(1000)
			l.expect("after a drain", 40, 40)
		})
	}
}

// TestLinkCreditSurvivesConversion replicates a queue while a drain waits for a full sink.
func TestLinkCreditSurvivesConversion(t *testing.T) {
	var formed sync.Map
	for _, name := range []string{classicQueue, oldStream} {
		for _, where := range []string{"local", "remote"} {
			runLinkScenario(t, name+" "+where, name, &formed, func(s *simulation, host *machine) {
				own := map[string]*machine{"local": host, "remote": s.others(host)[0]}[where]
				s.fill(host, name, 5, 100)
				l := s.attachLink(own, name, false)
				defer l.close()
				l.setCapacity(1)
				l.drain(4)
				l.expect("before the conversion", 1)
				if name == oldStream {
					s.addMember(name, s.others(host)[1])
				} else {
					s.putPolicy(name, "^"+name+"$", `{"ha-mode":"all"}`)
				}
				if !s.await(healTimeout, func() string {
					q, _ := host.running().broker.Views.Queue("/", name)
					if _, leads := host.running().broker.LedQueue(q.ID); !leads {
						return "the queue is not replicated"
					}
					return ""
				}) {
					s.violation("the queue was not converted")
				}
				l.expect("while the sink is full", 1)
				l.setCapacity(100)
				l.expect("after the conversion", 4, 4)
				l.drain(100)
				l.expect("after another drain", 6, 4, 6)
			})
		}
	}
}
