package cluster

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// amqp10Link is a link whose methods fail the test after an error.
type amqp10Link struct {
	*amqp10test.Link
	t testing.TB
}

func (n *node) dialAMQP10() *amqp10test.Conn {
	n.t.Helper()
	c, err := amqp10test.Dial(n.Address(), amqp10test.Guest)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(c.Close)
	return c
}

// attach retries while the node does not know the address yet, or its queue is unavailable.
func (n *node) attach(with func(address string) (*amqp10test.Link, error), address string) amqp10Link {
	n.t.Helper()
	l := amqp10Link{t: n.t}
	eventuallySucceeds(n.t, func() (err error) {
		l.Link, err = with(address)
		return err
	})
	return l
}

// sender and receiver attach a link on a new connection.
func (n *node) sender(address string) amqp10Link {
	n.t.Helper()
	return n.attach(n.dialAMQP10().Begin().Sender, address)
}

func (n *node) receiver(queue string) amqp10Link {
	n.t.Helper()
	return n.attach(n.dialAMQP10().Begin().Receiver, "/queues/"+queue)
}

func (l amqp10Link) publish(messages ...amqp10test.Message) {
	l.t.Helper()
	if err := l.Publish(messages...); err != nil {
		l.t.Fatalf("%s: %v", l.Address, err)
	}
}

// expect receives a delivery, whose bare message must be that of want byte for byte.
func (l amqp10Link) expect(want amqp10test.Message) amqp10test.Delivery {
	l.t.Helper()
	d, err := l.Receive()
	if err != nil || !bytes.Equal(d.Bare, want.Bare()) {
		l.t.Fatalf("%s: received %.300q, %v, want %.300q", l.Address, d.Bare, err, want.Bare())
	}
	return d
}

// expectNothing requires that the queue has no further delivery for the link. It returns the number of ready messages.
func (l amqp10Link) expectNothing() (available int) {
	l.t.Helper()
	available, err := l.Echo()
	if d, timeout := l.ReceiveWithin(0); err != nil || timeout != amqp10test.ErrTimeout {
		l.t.Fatalf("%s: received %q, %v, want nothing", l.Address, d.ID, err)
	}
	return available
}

// numberedMessages returns messages whose bodies have at least size bytes.
func numberedMessages(count, size int) (all []amqp10test.Message) {
	for i := range count {
		all = append(all, amqp10test.Message{ID: fmt.Sprint(i), Body: fmt.Sprintf("%*d", size, i)})
	}
	return all
}

// declareEachType declares one queue of each type on the first node, named after the type. The classic queue is last.
func declareEachType(t *testing.T, nodes []*node) []string {
	awaitVoters(t, nodes)
	nodes[0].put("policies/%2f/ha", `{"pattern":"^mirrored$","definition":{"ha-mode":"all"}}`)
	ch := nodes[0].open()
	ch.Declare("quorum", true, quorumArguments(3))
	ch.Declare("mirrored", true, nil)
	ch.Declare("stream", true, streamWithReplicas(3))
	ch.Declare("classic", true, nil)
	eventually(t, "all replicas are in sync", func() bool {
		return len(nodes[0].queueInfo("mirrored").InSync) == 2 && len(nodes[0].queueInfo("quorum").Online) == 3 &&
			len(nodes[0].queueInfo("stream").Online) == 3
	})
	return []string{"quorum", "mirrored", "stream", "classic"}
}

// TestAMQP10CreditAcrossFailover gives one credit at a time to local and remote links. One credit is unused when the
// leader is killed, and must yield exactly one delivery afterwards.
//
//tier:race
func TestAMQP10CreditAcrossFailover(t *testing.T) { testcluster.Run(t, testAMQP10CreditAcrossFailover) }

