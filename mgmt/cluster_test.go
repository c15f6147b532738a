package mgmt

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"testing"
	"time"
)

// fakePeers simulates unreachable nodes. Requests to a node in the map fail immediately, and
// requests to any other node hang.
type fakePeers map[string]*Server

func (p fakePeers) RoundTrip(r *http.Request) (*http.Response, error) {
	if p[r.Host] == nil {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return nil, errors.New("the node is down")
}

// TestUnresponsiveNodeIsReportedDown checks that no request waits longer than a second for an
// unresponsive node, and that the node is reported as not running.
func TestUnresponsiveNodeIsReportedDown(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		for _, name := range []string{"test", "frozen", "down"} {
			if _, err := ts.opt.Broker.Nodes.Add(ts.t.Context(), name, ""); err != nil {
				t.Fatal(err)
			}
		}
		ts.opt.Peers = fakePeers{"down": ts.Server}
		for path, want := range map[string]string{
			"/api/nodes?columns=name,running":             `[{"name":"down","running":false},{"name":"frozen","running":false},{"name":"test","running":true}]`,
			"/api/nodes/frozen?columns=running":           `{"running":false}`,
			"/api/nodes/frozen/memory":                    `{"memory":"not_available"}`,
			"/api/healthchecks/node/frozen":               `{"status":"failed","reason":"nodedown"}`,
			"/api/queues":                                 `[]`,
			"/api/overview?columns=queue_totals.messages": `{"queue_totals":{"messages":0}}`,
			"/api/vhosts?columns=cluster_state":           `[{"cluster_state":{"test":"running"}}]`,
			"/api/connections/nobody":                     `Not Found`,
			"/api/leveret/attention":                      `"text":"2 of 3 cluster nodes are unreachable: down, frozen. Without a majority`,
		} {
			c, before := ts.dial(), time.Now()
			go send(c, "GET "+path+asGuest+"Connection: close\r\n\r\n")
			got, err := io.ReadAll(c)
			if err != nil || !strings.Contains(string(got), want) || time.Since(before) > peerAckTimeout {
				t.Errorf("%s: %v after %v, want %s: %s", path, err, time.Since(before), want, got)
			}
		}
	})
}

// TestUnreachableNodesAreReported checks that unreachable nodes produce a finding, which keeps its
// start time.
func TestUnreachableNodesAreReported(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		for _, name := range []string{"test", "frozen", "down"} {
			if _, err := ts.opt.Broker.Nodes.Add(ts.t.Context(), name, ""); err != nil {
				t.Fatal(err)
			}
		}
		ts.opt.Peers = fakePeers{"down": ts.Server}
		want := []string{"bad nodes_away"}
		if got := summarizeFindings(ts.findings()); !slices.Equal(got, want) {
			t.Errorf("findings are %q, want %q", got, want)
		}
		started := ts.opt.Broker.Now()
		<-time.After(time.Hour)
		var w struct {
			Problems int
			Missing  []string
			Findings []struct {
				Code  string
				Since int64
			}
		}
		if err := json.Unmarshal(ts.do("GET", "/api/leveret/watch?once=true", "").Body.Bytes(), &w); err != nil {
			t.Fatal(err)
		}
		if w.Problems != 1 || len(w.Findings) != 1 || !slices.Equal(w.Missing, []string{"down", "frozen"}) {
			t.Fatalf("watch response is %+v", w)
		}
		if since := time.UnixMilli(w.Findings[0].Since); since.After(started) {
			t.Errorf("outage starts at %v, want no later than %v", since, started)
		}
	})
}

// stallingPeer is a node that sends part of a response slowly and then stalls.
type stallingPeer struct{}

func (stallingPeer) RoundTrip(r *http.Request) (*http.Response, error) {
	trace := httptrace.ContextClientTrace(r.Context())
	if err := trace.Got1xxResponse(http.StatusProcessing, nil); err != nil {
		return nil, err
	}
	local, remote := io.Pipe()
	go func() { // exits when the request is cancelled
		for range 10 {
			<-time.After(peerStallTimeout - time.Second)
			_, _ = io.WriteString(remote, "more ")
		}
		<-r.Context().Done()
		_ = remote.CloseWithError(r.Context().Err())
	}()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: local}, nil
}

// TestStalledPeerResponseIsAborted checks that a peer's response may be slow, but is aborted when
// it stops making progress.
func TestStalledPeerResponseIsAborted(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		for _, name := range []string{"test", "stuck"} {
			if _, err := ts.opt.Broker.Nodes.Add(ts.t.Context(), name, ""); err != nil {
				t.Fatal(err)
			}
		}
		ts.opt.Peers = stallingPeer{}
		c, before := ts.dial(), time.Now()
		go send(c, "GET /api/nodes/stuck"+asGuest+"Connection: close\r\n\r\n")
		got, err := io.ReadAll(c)
		if err != nil || strings.HasSuffix(string(got), "0\r\n\r\n") {
			t.Errorf("the response was not truncated: %q, %v", got, err)
		}
		if took, want := time.Since(before), 10*(peerStallTimeout-time.Second)+peerStallTimeout; took != want {
			t.Errorf("response aborted after %v, want %v", took, want)
		}
	})
}

// TestAddSamplesInterpolates checks that nodes with constant rates sum to a smooth history,
// although they sample at different times.
func TestAddSamplesInterpolates(t *testing.T) {
	history := func(times ...int64) (l list) {
		for _, at := range times {
			l = append(l, object{{"sample", at / 10}, {"timestamp", at}}) // 100 per second
		}
		return l
	}
	own := history(20_000, 15_000, 10_000, 5_000, 1_000)
	for name, c := range map[string]struct {
		remote list
		want   string
	}{
		// the peer started after our first sample
		"interleaved":         {history(20_003, 18_000, 13_000, 8_000, 3_000), "3999 3000 2000 1000 100"},
		"at the same time":    {own, "4000 3000 2000 1000 200"},
		"a little earlier":    {history(19_990, 14_000), "3999 3000 1000 500 100"},
		"peer has no samples": {nil, "2000 1500 1000 500 100"},
	} {
		var got []string
		for _, s := range addSamples(own, c.remote) {
			got = append(got, fmt.Sprint(member(s, "sample")))
		}
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s: %s, want %s", name, text, c.want)
		}
	}
}
