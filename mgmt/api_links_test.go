package mgmt

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/service/link"
)

const localShovel = `{"src-uri":"amqp://","src-queue":"a","dest-uri":"amqp://","dest-queue":"b"}`

// newLinkServer returns a Server whose link manager is not started, so that the states of its links do not change.
func newLinkServer(t *testing.T, m broker.Meta, plugins link.Plugins) *Server {
	t.Helper()
	s, stop := newMemoryServer(t, func(o *broker.Options) { o.Meta = m })
	t.Cleanup(stop)
	links, err := link.NewManager(link.Options{Broker: s.opt.Broker, Logger: s.opt.Logger, Plugins: plugins,
		Clients: new(frontend.Registry)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { links.Close(context.Background()) })
	links.Refresh(t.Context())
	s.opt.Links, s.feed.links = links, links
	return s
}

// expect sends a request as the operator, and checks the status and a part of the response.
func (s *Server) expect(t *testing.T, method, path, body string, status int, part string) {
	t.Helper()
	if w := s.asOperator(t, method, path, []byte(body)); w.Code != status || !strings.Contains(w.Body.String(), part) {
		t.Errorf("%s %s: %d %s, want %d with %s", method, path, w.Code, w.Body, status, part)
	}
}

// earlierMeta stores metadata as an earlier build does, which writes no link records.
type earlierMeta struct{ changes []meta.Change }

func (m *earlierMeta) Commit(all []meta.Change) error {
	for _, c := range all {
		if !bytes.Contains(c.Key, []byte("internal-link")) {
			m.changes = append(m.changes, c)
		}
	}
	return nil
}

func (m *earlierMeta) Load(use func(key, value []byte) error) (err error) {
	for _, c := range m.changes {
		err = errors.Join(err, use(c.Key, c.Value))
	}
	return err
}

func TestResumeStartsLinksThatHaveNeverRun(t *testing.T) {
	stored := &earlierMeta{}
	newLinkServer(t, stored, link.Plugins{}).expect(t, "POST", "/api/definitions", `{
		"users":[{"name":"mon","password":"mon","tags":"monitoring"}],
		"permissions":[{"user":"mon","vhost":"/","configure":".*","write":".*","read":".*"}],
		"exchanges":[{"vhost":"/","name":"fx","type":"topic","durable":true}],
		"policies":[{"vhost":"/","name":"p","pattern":"^fx$","definition":{"federation-upstream":"u"}}],
		"parameters":[{"component":"shovel","vhost":"/","name":"s","value":`+localShovel+`},
			{"component":"federation-upstream","vhost":"/","name":"u","value":{"uri":"amqp://"}}]}`, 204, "")
	s := newLinkServer(t, stored, link.Plugins{Shovel: true, Federation: true})
	for list, link := range map[string]string{
		"/api/shovels": "shovel/%2F/s", "/api/federation-links": "federation-upstream/%2F/u",
	} {
		s.expect(t, "GET", list+"?columns=link_state", "", 200, `[{"link_state":"paused"}]`)
		s.expect(t, "GET", list, "", 200, "the link has never run")
		s.expect(t, "PUT", "/api/leveret/links/"+link+"/resume", "", 204, "")
		s.expect(t, "GET", list+"?columns=link_state", "", 200, `[{"link_state":"starting"}]`)
	}
}

// linkPeers simulates the nodes "owner", which runs a link, "old", which has no linksPath, and "down".
type linkPeers struct {
	status    link.Status
	restarted []link.Key
}

func (p *linkPeers) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch {
	case r.Host == "down":
		return nil, errors.New("the node is down")
	case r.Host == "old" || r.URL.Path != PeerPath+linksPath:
		http.NotFound(w, r)
	case r.Method == http.MethodGet:
		writePeerResponse(w, []link.Status{p.status})
	default:
		var key link.Key
		if err := json.NewDecoder(r.Body).Decode(&key); err != nil {
			return nil, err
		}
		p.restarted = append(p.restarted, key)
	}
	return w.Result(), nil
}

func TestLinksOfPeers(t *testing.T) {
	s := newLinkServer(t, brokertest.NoMeta{}, link.Plugins{Shovel: true})
	s.expect(t, "PUT", "/api/parameters/shovel/%2F/s", `{"value":`+localShovel+`}`, 201, "")
	for _, name := range []string{"test", "owner", "old", "down"} {
		if _, err := s.opt.Broker.Nodes.Add(t.Context(), name, ""); err != nil {
			t.Fatal(err)
		}
	}
	peers := &linkPeers{status: link.Status{Key: link.Key{Kind: link.DynamicShovel, VHost: "/", Name: "s"},
		Node: "owner", State: link.Blocked, Since: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Remaining: 5, Pending: 2}}
	s.opt.Peers = peers
	s.expect(t, "GET", "/api/shovels?columns=node,timestamp,remaining,remaining_unacked,state,blocked_status", "", 200,
		`[{"node":"owner","timestamp":"2026-01-02 3:04:05","remaining":3,"remaining_unacked":5,"state":"running",`+
			`"blocked_status":"blocked"}]`)
	s.expect(t, "DELETE", "/api/shovels/vhost/%2F/s/restart", "", 204, "")
	if !slices.Equal(peers.restarted, []link.Key{peers.status.Key}) {
		t.Errorf("the owner was told to restart %v", peers.restarted)
	}
	peers.status.Node = "down"
	s.expect(t, "DELETE", "/api/shovels/vhost/%2F/s/restart", "", 503, "node down is unreachable")
	s.expect(t, "DELETE", "/api/shovels/vhost/%2F/s", "", 204, "")
	s.expect(t, "GET", "/api/shovels", "", 200, "[]") // although the owner still reports it
}

