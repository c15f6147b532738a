package mqtt

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func (n *testNode) records() int {
	stats, err := n.server.opt.State.Stats(n.t.Context(), "/")
	n.must(err)
	return stats.Sessions.Count
}

func TestWillsWaitDuringAnAlarm(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("wills", "will", nil)
		watcher := n.connect(v5, "watcher")
		watcher.Subscribe("will", 1)
		n.broker.Alarms.Force(broker.MemoryAlarm, true)
		for _, id := range []string{"back", "gone"} {
			n.dial(v5).Connect(mqtttest.Packet{ClientID: id, CleanStart: true, Will: &mqtttest.Packet{Topic: "will",
				Payload: id, QoS: 1,
				Properties: mqtttest.Properties{mqtttest.Int(mqtttest.MessageExpiry, 30)}}}).Close()
		}
		pass(time.Second)
		n.connect(v5, "back")
		if got := n.messages("wills"); got != 0 {
			t.Errorf("%d wills were published during the alarm", got)
		}
		pass(time.Minute) // the expiry starts when a will is published
		n.broker.Alarms.Force(broker.MemoryAlarm, false)
		pass(time.Second)
		if p := watcher.Receive(); p.Payload != "gone" || n.messages("wills") != 1 || n.records() != 0 {
			t.Errorf("got %v, %d wills and %d records", p, n.messages("wills"), n.records())
		}
	})
}

func TestOverdueWillsPassOnlyAMemoryAlarm(t *testing.T) {
	for alarm, want := range map[broker.Alarm]int{broker.MemoryAlarm: 1, broker.DiskAlarm: 0} {
		withNode(t, Settings{}, func(n *testNode) {
			n.bind("wills", "will", nil)
			n.broker.Alarms.Force(alarm, true)
			n.dial(v5).Connect(mqtttest.Packet{ClientID: "gone", CleanStart: true,
				Will: &mqtttest.Packet{Topic: "will", QoS: 1, Retain: true, Payload: "offline"}}).Close()
			if pass(9 * time.Minute); n.messages("wills") != 0 {
				t.Errorf("%s: the will has not waited", alarm)
			}
			if pass(2 * time.Minute); n.messages("wills") != want || n.records() != 1-want {
				t.Errorf("%s: got %d wills and %d records", alarm, n.messages("wills"), n.records())
			}
		})
	}
}

func TestDelayedWillIsAuthorizedWhenDue(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.addTakeoverUsers()
		n.bind("wills", "will", nil)
		limit := func(user, pattern string) {
			_, err := n.broker.Users.PutTopicPermission(n.t.Context(),
				meta.TopicPermission{VHost: "/", User: user, Exchange: "amq.topic", Write: pattern})
			n.must(err)
		}
		watcher := n.connect(v5, "watcher")
		watcher.Subscribe("will", 1)
		for _, id := range []string{"all", "nothing", "read", "read late"} {
			user, _, late := strings.Cut(id, " ")
			p := connectAs(user, true, 3600)
			p.ClientID, p.Will = id, &mqtttest.Packet{Topic: "will", Payload: id,
				Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, 60)}}
			if late { // CONNECT does not store this will
				limit(user, "^other")
			}
			c := n.dial(v5).Connect(p)
			limit(user, "^will")
			c.Close()
			pass(time.Second)
		}
		n.must(n.broker.Users.Delete(n.t.Context(), "nothing"))
		limit("read", "^other")
		pass(time.Minute)
		p := watcher.Receive() // the node closes a connection that reads nothing for another minute
		if pass(time.Minute); p.Payload != "all" || n.messages("wills") != 1 {
			t.Errorf("got %v and %d wills", p, n.messages("wills"))
		}
	})
}

func TestRecordsEndWithTheirSessions(t *testing.T) {
	withNode(t, Settings{MaxSessionExpiry: new(uint32(60))}, func(n *testNode) {
		clean := n.connect(v311, "clean")
		clean.Subscribe("other", 2)
		if n.broker.StateQueues.HasTable("/", broker.WillTable) {
			t.Error("a clean session without a will has created the table")
		}
		n.dial(v311).Connect(mqtttest.Packet{ClientID: "publisher"}).Close()
		c := n.dial(v311).Connect(mqtttest.Packet{ClientID: "subscriber"})
		c.Subscribe("t", 2)
		clean.Publish(mqtttest.Packet{Topic: "t", QoS: 2})
		c.Expect(mqtttest.Publish)
		c.Close()
		for _, want := range []int{2, 0} {
			if pass(time.Second); n.records() != want {
				t.Errorf("got %d records, want %d", n.records(), want)
			}
			pass(11 * time.Minute)
		}
	})
}

// tokenBackend permits everything until its token expires.
type tokenBackend struct {
	remoteBackend
	expires time.Time
}

func (b *tokenBackend) ExpiresAt() time.Time { return b.expires }

func (b *tokenBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	b.expires = time.Now().Add(time.Minute)
	return broker.NewExternalUser(a.User, nil, b), nil
}

func (b *tokenBackend) Authorize(_ context.Context, r broker.AccessRequest) error {
	if !time.Now().Before(b.expires) || r.Key == "forbidden" {
		return errors.New("denied")
	}
	return nil
}

func TestWillIsPublishedWhenTheTokenExpires(t *testing.T) {
	withAuthNode(t, Settings{}, &tokenBackend{}, func(n *testNode) {
		n.bind("wills", "#", nil)
		for _, id := range []string{"permitted", "forbidden"} {
			n.dial(v311).Connect(mqtttest.Packet{ClientID: id, CleanStart: true, Will: &mqtttest.Packet{Topic: id}})
			synctest.Wait()
		}
		if pass(2 * time.Minute); n.messages("wills") != 1 {
			t.Errorf("%d wills were published, want 1", n.messages("wills"))
		}
	})
}

// hangingBackend does not decide on the topic "slow".
type hangingBackend struct{ remoteBackend }

func (b hangingBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	return broker.NewExternalUser(a.User, nil, b), nil
}

func (hangingBackend) Authorize(ctx context.Context, r broker.AccessRequest) error {
	if r.Key == "slow" {
		<-ctx.Done()
	}
	return ctx.Err()
}

func TestDisconnectBehindAWaitingPublishWithdrawsTheWill(t *testing.T) {
	withAuthNode(t, Settings{}, hangingBackend{}, func(n *testNode) {
		n.bind("wills", "will", nil)
		c := n.dial(v311).Connect(mqtttest.Packet{ClientID: "c", CleanStart: true, Will: &mqtttest.Packet{Topic: "will"}})
		c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "slow"}, mqtttest.Packet{Type: mqtttest.Disconnect})
		synctest.Wait()
		if n.must(n.server.Acceptor.Shutdown(n.t.Context())); n.messages("wills") != 0 {
			t.Error("the will was published")
		}
	})
}
