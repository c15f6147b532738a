package mgmt

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// electedCluster is a cluster in which this node believes that a given node leads all quorum queues.
type electedCluster struct {
	leaderlessCluster
	leader *uint64
}

func (c electedCluster) Leader(*meta.Queue) (uint64, bool) { return *c.leader, *c.leader < 2 }
func (electedCluster) IsHomeDown(*meta.Queue) bool         { return false }

// partPeer is a node that responds to every request with the same part of a list.
type partPeer struct{ part string }

func (p *partPeer) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{},
		Body: io.NopCloser(strings.NewReader(p.part))}, nil
}

// The nodes build their parts of a list at different moments, so they can disagree about a queue's leader.
func TestQueueIsListedOnceWhileItsLeaderChanges(t *testing.T) {
	const self, other, noLeader = 0, 1, 2
	leader, peer := uint64(noLeader), &partPeer{}
	s, stop := newMemoryServer(t, func(o *broker.Options) {
		o.Cluster = electedCluster{leader: &leader}
	})
	defer stop()
	for _, name := range []string{"test", "other"} {
		if _, err := s.opt.Broker.Nodes.Add(t.Context(), name, ""); err != nil {
			t.Fatal(err)
		}
	}
	requestAsGuest(t, s, "PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`)
	s.opt.Peers = peer
	const without, with = `{"Total":0,"Found":0}` + "\n", `{"Total":1,"Found":1}` + "\n" + `{"p":"/\u0000q"}` + "\n" + `{"name":"q"}` + "\n"
	for _, leader = range []uint64{self, other, noLeader} {
		for _, peer.part = range []string{without, with} {
			if got := requestAsGuest(t, s, "GET", "/api/queues?columns=name", ""); got != `[{"name":"q"}]` {
				t.Errorf("with the leader %d and the part %q, the list is %s", leader, peer.part, got)
			}
		}
	}
	leader, peer.part = other, `{"Total":1,"Found":0}`+"\n" // the peer has the queue, but does not send its row
	if got := requestAsGuest(t, s, "GET", "/api/queues?columns=name", ""); got != `[]` {
		t.Errorf("with an incomplete part, the list is %s", got)
	}
}
