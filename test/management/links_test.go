package management

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

const localShovel = `{"src-uri":"amqp://","src-queue":"a","dest-uri":"amqp://","dest-queue":"b"}`

// bodyFor returns the body of a response to a user.
func (b *node) bodyFor(t *testing.T, user, path string) string {
	t.Helper()
	a, err := b.request(t.Context(), "GET", path, user, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return string(a.body)
}

// awaitBody waits until a response contains a text.
func (b *node) awaitBody(t *testing.T, path, part string) {
	t.Helper()
	testkit.Await(t, part+" in "+path, func() string { return b.bodyFor(t, "guest", path) },
		func(got string) bool { return strings.Contains(got, part) })
}

func (b *node) putLink(t *testing.T, componentPath, value string) {
	t.Helper()
	b.must(t, "PUT", "/api/parameters/"+componentPath, `{"value":`+value+`}`)
}

func expectParts(t *testing.T, what, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s lacks %s: %.3000s", what, part, text)
		}
	}
}

func TestShovelStatus(t *testing.T) {
	b := startFaultNode(t, servertest.Options{NodeName: "n@h", Links: server.Links{Shovel: true}})
	b.putLink(t, "shovel/%2F/s", `{"src-uri":"amqp://","src-queue":"a","dest-uri":"amqp://","dest-exchange":"amq.direct",
		"dest-exchange-key":"k","src-delete-after":5,"dest-unroutable":"drop"}`)
	const shovel = "/api/shovels/vhost/%2F/s"
	b.awaitBody(t, shovel, `"state":"running"`)
	b.publish(t, "amq.default", "a", "{}", "x")
	b.awaitBody(t, shovel, `"forwarded":1,"unroutable":1,"failures":0,"pending":0`)
	expectParts(t, "the status", b.bodyFor(t, "guest", "/api/shovels/%2F"), `"node":"n@h"`,
		`"name":"s","vhost":"/","type":"dynamic","remaining":4,"remaining_unacked":4`,
		`"src_queue":"a","dest_exchange":"amq.direct","dest_exchange_key":"k","held":0,"blocked_status":"running","link_state":"running"`)

	const labels = `{vhost="/",type="dynamic",name="s"`
	for path, want := range map[string][]string{
		"/metrics": {`rabbitmq_shovel_dynamic{status="running"} 1`, "# TYPE rabbitmq_shovel_static gauge",
			`rabbitmq_links{state="running"} 1`, "rabbitmq_link_messages_pending 0"},
		"/metrics/per-object": {`rabbitmq_shovel_dynamic{status="running"} 1`, "rabbitmq_link_info" + labels + `,state="running"} 1`,
			"rabbitmq_link_messages_forwarded_total" + labels + "} 1", "rabbitmq_link_failures_total" + labels + "} 0"},
		"/metrics/detailed?family=link_metrics": {"rabbitmq_detailed_link_messages_unroutable_total" + labels + "} 1"},
	} {
		text := scrape(t, b.Server, path)
		expectParts(t, path, text, want...)
		if _, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || strings.Contains(text, "rabbitmq_federation") {
			t.Errorf("%s is invalid, or has the metric of a disabled plugin: %v", path, err)
		}
	}
	if text := scrape(t, b.Server, "/metrics/detailed?family=link_metrics&vhost=other"); strings.Contains(text, labels) {
		t.Errorf("the metrics of another virtual host have the shovel: %s", text)
	}

	b.checkStatus(t, "DELETE", shovel+"/restart", "guest", "", 204)
	b.awaitBody(t, shovel, `"link_state":"running","rate":0.0,"forwarded":0`)
	b.checkStatus(t, "DELETE", shovel, "guest", "", 204)
	for _, call := range []string{"GET " + shovel, "DELETE " + shovel, "DELETE " + shovel + "/restart",
		"GET /api/parameters/shovel/%2F/s", "GET /api/shovels/nosuch"} {
		method, path, _ := strings.Cut(call, " ")
		b.checkStatus(t, method, path, "guest", "", 404)
	}
}

