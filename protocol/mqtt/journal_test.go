package mqtt

import (
	"crypto/rand"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

func (n *testNode) resume(id string) *m.Client { return n.dial(v311).Connect(m.Packet{ClientID: id}) }

func (n *testNode) openRecord() *state.Handle {
	h, _ := n.takeRecord(rand.Text())
	return h
}

func (n *testNode) takeRecord(id string) (*state.Handle, []record.Item) {
	opt := &n.server.opt
	claim, err := opt.ClientIDs.Claim(n.t.Context(), takeover.Client{VHost: "/", ID: id, CleanStart: true}, nil)
	n.must(err)
	defer claim.Release()
	h, a, err := opt.State.Open(n.t.Context(), "/", claim, record.Call{ClientID: id, Expiry: 1, HasQueues: true}, nil)
	n.must(err)
	return h, a.Items
}

// stallRecords makes all later calls for session records wait, as if there were no leader.
func stallRecords(h *state.Handle) (release func()) {
	released := make(chan struct{})
	synctest.Wait()
	h.Update(nil, func(error) { <-released })
	synctest.Wait()
	return sync.OnceFunc(func() { close(released) })
}

func TestResendsOfManyConnectionsAreNotDuplicated(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("healthy", "t", nil)
		n.bind("full", "t", message.Table{{Name: "x-max-length", Value: int64(0)},
			{Name: "x-overflow", Value: "reject-publish"}})
		var unacked []m.Packet
		for id := range uint16(20) {
			unacked = append(unacked, m.Packet{Type: m.Publish, Topic: "t", QoS: 2, ID: id + 1})
			c := n.resume("c")
			c.Send(unacked...)
			c.ExpectClose()
		}
		if got := n.messages("healthy"); got != len(unacked) {
			t.Errorf("the queue has %d messages, want %d", got, len(unacked))
		}
	})
}

func TestJournalBacklogStopsTheReader(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.resume("c")
		defer stallRecords(n.openRecord())()
		c.Timeout = time.Second
		if c.Write(slices.Repeat(m.Packet{Type: m.Pubrel, ID: 1}.Encode(v311), 4*maxJournalBacklog)) == nil {
			t.Error("the server has read all packets")
		}
	})
}

func TestRetainedMessagesContinueAfterBackpressure(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c, h := n.resume("c"), n.openRecord()
		c.Publish(m.Packet{Topic: "t", Payload: "x", QoS: 2, Retain: true})
		storeSearch := stallRecords(h)
		c.Send(m.Packet{Type: m.Subscribe, ID: 1, Filters: []m.Filter{{Topic: "t", QoS: 2}}})
		storeReservation := stallRecords(h)
		defer storeReservation()
		storeSearch()
		c.Expect(m.Suback)
		c.SendRaw(slices.Repeat(m.Packet{Type: m.Pubrel, ID: 1}.Encode(v311), maxJournalBacklog))
		synctest.Wait()
		storeReservation()
		synctest.Wait()
		c.Timeout = time.Millisecond
		c.Expect(m.Publish)
	})
}

func TestPubrecForAnUnsentMessageIsIgnored(t *testing.T) {
	withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
		c := n.resume("c")
		for _, name := range []string{"a", "b"} {
			c.Publish(m.Packet{Topic: name, Payload: "x", QoS: 2, Retain: true})
		}
		c.Subscribe("+", 2)
		first := c.Expect(m.Publish)
		c.Ack(m.Packet{QoS: 2, ID: first.ID%maxPacketID + 1})
		c.Ack(first)
		c.Expect(m.Publish)
	})
}

// Each connection releases what its predecessor has reserved, and completes nothing.
func TestUncompletedDeliveriesCannotUseUpThePacketIDs(t *testing.T) {
	withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
		c, released := n.resume("c"), 0
		for i := range 2 * maxReservations {
			c.Publish(m.Packet{Topic: strconv.Itoa(i), Payload: "x", QoS: 2, Retain: true})
		}
		c.Subscribe("+", 2)
		for range 3 * maxReservations / maxQoS2 {
			synctest.Wait()
			c.Close()
			_, items := n.takeRecord("c")
			c, released = n.resume("c"), 0
			for _, item := range items {
				if id, _ := strconv.Atoi(item.Key[1:]); item.Key[:1] == itemSent {
					c.Send(m.Packet{Type: m.Pubrec, ID: uint16(id)})
					released++
				}
			}
		}
		if released > maxReservations+2*maxQoS2 {
			t.Errorf("%d packet IDs are in use", released)
		}
	})
}

