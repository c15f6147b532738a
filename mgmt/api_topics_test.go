package mgmt

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

func TestTopicRoutes(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.addStreamUsers()
		ts.do("PUT", "/api/permissions/v/guest", `{"configure":".*","write":".*","read":".*"}`)
		ts.do("PUT", "/api/permissions/v/app", `{"configure":"^$","write":"^$","read":"^t-0$"}`)
		ts.do("PUT", "/api/stream/super-streams/v/t", `{"partitions":2,"arguments":{"max-age":"1h"}}`)
		ts.do("POST", "/api/definitions/v", `{"queues":[{"name":"t","durable":true,"arguments":{"x-queue-type":"stream"}}]}`)
		start := time.Now().UnixMilli()
		for i := range 4 {
			ts.do("POST", "/api/exchanges/v/t/publish",
				fmt.Sprintf(`{"routing_key":"%d","payload":"m%d","payload_encoding":"string","properties":{}}`, i%2, i))
			time.Sleep(time.Millisecond)
			synctest.Wait()
		}
		const all, one = "/api/leveret/streams", "/api/leveret/streams/v/t"
		ts.checkCalls([]streamCall{
			{"app", "GET", all + "?columns=super_stream,messages,lag", "", 200, `[{"super_stream":true,"messages":4,"lag":null},{"super_stream":false,"messages":0,"lag":null}]`},
			{"mon", "GET", all, "", 200, `[]`},
			{"mon", "GET", one, "", 401, ``},
			{"app", "GET", one, "", 200, `"retention":{"max_age_ms":3600000,"max_bytes":null,"mixed":false,"compacted":false}`},
			{"app", "GET", one + "?super_stream=false", "", 200, `"partition_count":1`},
			{"app", "GET", one + "?super_stream=no", "", 400, `true or false`},
			{"guest", "GET", one + "/messages?limit=1", "", 200, `"payload":"m3"`},
			{"guest", "GET", fmt.Sprint(one, "/messages?limit=1&until=", start+1), "", 200, `"payload":"m1"`},
			{"app", "GET", one + "/messages?text=m3", "", 200, `{"items":[],"next":null,"scanned":2,"unavailable":[],"refused":[1]}`},
			{"app", "GET", one + "/messages?before=1-2", "", 400, `value of next`},
			{"app", "GET", one + "/messages?partition=2", "", 400, `from 0 to 1`},
			{"app", "GET", one + "/messages?limit=0", "", 400, `at least 1`},
			{"app", "GET", one + "/messages?limit=-1", "", 400, `at least 1`},
			{"app", "PUT", one + "/config", `{"config":{"segment.ms":"1"}}`, 401, ``},
			{"guest", "PUT", one + "/config", `{"config":{"retention.ms":"7 days"}}`, 400, `a duration such as 7d`},
			{"guest", "PUT", one + "/config", `{"config":{"segment":"1"}}`, 400, `unknown key`},
			{"guest", "PUT", one + "/config", `{"config":{"segment.ms":"1","flush.ms":null}}`, 204, ``},
			{"guest", "PUT", one + "/config?super_stream=false", `{"config":{"retention.ms":"1"}}`, 400, `same name`},
			{"guest", "GET", one + "/config?super_stream=false", "", 400, `same name`},
			{"guest", "PUT", one + "/partitions?super_stream=false", `{"partitions":3}`, 400, `same name`},
			{"guest", "GET", one + "/config?super_stream=true", "", 200, `segment.ms`},
			{"guest", "PUT", "/api/queues/v/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`, 201, ``},
			{"guest", "PUT", all + "/v/s/config?super_stream=true", `{"config":{"retention.ms":"1"}}`, 404, ``},
			{"guest", "PUT", all + "/v/s/config?super_stream=false", `{"config":{"cleanup.policy":"compact"}}`, 204, ``},
			{"guest", "GET", all + "/v/s", "", 200, `"compacted":true`},
			{"app", "GET", one + "/config", "", 200, `{"config":{"segment.ms":"1"},"legacy":false`},
			{"app", "PUT", one + "/partitions", `{"partitions":3}`, 401, ``},
			{"guest", "PUT", one + "/partitions", `{"partitions":2}`, 400, `already has 2`},
			{"guest", "PUT", one + "/partitions", `{"partitions":1001}`, 400, `1 to 1000`},
			{"guest", "PUT", one + "/partitions", `{"partitions":3}`, 204, ``},
			{"guest", "PUT", "/api/policies/v/p", `{"pattern":"t-2","definition":{"max-length-bytes":9000}}`, 201, ``},
			{"guest", "DELETE", "/api/queues/v/t-1", "", 204, ``},
			{"app", "GET", one, "", 200, `"mixed":true`},
			{"app", "GET", one, "", 200, `"availability":"down","partition_count":3,"partitions_missing":1`},
			{"guest", "GET", one + "/messages", "", 200, `"unavailable":[1]`},
			{"guest", "PUT", "/api/queues/v/t-3", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`, 201, ``},
			{"app", "GET", one, "", 200, `{"partition":3,"availability":"missing"}`},
		})
	})
}

func TestPartitionWindowIsLimitedInBytes(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const count, budget = 20, 350
		ts.do("PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		for i := range count {
			ts.do("POST", "/api/exchanges/%2F/amq.default/publish",
				fmt.Sprintf(`{"routing_key":"s","payload":"%0100d","payload_encoding":"string","properties":{}}`, i))
		}
		s, err := ts.opt.Broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/"})
		if err != nil {
			ts.t.Fatal(err)
		}
		defer s.Close()
		r := &partitionReader{end: count, size: maxTopicWindow}
		if r.q, err = s.LocalQueue("s", broker.Read); err != nil {
			ts.t.Fatal(err)
		}
		q := &topicQuery{BrowseOptions: queue.BrowseOptions{Bytes: budget, Truncate: -1}}
		for want := count - 1; want >= 0; want-- {
			if bytes := 0; len(r.window) == 0 {
				if err := r.fill(ts.t.Context(), q, &bytes); err != nil || bytes > budget {
					ts.t.Fatalf("the window has %d bytes (error: %v), want at most %d", bytes, err, budget)
				}
			}
			if at, _ := r.pop(); at.Offset != uint64(want) {
				ts.t.Fatalf("got offset %d, want %d", at.Offset, want)
			}
		}
	})
}

// TestTopicPageEndsAtFirstStop covers a node that has given up its search before reaching another node's match.
func TestTopicPageEndsAtFirstStop(t *testing.T) {
	newer, older := topicItem{At: topicPosition{Time: 9}}, topicItem{At: topicPosition{Time: 1}}
	page := mergeTopicPages(map[string]*topicPage{"a": {Items: []topicItem{newer, older}},
		"b": {Items: []topicItem{newer}, Stop: &topicPosition{Time: 5}}}, 50)
	if len(page.Items) != 1 || page.Items[0].At != newer.At || page.Stop.Time != 5 {
		t.Errorf("got %+v", page)
	}
}

func TestLagHistoryIsBounded(t *testing.T) {
	var h lagHistory
	groups := map[groupKey]*groupLag{}
	for i := range maxLagSeries + 1 {
		groups[groupKey{Name: strconv.Itoa(i)}] = &groupLag{Partitions: 1}
	}
	if h.record(0, groups); len(h.series) != maxLagSeries {
		t.Errorf("%d series, want %d", len(h.series), maxLagSeries)
	}
	if h.record(lagRetention.Milliseconds(), nil); len(h.series) > 0 {
		t.Errorf("%d series have not expired", len(h.series))
	}
}
