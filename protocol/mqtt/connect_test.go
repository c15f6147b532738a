package mqtt

import (
	"context"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/queue"
)

const sessionQueue = "mqtt-subscription-cqos1"

// resumeFor returns the CONNECT that resumes the session of client "c".
func resumeFor(seconds uint32) mqtttest.Packet {
	return mqtttest.Packet{ClientID: "c",
		Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, seconds)}}
}

// storeSession leaves a session of client "c" that has one message and expires after an hour.
func (n *testNode) storeSession() {
	c := n.dial(v5).Connect(resumeFor(3600))
	c.Subscribe("a", 1)
	c.Disconnect()
	n.connect(v5, "pub").Publish(mqtttest.Packet{Topic: "a", QoS: 1})
}

type idleSink struct{}

func (idleSink) Deliver([]queue.Delivery) int { return 0 }
func (idleSink) Cancelled()                   {}
func (idleSink) Admit() bool                  { return true }

func TestRefusedConnectKeepsTheSession(t *testing.T) {
	for expiry := range uint32(2) {
		withNode(t, Settings{}, func(n *testNode) {
			n.storeSession()
			// The exclusive consumer stands for any cause that makes the queue unavailable, such as an election.
			other, err := n.session.Consume(sessionQueue, queue.ConsumerOptions{Exclusive: true, Sink: idleSink{}})
			n.must(err)
			if ack := n.dial(v5).TryConnect(resumeFor(expiry)); ack.Code < 0x80 {
				n.t.Fatalf("got %v, want a refusal", ack)
			}
			n.session.Release(other)
			if pass(time.Minute); n.messages(sessionQueue) != 1 {
				t.Errorf("a refused CONNECT with an expiry of %d s has ended the session", expiry)
			}
		})
	}
}

func TestChangingTheExpiryNeedsConfigurePermission(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.storeSession()
		_, err := n.broker.Import(n.t.Context(), []byte(`{"users": [{"name": "reader", "password": "x", "tags": []}],
			"permissions": [{"user": "reader", "vhost": "/", "configure": "", "write": "", "read": ".*"}]}`))
		n.must(err)
		for _, expiry := range []uint32{0, 1, 3600, 7200} {
			p := resumeFor(expiry)
			p.UserName, p.Password = "reader", "x"
			c := n.dial(v5).Connect(p)
			if got := c.Connack.Properties.Get(mqtttest.SessionExpiry).Int; got != 3600 {
				t.Errorf("asked for %d s and got %d s, want the stored expiry", expiry, got)
			}
			c.Disconnect(mqtttest.Int(mqtttest.SessionExpiry, 0))
			if pass(time.Minute); n.messages(sessionQueue) != 1 {
				n.t.Fatalf("the session has ended after a CONNECT with an expiry of %d s", expiry)
			}
		}
	})
}

// remoteBackend permits everything, but like any backend on the network it cannot be asked after ctx has ended.
type remoteBackend struct{}

func (b remoteBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	return broker.NewExternalUser(a.User, nil, b), nil
}
func (remoteBackend) Authorize(ctx context.Context, _ broker.AccessRequest) error { return ctx.Err() }
func (remoteBackend) NonBlocking() bool                                           { return false }
func (remoteBackend) ExpiresAt() time.Time                                        { return time.Time{} }
func (remoteBackend) Renew(context.Context, string) error                         { return nil }
func (remoteBackend) ClearCache()                                                 {}
func (remoteBackend) Close()                                                      {}

func TestWillIsAuthorizedDuringShutdown(t *testing.T) {
	withAuthNode(t, Settings{}, remoteBackend{}, func(n *testNode) {
		n.bind("wills", "will", nil)
		n.dial(v311).Connect(mqtttest.Packet{ClientID: "c", CleanStart: true, Will: &mqtttest.Packet{Topic: "will"}})
		n.must(n.server.Acceptor.Shutdown(n.t.Context()))
		if got := n.messages("wills"); got != 1 {
			t.Errorf("%d wills were published, want 1", got)
		}
	})
}
