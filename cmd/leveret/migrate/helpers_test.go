package migrate

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

const (
	secret    = "s3cret/#?@:"
	testQuiet = 100 * time.Millisecond
)

// node is a broker with its management API.
type node struct {
	*server.Server
	t *testing.T
}

func startNode(t *testing.T, name string, links server.Links) node {
	return node{servertest.Start(t, servertest.Options{NodeName: name, HTTP: "127.0.0.1:0", Links: links}), t}
}

// do sends a request as guest, and fails the test if the request fails.
func (n node) do(method, path, body string) string {
	n.t.Helper()
	return apitest.Guest(n.HTTPAddr()).Call(n.t, method, path, body)
}

// await waits until the response from a path contains a text.
func (n node) await(path, text string) {
	n.t.Helper()
	testkit.Await(n.t, text+" in "+path, func() string { return n.do("GET", path, "") },
		func(got string) bool { return strings.Contains(got, text) })
}

// expect checks for each path whether it exists.
func (n node) expect(paths map[string]bool) {
	n.t.Helper()
	for path, want := range paths {
		status := apitest.Guest(n.HTTPAddr()).Send(n.t, "GET", path, "").StatusCode
		if (status == http.StatusOK) != want {
			n.t.Errorf("GET %s: status %d, want it to exist: %v", path, status, want)
		}
	}
}

func (n node) channel(vhost string) *client.Channel {
	n.t.Helper()
	return client.Open(n.t, n.URL()+url.PathEscape(vhost))
}

// fill declares a queue, and publishes messages to it.
func (n node) fill(vhost, queue string, arguments amqp.Table, messages int) {
	n.t.Helper()
	ch := n.channel(vhost)
	ch.Declare(queue, true, arguments)
	ch.Publish(queue, 0, slices.Repeat([]string{"body"}, messages)...)
}

func (n node) consume(queue string) *client.Channel {
	n.t.Helper()
	ch := n.channel("/")
	ch.Deliveries(queue, true)
	return ch
}

func (n node) expectLength(vhost, queue string, want int) {
	n.t.Helper()
	q, err := n.channel(vhost).QueueDeclarePassive(queue, false, false, false, false, nil)
	if err != nil || q.Messages != want {
		n.t.Errorf("queue %s has %d messages (%v), want %d", queue, q.Messages, err, want)
	}
}

func (n node) expectShovels(want int) {
	n.t.Helper()
	var all []any
	if err := json.Unmarshal([]byte(n.do("GET", "parameters/shovel", "")), &all); err != nil || len(all) != want {
		n.t.Errorf("%d shovels (%v), want %d", len(all), err, want)
	}
}

// pair is a Leveret that stands in for RabbitMQ, and the Leveret that it is migrated to.
type pair struct {
	t              *testing.T
	source, target node
	url, uri       string // the argument of the command, and --uri
	stdin          string
	// on maps a text to a function that is called once, when the command prints the text.
	on map[string]func()
}

func startPair(t *testing.T) *pair {
	return connectPair(t, startNode(t, "old@host", server.Links{}), startNode(t, "new@host", server.Links{Shovel: true}))
}

// connectPair prepares the login of the command on source.
func connectPair(t *testing.T, source, target node) *pair {
	p := &pair{t: t, source: source, target: target}
	p.source.do("PUT", "users/mover", `{"password": "`+secret+`", "tags": "administrator"}`)
	p.source.do("PUT", "permissions/%2F/mover", `{"configure": "^$", "write": "^$", "read": ".*"}`)
	p.url, p.uri = "http://mover:"+secret+"@"+p.source.HTTPAddr(), "http://guest:guest@"+p.target.HTTPAddr()
	return p
}

func (p *pair) addVHost(name string) {
	p.source.do("PUT", "vhosts/"+url.PathEscape(name), "{}")
	p.source.do("PUT", "permissions/"+url.PathEscape(name)+"/guest", `{"configure": ".*", "write": ".*", "read": ".*"}`)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// execute runs the command, and returns its output, followed by its error, with single spaces.
func (p *pair) execute(flags string) (string, error) {
	p.t.Helper()
	var out strings.Builder
	c := newCommand(func(bool) ctl.NodeLocation { return ctl.NodeLocation{} }, testQuiet)
	c.SetOut(writerFunc(func(b []byte) (int, error) {
		for text, f := range p.on {
			if strings.Contains(string(b), text) {
				delete(p.on, text)
				f()
			}
		}
		return out.Write(b)
	}))
	c.SetErr(&out)
	c.SetIn(strings.NewReader(p.stdin))
	c.SetArgs(strings.Fields(p.url + " --uri " + p.uri + " " + flags))
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	err := c.ExecuteContext(ctx)
	if err != nil {
		out.WriteString(err.Error())
	}
	if strings.Contains(out.String(), "s3cret") {
		p.t.Errorf("migrate %s prints the password:\n%s", flags, &out)
	}
	return strings.Join(strings.Fields(out.String()), " "), err
}

func (p *pair) check(wantErr bool, flags string, want []string) {
	p.t.Helper()
	out, err := p.execute(flags)
	if (err != nil) != wantErr {
		p.t.Fatalf("migrate %s: error %v, want one: %v\n%s", flags, err, wantErr, out)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			p.t.Errorf("migrate %s does not print %q:\n%s", flags, text, out)
		}
	}
}

func (p *pair) succeeds(flags string, want ...string) { p.t.Helper(); p.check(false, flags, want) }
func (p *pair) fails(flags string, want ...string)    { p.t.Helper(); p.check(true, flags, want) }