// TestFailingLinks checks that the cause of a failure is reported everywhere, and the password nowhere.
func TestFailingLinks(t *testing.T) {
	b := startFaultNode(t, servertest.Options{NodeName: "n@h", Links: bothLinkPlugins})
	const password = "s3cret"
	uri := "amqp://guest:" + password + "@" + b.Addr()
	b.must(t, "PUT", "/api/exchanges/%2F/fx", `{"type":"topic"}`)
	b.must(t, "PUT", "/api/policies/%2F/p", `{"pattern":"^fx$","definition":{"federation-upstream":"u"}}`)
	b.putLink(t, "federation-upstream/%2F/u", fmt.Sprintf(`{"uri":%q}`, uri))
	b.putLink(t, "shovel/%2F/s", fmt.Sprintf(`{"src-uri":%q,"src-queue":"a","dest-uri":"amqp://","reconnect-delay":0}`, uri))
	b.awaitBody(t, "/api/shovels", `"link_state":"stopped"`)
	b.awaitBody(t, "/api/federation-links/%2F/state/down", `"status":"error"`)
	for path, want := range map[string][]string{
		"/api/shovels/vhost/%2F/s": {`"state":"terminated"`, "ACCESS_REFUSED"},
		"/api/federation-links":    {`"exchange":"fx","upstream_exchange":"fx","type":"exchange"`, `"error":"`, "ACCESS_REFUSED"},
		"/api/leveret/attention":   {`"code":"link_stopped"`, `"code":"link_failed"`, "ACCESS_REFUSED"},
		"/metrics/per-object": {`rabbitmq_shovel_dynamic{status="terminated"} 1`, `rabbitmq_federation_links{status="error"} 1`,
			`rabbitmq_link_failures_total{vhost="/",type="exchange",name="fx",upstream="u",id="`},
	} {
		text := b.bodyFor(t, "guest", path)
		if strings.HasPrefix(path, "/metrics") {
			text = scrape(t, b.Server, path)
		}
		if expectParts(t, path, text, want...); strings.Contains(text, password) {
			t.Errorf("%s shows the password: %s", path, text)
		}
	}
}

func TestLinksWithoutPlugins(t *testing.T) {
	b := startFaultNode(t, servertest.Options{})
	b.must(t, "POST", "/api/definitions", `{"parameters":[{"component":"shovel","vhost":"/","name":"s","value":`+localShovel+`}],
		"policies":[{"vhost":"/","name":"p","pattern":"^f","definition":{"federation-upstream-set":"all"}}]}`)
	b.expectBody(t, "GET", "/api/shovels", "", 404, "leveret plugins enable rabbitmq_shovel")
	b.expectBody(t, "DELETE", "/api/shovels/vhost/%2F/s", "", 404, "leveret plugins enable rabbitmq_shovel")
	b.expectBody(t, "GET", "/api/federation-links", "", 404, "leveret plugins enable rabbitmq_federation")
	expectParts(t, "the findings", b.bodyFor(t, "guest", "/api/leveret/attention"), `"code":"link_waiting"`, "leveret plugins enable rabbitmq_shovel",
		`"code":"federation_policy"`, "leveret plugins enable rabbitmq_federation")
	if text := scrape(t, b.Server, "/metrics/per-object"); strings.Contains(text, "shovel") || strings.Contains(text, "_link") {
		t.Errorf("the metrics of disabled plugins exist: %s", text)
	}
	b.SetLinkPlugins(true, false)
	b.awaitBody(t, "/api/shovels", `"state":"running"`)
}

// TestLinkAuthorization has the responses of RabbitMQ 4.2.5, except that deleting a shovel needs the policymaker tag.
func TestLinkAuthorization(t *testing.T) {
	links := server.Links{Shovel: true, Federation: true, StaticShovels: []server.StaticShovel{
		{Name: "static", Definition: json.RawMessage(`{"src-uri":"amqp://","src-queue":"missing","dest-uri":"amqp://"}`)}}}
	b := startFaultNode(t, servertest.Options{NodeName: "n@h", Compatibility: "4.3", Links: links})
	b.must(t, "PUT", "/api/vhosts/own", "")
	users := []string{"administrator", "monitoring", "policymaker", "management"}
	for _, u := range users {
		b.must(t, "PUT", "/api/users/"+u, fmt.Sprintf(`{"password":%q,"tags":%q}`, u, u))
		b.must(t, "PUT", "/api/permissions/own/"+u, `{"configure":".*","write":".*","read":".*"}`)
	}
	b.putLink(t, "shovel/own/mine", localShovel)
	b.putLink(t, "shovel/%2F/other", `{"src-uri":"amqp://","src-queue":"missing","src-predeclared":true,"dest-uri":"amqp://"}`)
	for call, want := range map[string]string{
		"GET shovels/own":                                  "200 200 401 401",
		"GET shovels/nosuch":                               "404 404 401 401",
		"GET shovels/vhost/own/mine":                       "200 200 401 401",
		"GET shovels/vhost/%2F/other":                      "200 404 401 401",
		"DELETE shovels/vhost/own/mine/restart":            "204 204 401 401",
		"DELETE shovels/vhost/%2F/other/restart":           "204 404 401 401",
		"DELETE shovels/vhost/own/nosuch":                  "204 401 204 401",
		"DELETE shovels/vhost/%2F/nosuch":                  "204 401 401 401",
		"GET federation-links/%2F/state/down":              "200 200 401 401",
		"GET federation-links/nosuch":                      "404 404 401 401",
		"DELETE federation-links/vhost/own/aa/n@h/restart": "404 404 401 401",
	} {
		var got []string
		for _, u := range users {
			method, path, _ := strings.Cut(call, " ")
			a, err := b.request(t.Context(), method, "/api/"+path, u, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(a.status))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %s, want %s", call, got, want)
		}
	}
	b.awaitBody(t, "/api/shovels?columns=name,link_state", `{"name":"static","link_state":"failed"},{"name":"other","link_state":"failed"}`)
	for _, c := range []struct{ user, path, want string }{
		{"administrator", "/api/shovels?columns=name,vhost", `[{"name":"static"},{"name":"other","vhost":"/"},{"name":"mine","vhost":"own"}]`},
		{"monitoring", "/api/shovels?columns=name", `[{"name":"mine"}]`},
		{"monitoring", "/api/shovels/%2F", `[]`},
		{"monitoring", "/api/leveret/attention", `[]`},
	} {
		if got := b.bodyFor(t, c.user, c.path); got != c.want {
			t.Errorf("%s as %s: %s, want %s", c.path, c.user, got, c.want)
		}
	}
	expectParts(t, "the findings", b.bodyFor(t, "administrator", "/api/leveret/attention"),
		`static shovel \"static\" on node n@h is failing`, `shovel \"other\" in virtual host \"/\" is failing`)
}