func TestNodeWithoutPluginsAnswersPeers(t *testing.T) {
	peers := httptest.NewServer(newLinkServer(t, brokertest.NoMeta{}, link.Plugins{}).PeerHandler())
	defer peers.Close()
	for _, c := range []struct{ method, body, want string }{
		{"GET", "", "200 []"}, {"POST", `{"Name":"s"}`, "200 false"}, {"POST", "{", "400 "},
	} {
		r, _ := http.NewRequestWithContext(t.Context(), c.method, peers.URL+PeerPath+linksPath,
			strings.NewReader(c.body))
		resp, err := peers.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if got := fmt.Sprintf("%d %s", resp.StatusCode, body); errors.Join(err, resp.Body.Close()) != nil ||
			!strings.HasPrefix(got, c.want) {
			t.Errorf("%s %s: %s %v, want %s", c.method, c.body, got, err, c.want)
		}
	}
}

func TestLinkStateFindings(t *testing.T) {
	now := time.Now()
	shovel := func(name string, state link.State, reason string, age time.Duration) link.Status {
		return link.Status{Key: link.Key{Kind: link.DynamicShovel, VHost: "v", Name: name}, State: state, Reason: reason,
			Since: now.Add(-age)}
	}
	federated := func(name, upstream string) link.Status {
		return link.Status{Key: link.Key{Kind: link.FederatedQueue, VHost: "v", Name: name, Upstream: upstream},
			State: link.Failed, Reason: "no " + name}
	}
	var got []string
	for _, f := range linkStateFindings([]link.Status{
		shovel("a", link.Running, "", time.Hour), shovel("b", link.Starting, "", time.Hour),
		shovel("c", link.Blocked, "alarm", time.Second), shovel("d", link.Blocked, "alarm", linkBlockedThreshold),
		shovel("e", link.Failed, "refused", 0), shovel("f", link.Failed, "refused", 0), shovel("g", link.Stopped, "bad", 0),
		shovel("h", link.Waiting, "no leader", 0), federated("q1", "u"), federated("q2", "u"), federated("q1", "w"),
	}, now) {
		got = append(got, fmt.Sprintf("%s %s %t: %s", f.Code, f.Severity, !f.Delayed, f.Describe().Text))
	}
	slices.Sort(got)
	if want := []string{
		`link_blocked warn true: shovel "d" in virtual host "v" is blocked: alarm`,
		`link_failed bad true: shovel "e" in virtual host "v" and 1 more are failing: refused`,
		`link_failed bad true: the federation link from upstream "u" to queue "q1" in virtual host "v" and 1 more are failing: no q1`,
		`link_failed bad true: the federation link from upstream "w" to queue "q1" in virtual host "v" is failing: no q1`,
		`link_stopped bad true: shovel "g" in virtual host "v" is stopped: bad`,
		`link_waiting warn false: shovel "h" in virtual host "v" is not running on any node: no leader`,
	}; !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestFederationPolicyFindings(t *testing.T) {
	s := newLinkServer(t, brokertest.NoMeta{}, link.Plugins{Federation: true})
	s.expect(t, "PUT", "/api/parameters/federation-upstream/%2F/u", `{"value":{"uri":"amqp://"}}`, 201, "")
	s.expect(t, "PUT", "/api/parameters/federation-upstream-set/%2F/good", `{"value":[{"upstream":"u"}]}`, 201, "")
	s.expect(t, "PUT", "/api/parameters/federation-upstream-set/%2F/bad", `{"value":[{"upstream":"x"}]}`, 201, "")
	for definition, hasNoEffect := range map[string]bool{
		`"max-length":1`: false, `"federation-upstream":"u"`: false, `"federation-upstream":"x"`: true,
		`"federation-upstream-set":"all"`: false, `"federation-upstream-set":"good"`: false,
		`"federation-upstream-set":"bad"`: true, `"federation-upstream-set":"none"`: true,
		`"federation-upstream-pattern":"^u"`: false, `"federation-upstream-pattern":"^x"`: true,
		`"federation-upstream-pattern":"("`: true,
	} {
		if w := s.asOperator(t, "PUT", "/api/policies/%2F/p", []byte(`{"pattern":"^f","definition":{`+definition+`}}`)); w.Code >= 300 {
			t.Fatalf("%s: %d %s", definition, w.Code, w.Body)
		}
		found := (&diagnosis{diagnoser: s.feed.diagnoser}).linkFindings()
		if len(found) > 0 != hasNoEffect || hasNoEffect && !strings.HasSuffix(found[0].Describe().Text, "names no existing upstream") {
			t.Errorf("%s: %+v", definition, found)
		}
	}
}

// The manager is not started, so only the list itself can load the change.
func TestLinkListFollowsEachChange(t *testing.T) {
	s := newLinkServer(t, new(earlierMeta), link.Plugins{Shovel: true})
	s.expect(t, "PUT", "/api/parameters/shovel/%2F/s", `{"value":`+localShovel+`}`, 201, "")
	s.expect(t, "GET", "/api/shovels?columns=name", "", 200, `[{"name":"s"}]`)
	s.expect(t, "DELETE", "/api/parameters/shovel/%2F/s", "", 204, "")
	s.expect(t, "GET", "/api/shovels?columns=name", "", 200, `[]`)
}
