package login_test

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// cacheStep describes how to reproduce one step of testdata/cache.json.
type cacheStep struct {
	wait     bool   // first let all cache entries expire
	denies   string // path that the service denies; "error" makes it fail
	password string // empty means "pw"
	do       func(*client.Channel) error
}

func declareQueue(ch *client.Channel) error {
	_, err := ch.QueueDeclare("q", false, false, false, false, nil)
	return err
}

func publishToTopic(ch *client.Channel) error { return publish(ch, "amq.topic", "a") }

// TestCache checks which requests reach the service on cache hits and misses.
func TestCache(t *testing.T) {
	cases := loadRecorded[struct {
		Cases []struct {
			Step, Result string
			Asked        []string `json:"http_asked"`
		}
	}](t, "cache.json").Cases
	steps := map[int]cacheStep{
		0: {do: declareQueue}, 1: {do: declareQueue}, 2: {do: publishToTopic}, 3: {do: publishToTopic},
		4: {password: "other"},
		5: {denies: "user"}, 6: {denies: "user", password: "no"}, 7: {denies: "user", password: "no"},
		8: {denies: "user", wait: true}, 9: {},
		10: {denies: "vhost", wait: true}, 11: {denies: "vhost"}, 12: {denies: "resource", do: declareQueue},
		13: {denies: "resource", do: declareQueue},
		14: {denies: "user"}, 15: {denies: "user"}, 16: {}, 17: {wait: true},
		18: {denies: "error", wait: true}, 19: {denies: "error"}, 20: {},
		21: {do: declareQueue}, 22: {do: declareQueue},
	}
	web, clock := newAuthService(t, allowAll), servertest.NewClock(time.Now())
	start := func(c login.Cache) *server.Server {
		c.TTL = 3 * time.Second
		return startNode(t, server.Options{
			Logins: login.Options{Backends: onlyBackend("cache"), HTTP: web.options(), Cache: c},
			Clock:  clock, Definitions: internalUsers(t),
		})
	}
	s := start(login.Cache{Of: onlyBackend("http")[0]})
	for i, c := range cases {
		switch c.Step {
		case "refusals cached: denied":
			s = start(login.Cache{Of: onlyBackend("http")[0], Refusals: true})
		case "cached_backend.authn = http, .authz = internal":
			s = start(login.Cache{Of: login.Step{Authn: "http", Authz: []string{"internal"}}})
		}
		step := steps[i]
		if step.wait {
			clock.Advance(4 * time.Second)
		}
		web.setResponder(step.respond)
		err := withChannel(s, "ann", map[string]string{"": "pw"}[step.password]+step.password, step.do)
		want := map[string]int{"login refused": client.AccessRefused, "refused": client.NotAllowed, "allowed, refused": client.AccessRefused}[c.Result]
		if step.do != nil && i > 20 { // ann may configure only names that start with "in"
			want = client.AccessRefused
		}
		if codeOf(err) != want {
			t.Errorf("%s: %v, want %d", c.Step, err, want)
		}
		// RabbitMQ sends two requests per login, one to authenticate and one to authorize.
		wanted := slices.Compact(slices.Clone(c.Asked))
		for i := range wanted {
			wanted[i], _, _ = strings.Cut(wanted[i], " ")
		}
		if asked := paths(web.takeRequests()); !slices.Equal(asked, wanted) {
			t.Errorf("%s: requests %q, want %q", c.Step, asked, wanted)
		}
	}
}

func (s *cacheStep) respond(path string, _ url.Values) (int, string) {
	switch s.denies {
	case "error":
		return http.StatusInternalServerError, ""
	case path:
		return http.StatusOK, "deny"
	}
	return http.StatusOK, "allow"
}

// An operator can clear the cache instead of waiting for the TTL.
func TestCacheIsCleared(t *testing.T) {
	web := newAuthService(t, func(string, url.Values) (int, string) { return http.StatusOK, "allow administrator" })
	s := startNode(t, server.Options{
		Logins: login.Options{
			Backends: onlyBackend("cache"), HTTP: web.options(),
			Cache: login.Cache{Of: onlyBackend("http")[0], TTL: time.Hour},
		},
	})
	for _, want := range []int{1, 0} {
		if status, _ := whoami(t, s, "ann", "pw"); status != http.StatusOK || len(web.takeRequests()) != want {
			t.Errorf("%d, want %d requests", status, want)
		}
	}
	account{"ann", "pw"}.api(s).Expect(t, http.StatusNoContent, "DELETE", "leveret/logins", "")
	if status, _ := whoami(t, s, "ann", "pw"); status != http.StatusOK || len(web.takeRequests()) != 1 {
		t.Errorf("after clearing the cache: status %d, want 200 and exactly one backend request", status)
	}
}