func testAMQP10CreditAcrossFailover(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	queues, m := declareEachType(t, nodes), numberedMessages(5, 10)
	// expectOne also checks that the queue has not set aside more messages for the link than the one delivered.
	expectOne := func(l amqp10Link, number, published int) amqp10test.Delivery {
		t.Helper()
		d := l.expect(m[number])
		if got, want := l.expectNothing(), published-number-1; got != want && l.Address != "/queues/stream" {
			t.Errorf("%s has %d ready messages after message %d, want %d", l.Address, got, number, want)
		}
		return d
	}
	senders, remote := map[string]amqp10Link{}, map[string]amqp10Link{}
	for _, queue := range queues {
		senders[queue] = nodes[2].sender("/queues/" + queue)
		senders[queue].publish(m[:2]...)
		c := nodes[0].dialAMQP10()
		local := nodes[0].attach(c.Begin().Receiver, "/queues/"+queue)
		local.expectNothing()
		local.Grant(1)
		expectOne(local, 0, 2)
		c.Close()

		l := nodes[1].receiver(queue)
		for i := range 2 {
			l.Grant(1)
			expectOne(l, i, 2)
		}
		l.Grant(1)
		l.expectNothing()
		remote[queue] = l
	}

	nodes[0].Kill()
	for _, queue := range queues[:3] {
		senders[queue].publish(m[2:]...)
		l := remote[queue]
		l.Settle(expectOne(l, 2, 5), wire.Accepted)
		l.expectNothing() // settling renews no credit
		l.Grant(1)
		expectOne(l, 3, 5)
	}
	if _, err := remote["classic"].Receive(); amqp10test.Condition(err) == "" {
		t.Errorf("the link to a classic queue whose node is down: %v, want a detach", err)
	}
	nodes[0].Start()
	l := nodes[1].receiver("classic")
	l.Grant(1)
	if !expectOne(l, 0, 2).Redelivered {
		t.Error("a message that was delivered before the kill is flagged as a first delivery")
	}
}

// TestAMQP10DrainsBacklogOnDisk restarts all nodes, so that no body is in memory. A drain must then end only when its
// credit is used up or the queue is empty, through the leader and through the other nodes.
func TestAMQP10DrainsBacklogOnDisk(t *testing.T) { testcluster.Run(t, testAMQP10DrainsBacklogOnDisk) }

func testAMQP10DrainsBacklogOnDisk(t *testing.T) {
	nodes := startCluster(t, 3)
	queues, m := declareEachType(t, nodes), numberedMessages(testkit.Size(1500, 500, 100), 4<<10)
	for _, queue := range queues {
		nodes[1].sender("/queues/" + queue).publish(m...)
	}
	for _, n := range nodes {
		n.Kill()
	}
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	for _, queue := range queues {
		left := m
		for _, n := range nodes {
			credit := len(m) * 2 / 5 // more than is left for the last node
			if queue == "stream" {
				left, credit = m, 2000
			}
			got, err := n.receiver(queue).Drain(credit)
			want := left[:min(credit, len(left))]
			if err != nil || !slices.EqualFunc(got, want, func(d amqp10test.Delivery, m amqp10test.Message) bool {
				return bytes.Equal(d.Bare, m.Bare())
			}) {
				t.Fatalf("%s: a drain ended with %d messages and %v, want %d unchanged ones", queue, len(got), err, len(want))
			}
			left = left[len(want):]
		}
	}
}

// TestAMQP10StalledLinkDelaysNoOther takes the majority from a queue whose links share a session with those of a
// healthy queue. The healthy links transfer more than the session's window and their own credit, and continue while
// a further consumer waits for the queue to get a leader.
func TestAMQP10StalledLinkDelaysNoOther(t *testing.T) {
	testcluster.Run(t, testAMQP10StalledLinkDelaysNoOther)
}

func testAMQP10StalledLinkDelaysNoOther(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	here := nodes[0]
	here.open().Declare("stalled", true, quorumArguments(2))
	here.open().Declare("healthy", true, quorumArguments(3))
	follower := nodes[1]
	if !slices.Contains(here.queueInfo("stalled").Members, follower.name(1)) {
		follower = nodes[2]
	}
	s, m := here.dialAMQP10().Begin(), numberedMessages(1000, 10)
	stalledOut, stalledIn := here.attach(s.Sender, "/queues/stalled"), here.attach(s.Receiver, "/queues/stalled")
	out, in := here.attach(s.Sender, "/queues/healthy"), here.attach(s.Receiver, "/queues/healthy")
	stalledOut.publish(m[0])

	follower.Kill()
	stalledIn.Grant(1)
	var pending []uint32
	for _, message := range m[1:201] {
		id, err := stalledOut.Send(message.Encode())
		if err != nil {
			t.Fatal(err)
		}
		pending = append(pending, id)
	}
	in.Grant(len(m))
	out.publish(m...)
	for _, want := range m {
		in.Settle(in.expect(want), wire.Accepted)
	}
	if slices.ContainsFunc(pending, stalledOut.HasOutcome) {
		t.Error("a message has an outcome although its queue has no majority")
	}

	eventually(t, "the queue has no leader", func() bool { return here.queueInfo("stalled").Leader == "" })
	source := wire.Terminus{Address: "/queues/stalled"}
	late := amqp10Link{s.BeginAttach(wire.Attach{Receiver: true, Source: source.Source()}), t}
	late.Grant(1)
	in.Grant(1)
	out.publish(m[0])
	in.expect(m[0])
	if _, err := late.ReceiveWithin(0); err != amqp10test.ErrTimeout {
		t.Fatalf("the other links have waited for the end of an attach: %v", err)
	}

	follower.Start()
	for _, id := range pending {
		if err := stalledOut.Outcome(id); err != nil {
			t.Fatal(err)
		}
	}
	// The late link has the credit that it got during its attach, unless the election took too long for it.
	want := 1 + len(pending)
	if _, err := late.Receive(); err == nil {
		want--
	} else if !strings.Contains(err.Error(), "has no leader") {
		t.Error(err)
	}
	t.Logf("the late link has received %d messages", 1+len(pending)-want)
	if got, err := stalledIn.Drain(len(m)); len(got) != want || err != nil {
		t.Errorf("the stalled link has received %d messages (%v), want %d", len(got), err, want)
	}
}