func TestFinishedStaticShovelIsNoFinding(t *testing.T) {
	b := startFaultNode(t, servertest.Options{Links: server.Links{Shovel: true, StaticShovels: []server.StaticShovel{{
		Name: "s", Definition: json.RawMessage(`{"src-uri":"amqp://","src-queue":"a","dest-uri":"amqp://",
			"src-declarations":[{"method":"queue.declare","queue":"a","durable":true}],"src-delete-after":"queue-length"}`)}}}})
	b.awaitBody(t, "/api/shovels", `"link_state":"stopped"`)
	if got := b.bodyFor(t, "guest", "/api/leveret/attention"); got != "[]" {
		t.Errorf("findings: %s", got)
	}
}

// TestRabbitHoleLinks sets and reads links as the Terraform provider and the Kubernetes operator do.
func TestRabbitHoleLinks(t *testing.T) {
	b := startNodeWithLinks(t, bothLinkPlugins)
	c, uri := b.rabbitHole(t), rabbithole.URISet{"amqp://guest:guest@" + b.Addr() + "/%2f"}
	const vhost = "down/stream"
	b.must(t, "PUT", "/api/vhosts/"+url.PathEscape(vhost), "")

	resp, err := c.DeclareShovel(vhost, "s", rabbithole.ShovelDefinition{SourceURI: uri, SourceQueue: "a",
		DestinationURI: uri, DestinationQueue: "b", AckMode: "on-confirm", AddForwardHeaders: true,
		DeleteAfter: "42", PrefetchCount: 10})
	checkSuccess(t, "declare shovel", resp, err)
	s, err := c.GetShovel(vhost, "s")
	if err != nil || s.Definition.DeleteAfter != "42" || !slices.Equal(s.Definition.SourceURI, uri) {
		t.Errorf("shovel %+v, %v", s, err)
	}
	b.awaitBody(t, "/api/shovels", `"state":"running"`)
	all, err := c.ListShovelStatus(vhost)
	if err != nil || len(all) != 1 || all[0].State != "running" || all[0].Vhost != vhost {
		t.Errorf("shovel status %+v, %v", all, err)
	}
	resp, err = c.DeleteShovel(vhost, "s")
	checkSuccess(t, "delete shovel", resp, err)
	if all, err := c.ListShovelStatus(vhost); err != nil || len(all) != 0 {
		t.Errorf("status of the deleted shovel %+v, %v", all, err)
	}

	if _, err := c.PutFederationUpstream(vhost, "u", rabbithole.FederationDefinition{}); err == nil {
		t.Error("an upstream without a URI was accepted")
	}
	resp, err = c.PutFederationUpstream(vhost, "u",
		rabbithole.FederationDefinition{Uri: uri, Expires: 60000, MaxHops: 2})
	checkSuccess(t, "put upstream", resp, err)
	resp, err = c.PutPolicy(vhost, "p", rabbithole.Policy{Pattern: `^amq\.topic$`, ApplyTo: "exchanges",
		Definition: rabbithole.PolicyDefinition{"federation-upstream-set": "all"}})
	checkSuccess(t, "put policy", resp, err)
	b.awaitBody(t, "/api/federation-links", `"status":"running"`)
	links, err := c.ListFederationLinksIn(vhost)
	if err != nil || len(links) != 1 || links[0]["exchange"] != "amq.topic" || links[0]["upstream"] != "u" {
		t.Fatalf("links %v, %v", links, err)
	}
	b.expectBody(t, "GET", "/api/federation-links/state/down", "", 200, "[]")
	restart := fmt.Sprintf("/api/federation-links/vhost/%s/%s/", url.PathEscape(vhost), links[0]["id"])
	b.checkStatus(t, "DELETE", restart+"rabbit@host/restart", "guest", "", 204)
	b.checkStatus(t, "DELETE", restart+"nosuch@host/restart", "guest", "", 404)
	resp, err = c.DeleteFederationUpstream(vhost, "u")
	checkSuccess(t, "delete upstream", resp, err)
	if links, err := c.ListFederationLinks(); err != nil || len(links) != 0 {
		t.Errorf("links of the deleted upstream %v, %v", links, err)
	}
}
