package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// nodeFaults are the ways in which a cluster loses a node.
var nodeFaults = []struct {
	name         string
	strike, heal func(*node)
}{
	{"kill", (*node).Kill, (*node).Start},
	{"partition", (*node).Partition, (*node).Heal},
	{"freeze", (*node).Freeze, (*node).Thaw},
}

const qos2Topic, qos2Session = "orders", "mqtt-subscription-subscriberqos1"

// qos2Load is two publishers, a subscriber and bound queues, which must each get every message exactly once.
type qos2Load struct {
	t          *testing.T
	nodes      []*node
	queues     []string // named after their types
	publishers []*mqtttest.Session
	subscriber *mqtttest.Session
	random     *rand.Rand
	sent       int

	mu      sync.Mutex // guards history
	history strings.Builder
}

// newQoS2Load creates the session and the queues on the first node.
func newQoS2Load(t *testing.T, nodes []*node, queueTypes ...string) *qos2Load {
	l := &qos2Load{t: t, nodes: nodes, queues: queueTypes, random: rand.New(rand.NewPCG(testcluster.Seed(), 0))}
	t.Cleanup(func() { testcluster.Keep(t, "packets.txt", l.history.String) })
	session := func(id, filter string, v mqtttest.Version) *mqtttest.Session {
		return &mqtttest.Session{ID: id, Filter: filter, Version: v, Window: 5, Silence: 7 * time.Second,
			Logf: l.note, Errorf: t.Errorf}
	}
	l.publishers = []*mqtttest.Session{session("v3", "", mqtttest.V311), session("v5", "", mqtttest.V5)}
	l.subscriber = session("subscriber", qos2Topic, mqtttest.V311+mqtttest.Version(l.random.IntN(2)))
	for _, name := range queueTypes {
		nodes[0].bindToTopic(name, qos2Topic, amqp.Table{"x-queue-type": name})
	}
	defer l.roam(l.subscriber, nodes[0])()
	eventually(t, "the client has subscribed", func() bool { return l.subscriber.Pending() == 0 })
	return l
}

func (n *node) bindToTopic(queue, key string, arguments amqp.Table) {
	n.t.Helper()
	ch := n.open()
	defer ch.Close()
	ch.Declare(queue, true, arguments)
	ch.Bind(queue, key, "amq.topic")
}

func (l *qos2Load) note(format string, a ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintln(&l.history, time.Now().Format("15:04:05.0000"), fmt.Sprintf(format, a...))
}

func (l *qos2Load) roam(s *mqtttest.Session, first *node) (stop func()) {
	var addresses []string
	for _, n := range l.nodes {
		addresses = append(addresses, n.ClientIP()+":1883")
	}
	return s.Roam(l.t.Context(), addresses, slices.Index(l.nodes, first))
}

func (l *qos2Load) publish(count int) {
	for range count {
		l.sent++
		for _, s := range l.publishers {
			s.Publish(mqtttest.Packet{Topic: qos2Topic, Payload: fmt.Sprint(s.ID, "/", l.sent)})
		}
	}
}

// flow publishes slowly for some seconds. It returns during a burst, so that exchanges are in all of their stages.
func (l *qos2Load) flow(seconds int) {
	for range seconds {
		l.publish(1)
		time.Sleep(time.Second)
	}
	l.publish(12)
	time.Sleep(time.Duration(l.random.Int64N(int64(40 * time.Millisecond))))
}

// during connects the clients to the given nodes, and calls disturb under load.
func (l *qos2Load) during(publishers, subscriber *node, disturb func()) {
	for _, s := range l.publishers {
		defer l.roam(s, publishers)()
	}
	defer l.roam(l.subscriber, subscriber)()
	l.flow(1)
	l.note("the fault begins")
	disturb()
	l.note("the fault has ended")
	l.flow(2)
	l.awaitDelivery()
}

func (l *qos2Load) accepted() []string {
	return append(l.publishers[0].Accepted(), l.publishers[1].Accepted()...)
}

