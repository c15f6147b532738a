package mqtt

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// addTakeoverUsers adds users whose names say what they may do with queues. All may publish.
func (n *testNode) addTakeoverUsers() {
	_, err := n.broker.Import(n.t.Context(), []byte(`{"users": [{"name": "nothing", "password": "x", "tags": []},
		{"name": "read", "password": "x", "tags": []}, {"name": "all", "password": "x", "tags": []}],
		"permissions": [{"user": "nothing", "vhost": "/", "configure": "", "write": "amq.topic", "read": ""},
		{"user": "read", "vhost": "/", "configure": "", "write": "amq.topic", "read": ".*"},
		{"user": "all", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]}`))
	n.must(err)
}

func connectAs(user string, cleanStart bool, expiry uint32) mqtttest.Packet {
	p := resumeFor(expiry)
	p.UserName, p.Password, p.CleanStart = user, "x", cleanStart
	return p
}

func TestTakeoverNeedsPermissions(t *testing.T) {
	for _, tc := range []struct {
		holder, user                    string
		expiry                          uint32
		subscribes, cleanStart, allowed bool
	}{
		{holder: "all", user: "nothing"},
		{holder: "all", user: "nothing", cleanStart: true},
		{holder: "all", user: "nothing", subscribes: true},
		{holder: "all", user: "nothing", subscribes: true, expiry: 60},
		{holder: "all", user: "read", subscribes: true}, // the session would end with its connection
		{holder: "all", user: "read", subscribes: true, expiry: 60, cleanStart: true},
		{holder: "all", user: "read", subscribes: true, expiry: 60, allowed: true},
		{holder: "nothing", user: "read", cleanStart: true},
		{holder: "nothing", user: "all", cleanStart: true, allowed: true},
		{holder: "nothing", user: "nothing", cleanStart: true, allowed: true},
	} {
		withNode(t, Settings{}, func(n *testNode) {
			n.addTakeoverUsers()
			n.bind("wills", "will", nil)
			first := connectAs(tc.holder, true, tc.expiry)
			first.Will = &mqtttest.Packet{Topic: "will"}
			device := n.dial(v5).Connect(first)
			if tc.subscribes {
				device.Subscribe("a", 1)
			}
			ack := n.dial(v5).TryConnect(connectAs(tc.user, tc.cleanStart, tc.expiry))
			if pass(time.Minute); (ack.Code == 0) != tc.allowed || (n.messages("wills") == 1) != tc.allowed {
				n.t.Fatalf("%+v: got %v and %d wills", tc, ack, n.messages("wills"))
			}
			if !tc.allowed {
				if device.Publish(mqtttest.Packet{Topic: "will", QoS: 1}); wire.Code(ack.Code) != wire.NotAuthorized {
					t.Errorf("%+v: got %v", tc, ack)
				}
			}
		})
	}
}

func TestRefusedCleanStartKeepsTheUsersOwnConnection(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.addTakeoverUsers()
		n.storeSession()
		device := n.dial(v5).Connect(connectAs("read", false, 3600))
		device.Receive()
		if ack := n.dial(v5).TryConnect(connectAs("read", true, 0)); wire.Code(ack.Code) != wire.NotAuthorized {
			n.t.Fatalf("got %v", ack)
		}
		n.publishAMQP("a", "still connected")
		device.Receive()
	})
}

func TestAnotherUserCannotEndADelayedWill(t *testing.T) {
	for _, cleanStart := range []bool{false, true} {
		withNode(t, Settings{}, func(n *testNode) {
			n.addTakeoverUsers()
			n.bind("wills", "will", nil)
			p := connectAs("all", true, 3600)
			p.Will = &mqtttest.Packet{Topic: "will", Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, 60)}}
			n.dial(v5).Connect(p).Close()
			pass(time.Second)
			ack := n.dial(v5).TryConnect(connectAs("nothing", cleanStart, 0))
			early := n.messages("wills")
			if pass(2 * time.Minute); wire.Code(ack.Code) != wire.NotAuthorized || early != 0 || n.messages("wills") != 1 {
				t.Errorf("clean start %t: got %v, %d wills before the delay and %d after it", cleanStart, ack, early,
					n.messages("wills"))
			}
			n.dial(v5).Connect(connectAs("nothing", true, 0)) // the client ID is free again
		})
	}
}
