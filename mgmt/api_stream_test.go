package mgmt

import (
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// fixedConnections is a list of connections that records which of them are closed.
type fixedConnections struct {
	frontend.Registry
	all    []frontend.ConnectionView
	closed []string
}

func (f *fixedConnections) Connections() []frontend.ConnectionView { return f.all }

func (f *fixedConnections) Connection(name string) *frontend.ConnectionView {
	for _, v := range f.all {
		if v.Name == name {
			return &v
		}
	}
	return nil
}

func (f *fixedConnections) Channels() (all []*frontend.ChannelView) {
	for _, v := range f.all {
		if v.Stream != nil {
			all = append(all, v.Stream.Channel(&v))
		}
	}
	return all
}

func (f *fixedConnections) CloseConnection(name, reason string) bool {
	f.closed = append(f.closed, name+": "+reason)
	return true
}

// streamConnection returns a connection with one publisher and one consumer on a stream.
func streamConnection(name, user, vhost, stream string) frontend.ConnectionView {
	return frontend.ConnectionView{Name: name, User: user, VHost: vhost, Protocol: frontend.StreamProtocol,
		Peer: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9}, Stream: &frontend.StreamClientsView{
			Publishers: []frontend.StreamPublisherView{{ID: 1, Stream: stream, Reference: "p", Published: 5,
				Confirmed: 4, Errored: 1}},
			Consumers: []frontend.StreamConsumerView{{ID: 2, Stream: stream, Credits: 10, Consumed: 3, Offset: 2,
				ActivityStatus: "waiting", Group: "g", Properties: message.Table{{Name: "name", Value: "g"}}}},
		}}
}

// streamCall is a request by a user whose password is the username, and the expected response.
type streamCall struct {
	user, method, path, body string
	status                   int
	want                     string // part of the response body
}

func (ts *testServer) checkCalls(calls []streamCall) {
	ts.t.Helper()
	for _, c := range calls {
		r := httptest.NewRequestWithContext(ts.t.Context(), c.method, c.path, strings.NewReader(c.body))
		r.SetBasicAuth(c.user, c.user)
		w := httptest.NewRecorder()
		ts.Handler().ServeHTTP(w, r)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			ts.t.Errorf("%s %s as %s: %d %s, want %d %s", c.method, c.path, c.user, w.Code, w.Body, c.status, c.want)
		}
	}
}

// addStreamUsers creates the virtual host v, the user app with permissions on names that start with
// "app" in v, and the monitoring user mon without permissions.
func (ts *testServer) addStreamUsers() {
	ts.do("PUT", "/api/vhosts/v", "")
	ts.do("PUT", "/api/users/app", `{"password":"app","tags":"management"}`)
	ts.do("PUT", "/api/users/mon", `{"password":"mon","tags":"monitoring"}`)
	ts.do("PUT", "/api/permissions/v/app", `{"configure":"^app","write":"^app","read":"^app"}`)
}