func (l *qos2Load) awaitDelivery() {
	l.t.Helper()
	eventuallySucceeds(l.t, func() error {
		pending := l.publishers[0].Pending() + l.publishers[1].Pending()
		if missing, _ := mqtttest.Compare(l.subscriber.Received(), l.accepted()); pending+len(missing) > 0 {
			return fmt.Errorf("%d publishes are unfinished, and the subscriber lacks %q", pending, missing)
		}
		return nil
	})
}

// verify allows one copy of a message that the 5.0 publisher has got an error for.
func (l *qos2Load) verify() {
	l.during(l.nodes[0], l.nodes[0], func() {}) // any duplicates precede these messages
	received, ch := map[string][]string{"subscriber": l.subscriber.Received()}, l.nodes[0].open()
	for _, name := range l.queues {
		count, _ := ch.Ready(name)
		bodies := make([]string, count)
		for i, d := range client.Take(l.t, ch.Deliveries(name, true), count) {
			bodies[i] = string(d.Body)
		}
		received[name+" queue"] = bodies
	}
	for receiver, got := range received {
		if missing, repeated := mqtttest.Compare(got, l.accepted()); len(missing)+len(repeated) > 0 {
			l.t.Errorf("the %s lacks %q, and has got %q more than once", receiver, missing, repeated)
		}
	}
}

func (l *qos2Load) verifyOrder() {
	last := map[string]int{}
	for _, payload := range l.subscriber.Received() {
		publisher, text, _ := strings.Cut(payload, "/")
		n, _ := strconv.Atoi(text)
		if n < last[publisher] {
			l.t.Errorf("the subscriber has got %s after number %d", payload, last[publisher])
		}
		last[publisher] = n
	}
}

// Each fault strikes the node of the publishers, that of the subscriber, and the leaders of the session's queue and of
// the session records. Messages must flow before the node returns.
//
//tier:full
func TestMQTTQoS2FailsOver(t *testing.T) {
	for _, f := range nodeFaults {
		testcluster.RunCase(t, f.name, func(t *testing.T) {
			nodes := startClusterWith(t, 3, quorumSessionConfig)
			awaitVoters(t, nodes)
			l := newQoS2Load(t, nodes, "quorum")
			for _, queue := range []string{"quorum", qos2Session, willQueue} {
				nodes[0].awaitVoterCount(queue, 3)
			}
			lose := func(n *node) func() {
				return func() {
					f.strike(n)
					l.flow(10)
					l.awaitDelivery()
					l.flow(0)
					f.heal(n)
					l.flow(5)
				}
			}
			l.during(nodes[1], nodes[2], lose(nodes[1]))
			l.during(nodes[1], nodes[2], lose(nodes[2]))
			for _, queue := range []string{qos2Session, willQueue} {
				leader, others := stateLeader(t, nodes, queue)
				l.during(others[0], others[1], lose(leader))
			}
			l.verify()
			l.verifyOrder()
		})
	}
}

// While the classic queues are unavailable, the quorum queue takes the messages that the 3.1.1 publisher resends.
func TestMQTTQoS2WaitsForClassicQueues(t *testing.T) {
	for _, f := range nodeFaults {
		testcluster.RunCase(t, f.name, func(t *testing.T) {
			nodes := startClusterWith(t, 3, sessionConfig)
			awaitVoters(t, nodes)
			l := newQoS2Load(t, nodes, "classic", "quorum")
			for _, n := range nodes {
				l.during(nodes[1], nodes[2], func() {
					f.strike(n)
					l.flow(15)
					f.heal(n)
				})
			}
			l.verify()
		})
	}
}

func startStandaloneMQTT(t *testing.T) *node {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.appendConfig(sessionConfig)
	n.Start()
	return n
}

//tier:race
func TestMQTTQoS2SurvivesPowerCuts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := startStandaloneMQTT(t)
		l := newQoS2Load(t, []*node{n}, "classic", "quorum")
		for range testkit.Size(40, 5, 5) {
			l.during(n, n, func() {
				n.Kill()
				n.Start()
			})
		}
		l.verify()
	})
}
