package login_test

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

func allowAll(string, url.Values) (int, string) { return http.StatusOK, "allow" }

type httpResponseCase struct {
	Status       int
	Body, Result string
	Server       string // what the server does instead of responding
	Whoami       int
	Tags         []string
}

type httpCases struct {
	Requests []struct {
		Act   string
		Asked []string
	}
	User, VHost, Resource, Topic []httpResponseCase
}

// clientActions are the actions of testdata/http.json. Each runs on its own connection.
var clientActions = map[string]func(ch *client.Channel) error{
	"login": func(*client.Channel) error { return nil },
	`queue.declare "q 1/é"`: func(ch *client.Channel) error {
		_, err := ch.QueueDeclare("q 1/é", true, false, false, false, nil)
		return err
	},
	"exchange.declare x, type topic": func(ch *client.Channel) error {
		return ch.ExchangeDeclare("x", "topic", true, false, false, false, nil)
	},
	`queue.bind "q 1/é" to x with a.b`: func(ch *client.Channel) error { return ch.QueueBind("q 1/é", "a.b", "x", false, nil) },
	"queue.unbind the same":            func(ch *client.Channel) error { return ch.QueueUnbind("q 1/é", "a.b", "x", nil) },
	"basic.publish to x with a.b, a.c, a.b": func(ch *client.Channel) error {
		return publish(ch, "x", "a.b", "a.c", "a.b")
	},
	"basic.publish to the default exchange": func(ch *client.Channel) error { return publish(ch, "", "nowhere") },
	"basic.publish to amq.fanout":           func(ch *client.Channel) error { return publish(ch, "amq.fanout", "") },
	"basic.get":                             func(ch *client.Channel) error { _, _, err := ch.Get("q 1/é", true); return err },
	"basic.consume": func(ch *client.Channel) error {
		_, err := ch.Consume("q 1/é", "", true, false, false, false, nil)
		return err
	},
	"queue.declare with a name from the server": func(ch *client.Channel) error {
		_, err := ch.QueueDeclare("", false, true, true, false, nil)
		return err
	},
	"queue.declare dl with x-dead-letter-exchange x": func(ch *client.Channel) error {
		_, err := ch.QueueDeclare("dl", true, false, false, false, client.Table{"x-dead-letter-exchange": "x"})
		return err
	},
	"exchange.declare ae with alternate-exchange x": func(ch *client.Channel) error {
		return ch.ExchangeDeclare("ae", "fanout", true, false, false, false, client.Table{"alternate-exchange": "x"})
	},
	"exchange.bind x to ae": func(ch *client.Channel) error { return ch.ExchangeBind("x", "", "ae", false, nil) },
	"queue.declare passive": func(ch *client.Channel) error {
		_, err := ch.QueueDeclarePassive("q 1/é", true, false, false, false, nil)
		return err
	},
	"queue.purge":       func(ch *client.Channel) error { _, err := ch.QueuePurge("q 1/é", false); return err },
	"queue.delete":      func(ch *client.Channel) error { _, err := ch.QueueDelete("q 1/é", false, false, false); return err },
	"exchange.delete x": func(ch *client.Channel) error { return ch.ExchangeDelete("x", false, false) },
}

// publish sends messages and waits until the broker has handled them.
func publish(ch *client.Channel, exchange string, keys ...string) error {
	closed := ch.NotifyClose(make(chan *client.Error, 1))
	for _, key := range keys {
		if err := ch.Publish(exchange, key, false, false, client.Publishing{Body: []byte("m")}); err != nil {
			return err
		}
	}
	err := ch.Confirm(false) // the response arrives after the publishes
	if errors.Is(err, client.ErrClosed) {
		return <-closed // the reason
	}
	return err
}

// The service receives the same requests as from RabbitMQ, with POST and with GET.
func TestHTTPRequests(t *testing.T) {
	cases := loadRecorded[httpCases](t, "http.json").Requests
	for _, post := range []bool{true, false} {
		web := newAuthService(t, allowAll)
		o := web.options()
		o.Post = post
		s := startNode(t, server.Options{Logins: login.Options{Backends: onlyBackend("http"), HTTP: o}})
		for _, c := range cases {
			user, password, begin := "ann", "pw", 2
			if c.Act == "login with special characters" {
				user, password = "ann b+c&d=é/ü%", `p w&=+%"ß`
			}
			if strings.HasPrefix(c.Act, "login") {
				begin = 0
			}
			if err := withChannel(s, user, password, clientActions[c.Act]); err != nil {
				t.Errorf("%s: %v", c.Act, err)
			}
			asked := web.takeRequests()
			for i := range asked {
				asked[i] = regexp.MustCompile(`amq\.gen-[^&]*`).ReplaceAllString(asked[i], "amq.gen-XXXX")
			}
			if !slices.Equal(asked[min(begin, len(asked)):], c.Asked) {
				t.Errorf("%s:\n got %q\nwant %q", c.Act, asked, c.Asked)
			}
		}
	}
}