func TestStreamClientRoutes(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.addStreamUsers()
		for _, path := range []string{"%2F/s", "v/app", "v/idle"} {
			ts.do("PUT", "/api/queues/"+path, `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		}
		conns := &fixedConnections{all: []frontend.ConnectionView{streamConnection("a", "app", "v", "app"),
			{Name: "amqp", User: "guest", VHost: "/"}, streamConnection("g", "guest", "/", "s")}}
		ts.opt.Clients = conns
		const details = `"queue":{"vhost":"v","name":"app"},` +
			`"connection_details":{"name":"a","peer_host":"127.0.0.1","peer_port":9,"user":"app","node":"test"},`
		ts.checkCalls([]streamCall{
			{"mon", "GET", "/api/stream/connections?columns=name", "", 200, `[{"name":"a"},{"name":"g"}]`},
			{"mon", "GET", "/api/stream/connections/v?columns=name", "", 200, `[{"name":"a"}]`},
			{"mon", "GET", "/api/stream/connections?page=2&page_size=1&columns=name", "", 200, `"items":[{"name":"g"}]`},
			{"app", "GET", "/api/stream/connections?columns=name", "", 200, `[{"name":"a"}]`},
			{"app", "GET", "/api/stream/connections/%2F", "", 401, ""},
			{"app", "GET", "/api/stream/connections/%2F/g", "", 401, ""},
			{"app", "GET", "/api/stream/connections/%2F/g/consumers", "", 401, ""},
			{"app", "GET", "/api/stream/connections/v/a", "", 200, `"protocol":"stream"`},
			{"guest", "GET", "/api/stream/connections/%2F/a", "", 404, ""},
			{"guest", "GET", "/api/stream/connections/%2F/amqp/publishers", "", 404, ""},
			{"guest", "GET", "/api/stream/connections/nosuch", "", 404, ""},

			{"app", "GET", "/api/stream/publishers", "", 200, `[{` + details +
				`"publisher_id":1,"reference":"p","published":5,"confirmed":4,"errored":1,"client_name":"a"}]`},
			{"app", "GET", "/api/stream/connections/v/a/consumers", "", 200, `[{` + details +
				`"subscription_id":2,"credits":10,"consumed":3,"offset":2,"offset_lag":0,"active":false,` +
				`"activity_status":"waiting","properties":{"name":"g"},"client_name":"a"}]`},
			{"mon", "GET", "/api/stream/consumers/%2F/s?columns=queue.name", "", 200, `[{"queue":{"name":"s"}}]`},
			{"app", "GET", "/api/stream/publishers/v/idle", "", 200, `[]`},
			{"app", "GET", "/api/stream/publishers/v/nosuch", "", 404, ""},
			{"app", "GET", "/api/stream/consumers/%2F/s", "", 200, `[]`},
			{"app", "GET", "/api/stream/consumers/%2F/nosuch", "", 200, `[]`},

			{"app", "GET", "/api/consumers?columns=consumer_tag,channel_details.name,activity_status", "", 200,
				`[{"consumer_tag":"stream.subid-2","channel_details":{"name":""},"activity_status":"waiting"}]`},
			{"mon", "GET", "/api/overview?columns=object_totals.consumers", "", 200, `{"consumers":2}`},

			{"app", "GET", "/api/stream/v/app/tracking?type=writer", "", 200, `{"writers":{}}`},
			{"app", "GET", "/api/stream/v/app/tracking?type=all&limit=few", "", 400, "limit"},
			{"app", "GET", "/api/stream/v/app/tracking?type=none", "", 400, "must be offset, writer or all"},
			{"app", "GET", "/api/stream/v/idle/tracking", "", 401, "Access refused."},
			{"app", "GET", "/api/stream/v/app2/tracking", "", 404, ""},

			{"mon", "DELETE", "/api/stream/connections/v/a", "", 401, ""},
			{"guest", "DELETE", "/api/stream/connections/%2F/amqp", "", 404, ""},
			{"app", "DELETE", "/api/stream/connections/v/a", "", 204, ""},
		})
		if got := strings.Join(conns.closed, "; "); got != "a: Closed via management plugin" {
			t.Errorf("closed %q", got)
		}
	})
}

func TestSuperStreamRoutes(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.addStreamUsers()
		const base, two = "/api/stream/super-streams", `{"partitions":2}`
		ts.checkCalls([]streamCall{
			{"app", "PUT", base + "/v/app", `{}`, 400, "Must specify partitions or binding keys"},
			{"app", "PUT", base + "/v/app", `{"partitions":1,"binding-keys":"a"}`, 400, "not both"},
			{"app", "PUT", base + "/v/app", `{"partitions":1001}`, 400, "from 1 to 1000"},
			{"app", "PUT", base + "/v/app", `{"partitions":"few"}`, 400, "from 1 to 1000"},
			{"app", "PUT", base + "/v/app", `{"binding-keys":" , "}`, 400, "1 to 1000 keys"},
			{"app", "PUT", base + "/v/app", `{"binding-keys":"a,a"}`, 400, "listed twice"},
			{"app", "PUT", base + "/v/app", `{"partitions":1,"arguments":{"max-age":"soon"}}`, 400, "x-max-age"},
			{"app", "PUT", base + "/v/other", two, 401, "Access refused."},
			{"app", "PUT", base + "/nosuch/app", two, 404, "vhost_not_found"},
			{"guest", "GET", "/api/queues", "", 200, `[]`},

			{"app", "PUT", base + "/v/app", `{"binding-keys":"eu, am","arguments":{"max-length-bytes":"900"}}`, 204, ""},
			{"app", "PUT", base + "/v/app", two, 400, "there is an exchange named 'app'"},
			{"guest", "PUT", base + "/%2F/numbered", `{"partitions":"2"}`, 204, ""},
			{"app", "GET", "/api/queues/v/app-am", "", 200, `"x-max-length-bytes":900`},
			{"app", "GET", base + "?columns=name", "", 200, `[{"name":"app"}]`},
			{"app", "GET", base + "/%2F/numbered", "", 401, ""},
			{"app", "GET", base + "/v/app", "", 200, `"partitions":[{"name":"app-eu","binding_key":"eu",` +
				`"leader":"test","members":["test"],"online":["test"],"availability":"ok"},{"name":"app-am"`},
			{"guest", "GET", base + "/%2F", "", 200, `{"name":"numbered-1","binding_key":"1"`},
			{"guest", "GET", base + "/%2F/amq.direct", "", 404, ""},

			{"app", "DELETE", base + "/v/app", "", 204, ""},
			{"app", "DELETE", base + "/v/app", "", 404, ""},
			{"app", "GET", "/api/queues", "", 200, `[]`},
		})
	})
}

// unlistedConnections finds a connection only by its name.
type unlistedConnections struct{ fixedConnections }

func (*unlistedConnections) Connections() []frontend.ConnectionView { return nil }

// A script that closes thousands of connections must not pay for a list of all of them each time.
func TestOneConnectionNeedsNoList(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.opt.Clients = &unlistedConnections{fixedConnections{all: []frontend.ConnectionView{{Name: "c", VHost: "/"}}}}
		ts.checkCalls([]streamCall{{"guest", "DELETE", "/api/connections/c", "", 204, ""}})
	})
}