// TestAMQP10BareMessageAcrossNodes moves a message from node to node by delay, dead-lettering and redrive. The leader
// of its queues is killed on the way.
func TestAMQP10BareMessageAcrossNodes(t *testing.T) {
	testcluster.Run(t, testAMQP10BareMessageAcrossNodes)
}

func testAMQP10BareMessageAcrossNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	ch, arguments := nodes[0].open(), quorumArguments(3)
	ch.Declare("dead", true, arguments)
	arguments["x-dead-letter-exchange"], arguments["x-dead-letter-routing-key"] = "", "dead"
	ch.Declare("work", true, arguments)
	err := ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"})
	if err == nil {
		err = ch.QueueBind("work", "", "later", false, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	awaitSameDefinitions(t, nodes)
	m := amqp10test.Message{Annotations: amqp10test.Fields{"x-delay": 100}, ID: "id", Subject: "subject", GroupID: "group",
		Body: strings.Repeat("several frames ", 20_000)}
	nodes[1].sender("/exchanges/later").publish(m)
	work := nodes[2].receiver("work")
	work.Grant(1)
	work.Settle(work.expect(m), wire.Rejected)
	eventually(t, "the message is dead-lettered", func() bool { return nodes[1].backlog("dead") == 1 })

	nodes[0].Kill()
	c := nodes[1].dialAMQP10()
	dead := nodes[1].attach(c.Begin().Receiver, "/queues/dead")
	dead.Grant(1)
	dead.expect(m)
	c.Close()
	eventually(t, "the dead letter is requeued", func() bool {
		ready, _ := nodes[2].open().Ready("dead")
		return ready == 1 || ready == 2 // a kill before the source has removed the original duplicates the dead letter
	})
	if _, err := nodes[2].Request(http.MethodPost, ":15672/api/leveret/queues/%2f/dead/redrive", `{"to":"queue"}`); err != nil {
		t.Fatal(err)
	}
	work.Grant(1)
	work.expect(m)
}

// TestAMQP10WorkSettings checks that a queue on another node withholds messages from a link that has credit for them.
func TestAMQP10WorkSettings(t *testing.T) { testcluster.Run(t, testAMQP10WorkSettings) }

func testAMQP10WorkSettings(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	for _, kind := range []string{"classic", "quorum"} {
		start := func(name string, arguments amqp.Table, messages ...amqp10test.Message) amqp10Link {
			queue := kind + "." + name
			arguments["x-queue-type"] = kind
			nodes[0].open().Declare(queue, true, arguments)
			nodes[1].sender("/queues/" + queue).publish(messages...)
			l := nodes[2].receiver(queue)
			l.Grant(10)
			return l
		}
		m := numberedMessages(3, 10)
		l := start("limited", amqp.Table{"x-max-in-flight": 2}, m...)
		first := l.expect(m[0])
		l.expect(m[1])
		l.expectNothing()
		l.Settle(first, wire.Accepted)
		l.expect(m[2])

		m[0].GroupID, m[1].GroupID, m[2].GroupID = "a", "a", "b"
		l = start("grouped", amqp.Table{"x-group-by": "group-id", "x-group-mode": "ordered"}, m...)
		first = l.expect(m[0])
		l.expect(m[2])
		l.expectNothing()
		l.Settle(first, wire.Accepted)
		l.expect(m[1])

		const annotation = "x-opt-delivery-time"
		due := time.Now().Add(time.Second).Truncate(time.Millisecond)
		m[0].Annotations = amqp10test.Fields{annotation: due.Add(time.Hour)}
		m[1].Annotations = amqp10test.Fields{annotation: due}
		l = start("scheduled", amqp.Table{"x-schedule-header": annotation}, m[:2]...)
		if l.expect(m[1]); time.Now().Before(due) {
			t.Errorf("%s delivered a message before its time", l.Address)
		}
		if early, err := l.Drain(0); len(early) > 0 || err != nil {
			t.Errorf("%s: a drain returned %d messages that are not due (%v)", l.Address, len(early), err)
		}
	}
}

// TestAMQP10DirectReplyTo has the requester, the request queue and the responder on three nodes.
func TestAMQP10DirectReplyTo(t *testing.T) { testcluster.Run(t, testAMQP10DirectReplyTo) }

func testAMQP10DirectReplyTo(t *testing.T) {
	nodes := startCluster(t, 3)
	requester, responder := nodes[1], nodes[2]
	nodes[0].open().Declare("requests", true, nil)
	reply := amqp10test.Message{ID: "reply", Body: "from AMQP 1.0"}
	respondOverAMQP10 := func(anonymous bool) amqp10test.Message {
		t.Helper()
		requests := responder.receiver("requests")
		requests.Grant(1)
		request, err := requests.Receive()
		if err != nil {
			t.Fatal(err)
		}
		requests.Settle(request, wire.Accepted)
		address, m := request.ReplyTo, reply
		if anonymous {
			address, m.To = "", address
		}
		responder.sender(address).publish(m)
		return m
	}

	s := requester.dialAMQP10().Begin()
	replies := requester.attach(func(string) (*amqp10test.Link, error) { return s.ReplyReceiver() }, "")
	replies.Grant(3)
	request := amqp10test.Message{ReplyTo: replies.Address}
	requester.attach(s.Sender, "/queues/requests").publish(request, request, request)
	replies.expect(respondOverAMQP10(false))
	replies.expect(respondOverAMQP10(true))
	ch := responder.open()
	d := ch.Pull("requests")
	ch.Send("", d.ReplyTo, amqp.Publishing{Body: []byte("from AMQP 0-9-1")})
	if got, err := replies.Receive(); err != nil || got.Body != "from AMQP 0-9-1" {
		t.Errorf("the reply to %q is %q, %v", d.ReplyTo, got.Body, err)
	}

	ch = requester.open()
	deliveries := ch.Deliveries("amq.rabbitmq.reply-to", true)
	for _, anonymous := range []bool{false, true} {
		ch.Send("", "requests", amqp.Publishing{ReplyTo: "amq.rabbitmq.reply-to"})
		respondOverAMQP10(anonymous)
		if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != reply.Body || d.MessageId != reply.ID {
			t.Errorf("the reply is %q with the ID %q", d.Body, d.MessageId)
		}
	}
}

// peekOverAMQP10 receives the messages of a parked queue, and requeues them.
func (n *node) peekOverAMQP10(queue string) {
	n.t.Helper()
	c := n.dialAMQP10()
	defer c.Close()
	all, err := n.attach(c.Begin().Receiver, "/queues/"+queue).Drain(parkedCount + 1)
	if err != nil || len(all) != parkedCount {
		n.t.Fatalf("%s delivers %d messages over AMQP 1.0 (%v), want %d", queue, len(all), err, parkedCount)
	}
	for i, d := range all {
		if d.Body != fmt.Sprint("m", i) {
			n.t.Fatalf("message %d of %s is %q", i, queue, d.Body)
		}
	}
}

// The reply to a declare waits for the first election, also if another node wins it.
func TestAMQP10DeclareNamesLeader(t *testing.T) { testcluster.Run(t, testAMQP10DeclareNamesLeader) }

func testAMQP10DeclareNamesLeader(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	s := nodes[0].dialAMQP10().Begin()
	for i := range 12 {
		args := amqp10test.Map{"x-queue-type": []string{"quorum", "stream"}[i%2], "x-queue-leader-locator": "balanced"}
		if i >= 6 {
			args[[]string{"x-quorum-initial-group-size", "x-initial-cluster-size"}[i%2]] = 1
		}
		reply, err := s.Call("PUT", fmt.Sprint("/queues/q", i), amqp10test.Map{"arguments": args})
		if err != nil || !bytes.Contains(reply.Bare, []byte("\x06leader")) {
			t.Errorf("%v: got %q, %v, want a leader", args, reply.Bare, err)
		}
	}
}

// A queue on another node would assign the message to the detaching link again, if that still had credit, and then
// count the loss of the consumer.
func TestAMQP10DetachWithCreditLeftCountsNoDelivery(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 2, "compatibility = 4.3\n")
		nodes[0].open().Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1})
		nodes[1].sender("/queues/q").publish(amqp10test.Message{ID: "1"})
		for range 5 {
			l := nodes[1].receiver("q")
			l.Grant(10)
			l.expect(amqp10test.Message{ID: "1"})
			l.Detach()
		}
	})
}
