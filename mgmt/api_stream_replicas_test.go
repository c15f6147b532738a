package mgmt

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/protocol/frontend"
)

type ignoredEvents struct{}

func (ignoredEvents) SetActive(uint64, bool) {}
func (ignoredEvents) Ended(error)            {}

// A standalone node has the only replica of each stream.
func TestStreamReplicaRoutes(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.addStreamUsers()
		ts.do("PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		ts.do("PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`)
		const stream, replicas = "/api/leveret/queues/%2F/s/replicas", "/api/queues/quorum/%2F/s/replicas/"
		self := `{"node":"` + ts.nodeName() + `"}`
		ts.checkCalls([]streamCall{
			{"guest", "GET", stream, "", 200, `"membership":"voter","epoch":1,"offset":-1,"committed_offset":-1,"first_offset":0,"readers":0`},
			{"guest", "POST", "/api/exchanges/%2F/amq.default/publish", `{"routing_key":"s","payload":"x","payload_encoding":"string","properties":{}}`, 200, "true"},
			{"guest", "GET", stream, "", 200, `"offset":0,`},
			{"app", "GET", stream, "", 401, ""},
			{"guest", "GET", "/api/leveret/queues/%2F/q/replicas", "", 400, "not a stream"},
			{"guest", "GET", "/api/leveret/queues/%2F/missing/replicas", "", 404, ""},
			{"guest", "POST", stream + "/restart", "{}", 200, `{"leader":"` + ts.nodeName() + `"}`},
			{"guest", "POST", stream + "/restart", `{"node":"other@host"}`, 503, "has no replica"},
			{"guest", "POST", replicas + "add", self, 503, "not_quorum_queue"},
			{"guest", "POST", replicas + "add?type=stream", self, 204, ""},
			{"guest", "POST", replicas + "add?type=stream", `{"node":"other@host"}`, 503, "node_not_running"},
			{"guest", "POST", replicas + "add?type=classic", self, 400, "must be quorum or stream"},
			{"guest", "DELETE", replicas + "delete?type=stream", self, 503, "last_node"},
			{"guest", "POST", "/api/queues/quorum/%2F/q/replicas/add?type=stream", self, 400, "not a stream"},
		})
	})
}

func TestResetOffset(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.addStreamUsers()
		ts.do("PUT", "/api/permissions/v/guest", `{"configure":".*","write":".*","read":".*"}`)
		ts.do("PUT", "/api/queues/v/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		st := ts.opt.Broker.Views.QueueRefs(allVHosts)[0].Stream()
		session, err := st.Connect(ts.t.Context(), ignoredEvents{})
		if err != nil {
			ts.t.Fatal(err)
		}
		defer session.Close()
		session.StoreOffset("billing", 7)
		expect := func(offsets string) {
			ts.t.Helper()
			ts.checkCalls([]streamCall{{"guest", "GET", "/api/stream/v/s/tracking", "", 200, offsets}})
		}
		const reset, billing = "/api/leveret/queues/v/s/reset-offset", `{"reference":"billing"}`
		ts.checkCalls([]streamCall{
			{"app", "POST", reset, billing, 401, ""},
			{"guest", "POST", reset, `{"reference":"other"}`, 400, "There is no stored offset"},
			{"guest", "POST", reset, `{"reference":"` + strings.Repeat("n", 256) + `"}`, 400, "255 bytes"},
			{"guest", "POST", "/api/leveret/queues/v/missing/reset-offset", billing, 404, ""},
		})
		expect(`{"billing":7}`)
		ts.checkCalls([]streamCall{{"guest", "POST", reset, billing, 204, ""}})
		expect(`{"billing":0}`)
	})
}

// The statistics of a stream include its stream protocol consumers, so they must not count twice.
func TestStreamReplicaCountsEachReaderOnce(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		conn := streamConnection("g", "guest", "/", "s")
		conn.Stream.Consumers[0].Active = true
		ts.opt.Clients = &fixedConnections{all: []frontend.ConnectionView{conn}}
		ts.opt.Broker.Views.QueueRefs(allVHosts)[0].Stream().CountConsumers(1)
		ts.checkCalls([]streamCall{{"guest", "GET", "/api/leveret/queues/%2F/s/replicas", "", 200, `"readers":1,`}})
	})
}