// withChannel opens a connection and a channel, and calls do if it is not nil.
func withChannel(s *server.Server, user, password string, do func(ch *client.Channel) error) error {
	conn, err := dial(s, user, password)
	if err != nil {
		return err
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err == nil && do != nil {
		err = do(ch)
	}
	return err
}

// httpDeviations lists the responses that Leveret interprets differently from RabbitMQ. RabbitMQ
// treats white space as part of the word, reads "allowed" as "allow" with a tag, and follows
// redirects, so that any page that returns "allow" grants access.
var httpDeviations = map[string]string{
	"\nallow": "allowed", "allow\n": "allowed", "allowed": "login refused", "allowadministrator": "login refused",
	"allow Management  policymaker\tmonitoring": "management monitoring policymaker",
	"301": "login refused", "302": "login refused", "307": "login refused", "308": "login refused",
}

// hangTimeout is the request timeout of a case in which the service never responds. These cases run in
// virtual time, so that no other request can exceed it.
const hangTimeout = 2 * time.Second

// TestHTTPResponses checks how each response of the service is interpreted.
func TestHTTPResponses(t *testing.T) {
	cases := loadRecorded[httpCases](t, "http.json")
	web := newAuthService(t, allowAll)
	start := func(t *testing.T, web *authService, timeout time.Duration) *server.Server {
		o := web.options()
		o.RequestTimeout = timeout
		return startNode(t, server.Options{Logins: login.Options{Backends: onlyBackend("http"), HTTP: o}})
	}
	shared := start(t, web, testkit.WaitLimit)
	run := func(path string, c httpResponseCase, check func(*testing.T, *server.Server)) {
		if !strings.HasPrefix(c.Server, "never") {
			defer web.respondOnPath(path, c)()
			check(t, shared)
			return
		}
		inVirtualTime(t, func(t *testing.T) {
			own := newAuthService(t, allowAll)
			defer own.respondOnPath(path, c)()
			check(t, start(t, own, hangTimeout))
		})
	}
	for _, c := range cases.User {
		wantTags := slices.Clone(c.Tags)
		switch instead := httpDeviations[cmp.Or(c.Body, strconv.Itoa(c.Status))]; {
		case c.Status >= 300 && c.Status < 400, instead == "login refused":
			c.Result, c.Whoami, wantTags = "login refused", http.StatusUnauthorized, nil
		case instead == "allowed":
			c.Result = instead
		case instead != "":
			wantTags = strings.Fields(instead)
		}
		run("user", c, func(t *testing.T, s *server.Server) {
			err := withChannel(s, "ann", "pw", nil)
			if want := map[string]int{"allowed": 0, "login refused": client.AccessRefused}[c.Result]; codeOf(err) != want {
				t.Errorf("%d %q %s: login gave %v, want code %d", c.Status, c.Body, c.Server, err, want)
			}
			if c.Server == "" {
				if status, tags := whoami(t, s, "ann", "pw"); status != c.Whoami || !slices.Equal(tags, wantTags) {
					t.Errorf("%d %q: whoami gave %d %q, want %d %q", c.Status, c.Body, status, tags, c.Whoami, wantTags)
				}
			}
		})
	}
	declare := func(ch *client.Channel) error {
		return ch.ExchangeDeclare("e", "topic", false, false, false, false, nil)
	}
	send := func(ch *client.Channel) error { return publish(ch, "amq.topic", "a.b") }
	for _, path := range []struct {
		name  string
		cases []httpResponseCase
		do    func(*client.Channel) error
		code  int // expected on refusal; RabbitMQ drops the connection on an invalid response
	}{
		{"vhost", cases.VHost, nil, client.NotAllowed}, {"resource", cases.Resource, declare, client.AccessRefused}, {"topic", cases.Topic, send, client.AccessRefused},
	} {
		for _, c := range path.cases {
			want := path.code
			if c.Result == "allowed" && c.Status < 300 || c.Body == "allow\n" {
				want = 0
			}
			run(path.name, c, func(t *testing.T, s *server.Server) {
				if err := withChannel(s, "ann", "pw", path.do); codeOf(err) != want {
					t.Errorf("%s: %d %q %s: %v, want code %d", path.name, c.Status, c.Body, c.Server, err, want)
				}
			})
		}
	}
}

// Unlike RabbitMQ, the backend does not follow redirects.
func TestHTTPRedirectsAreNotFollowed(t *testing.T) {
	web := newAuthService(t, allowAll)
	s := startNode(t, server.Options{Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}})
	cases := loadRecorded[struct{ Redirects []struct{ Status int } }](t, "http.json").Redirects
	if len(cases) != 5 {
		t.Errorf("%d cases", len(cases))
	}
	for _, c := range cases {
		web.setResponder(func(path string, _ url.Values) (int, string) {
			return map[string]int{"user": c.Status, "moved": http.StatusOK}[path], "allow"
		})
		err := withChannel(s, "ann", "pw", nil)
		if asked := paths(web.takeRequests()); codeOf(err) != client.AccessRefused ||
			!slices.Equal(asked, []string{"user"}) {
			t.Errorf("%d: %v, requests %q", c.Status, err, asked)
		}
	}
}

// respondOnPath makes the service send the response c on one path and allow all other requests.
// release unblocks hanging requests.
func (s *authService) respondOnPath(path string, c httpResponseCase) (release func()) {
	s.setResponder(func(asked string, _ url.Values) (int, string) {
		switch {
		case asked == "moved" || asked != path:
			return http.StatusOK, "allow"
		case strings.HasPrefix(c.Server, "never"):
			return -1, ""
		case c.Server != "":
			return 0, ""
		}
		return c.Status, c.Body
	})
	return s.newRelease()
}

// newRelease returns a function that unblocks the requests that hang from now on.
func (s *authService) newRelease() func() {
	s.mu.Lock()
	defer s.mu.Unlock()
	gone := make(chan struct{})
	s.released = gone
	return func() { close(gone) }
}