// Many clients process a message only at PUBREL, which no later connection would send.
func TestMessageStaysQueuedUntilItsEarlyPubrecIsStored(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c, publisher := n.resume("c"), n.connect(v5, "publisher")
		c.Subscribe("t", 2)
		var ids []uint16
		for _, qos := range []byte{1, 2} {
			publisher.Publish(m.Packet{Topic: "t", QoS: qos})
			ids = append(ids, c.Expect(m.Publish).ID)
		}
		c.Close()
		c = n.dial(v5).Connect(m.Packet{ClientID: "c", Properties: m.Properties{m.Int(m.ReceiveMaximum, 1)}})
		c.Expect(m.Publish)
		release := stallRecords(n.openRecord())
		defer release()
		c.Send(m.Packet{Type: m.Pubrec, ID: ids[1]}, m.Packet{Type: m.Puback, ID: ids[0]})
		if got := n.messages("mqtt-subscription-cqos1"); got != 1 {
			t.Errorf("%d messages are queued before the PUBREC is stored, want 1", got)
		}
		release()
		c.Send(m.Packet{Type: m.Pubcomp, ID: c.Expect(m.Pubrel).ID})
		if got := n.messages("mqtt-subscription-cqos1"); got != 0 {
			t.Errorf("%d messages are left", got)
		}
	})
}

func TestRefusedConnectDoesNotCancelTheWill(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("wills", "will", nil)
		connect := m.Packet{ClientID: "c", Will: &m.Packet{Topic: "will"}}
		c := n.dial(v311).Connect(connect)
		release := stallRecords(n.openRecord())
		defer release()
		c.Close()
		if n.dial(v311).TryConnect(connect).Code == 0 {
			t.Error("the client was accepted")
		}
		release()
		if pass(time.Minute); n.messages("wills") != 1 {
			t.Errorf("%d wills were published, want 1", n.messages("wills"))
		}
	})
}

// The clients of a lost node keep trying to resume the sessions that it hosts.
func TestOnlyAnAcceptedConnectionCancelsTheWill(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("wills", "will", nil)
		for _, id := range []string{"refused", "accepted"} {
			n.dial(v5).Connect(m.Packet{ClientID: id, Properties: m.Properties{m.Int(m.SessionExpiry, 9)},
				Will: &m.Packet{Topic: "will", Properties: m.Properties{m.Int(m.WillDelay, 9)}}}).Close()
			pass(time.Second)
			claim, err := n.server.opt.ClientIDs.Claim(n.t.Context(), takeover.Client{VHost: "/", ID: id}, nil)
			if n.must(err); id == "accepted" {
				claim.Accept()
			}
			if pass(time.Minute); n.messages("wills") != 1 {
				t.Errorf("%s: %d wills were published, want 1", id, n.messages("wills"))
			}
		}
	})
}

// A client that is told otherwise does not subscribe again.
func TestSessionEndsWithItsQueue(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.resume("c")
		c.Subscribe("t", 1)
		n.session.DeleteQueue(&broker.QueueDelete{Queue: "mqtt-subscription-cqos1"}, func(int, error) {})
		c.ExpectClose()
		if n.resume("c").Connack.SessionPresent {
			t.Error("a session is present")
		}
	})
}

func TestNoUpdateFollowsOneThatWasNotSent(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		h, oversized, filler := n.openRecord(), n.openRecord(), n.openRecord()
		release, errs := stallRecords(h), make(chan error, 3)
		defer release()
		large := []record.Item{{Key: "k", Value: make([]byte, record.MaxItemBytes)}}
		// Another node might refuse the request, which the lane would repeat forever.
		if oversized.Update(large, func(err error) { errs <- err }); len(errs) == 0 {
			t.Error("an oversized update waits for the leader")
		}
		filler.End(n.t.Context(), record.Call{})
		for range 256 {
			filler.Update([]record.Item{{Key: "k", Value: large[0].Value[:1<<20]}}, func(error) {})
		}
		h.Update(nil, func(err error) { errs <- err })
		n.connect(v5, "stores nothing")
		release()
		synctest.Wait()
		h.Update(nil, func(err error) { errs <- err })
		for i := range cap(errs) {
			if <-errs == nil {
				t.Errorf("update %d has succeeded", i)
			}
		}
	})
}
