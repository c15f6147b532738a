package management

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/internal/testkit"
)

// These tests take the routes and the commands from the product, and fail for one that testdata does not list. The
// policy keys and the messaging protocols are in test/login.

// loadMatrix returns the lines of a file by their first words, each split into its next word and the rest.
func loadMatrix(t *testing.T, file string, keyWords int) map[string][2]string {
	text, err := testdata.ReadFile("testdata/" + file)
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string][2]string{}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > keyWords && line[0] != '#' {
			rows[strings.Join(words[:keyWords], " ")] = [2]string{words[keyWords], strings.Join(words[keyWords+1:], " ")}
		}
	}
	return rows
}

// matrixUsers have no permission on any queue or exchange. All but the outsiders may use the virtual host.
var matrixUsers = map[string]string{"untagged": "", "management": "management", "monitoring": "monitoring",
	"policymaker": "policymaker", "outsider": "management", "outside-monitor": "monitoring", "outside-policymaker": "policymaker"}

// accessClasses lists the matrixUsers that a route admits. The outsiders count only if the path has a virtual host.
var accessClasses = map[string]string{
	"public":              "anonymous untagged management monitoring policymaker outsider outside-monitor outside-policymaker",
	"tag":                 "management monitoring policymaker outsider outside-monitor outside-policymaker",
	"vhost":               "management monitoring policymaker",
	"vhost-or-monitoring": "management monitoring policymaker outside-monitor",
	"monitoring":          "monitoring outside-monitor",
	"own":                 "monitoring", // and the user that the path names
	"policymaker":         "policymaker",
	"permission":          "", // needs configure, write or read
	"administrator":       "",
}

// startMatrixNode starts a node with the word "hush" in every kind of message and secret.
func startMatrixNode(t *testing.T) *node {
	b := startNodeWithLinks(t, bothLinkPlugins)
	for name, tags := range matrixUsers {
		b.must(t, "PUT", "/api/users/"+name, fmt.Sprintf(`{"password":%q,"tags":%q}`, name, tags))
		if !strings.HasPrefix(name, "outside") {
			b.must(t, "PUT", "/api/permissions/%2F/"+name, `{"configure":"","write":"","read":""}`)
		}
	}
	b.must(t, "PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-group-by":"type","x-id-by":"message-id"}}`)
	b.must(t, "PUT", "/api/exchanges/%2F/x", `{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"fanout"}}`)
	b.must(t, "POST", "/api/bindings/%2F/e/x/q/q", `{"routing_key":"n"}`)
	b.must(t, "PUT", "/api/stream/super-streams/%2F/n", `{"partitions":1}`)
	b.publish(t, "amq.default", "q", `{"type":"hush","message_id":"hush"}`, "hush")
	b.publish(t, "x", "n", `{"headers":{"x-delay":3600000}}`, "hush")
	b.publish(t, "n", "0", `{}`, "hush")
	testkit.Eventually(t, "the messages are stored", func() bool {
		return strings.Contains(b.bodyFor(t, "guest", "/api/leveret/streams/%2F/n/messages"), "hush")
	})
	return b
}

// pathValues name the objects of startMatrixNode. Any other variable becomes "n".
var pathValues = strings.NewReplacer("{vhost}", "%2F", "{queue}", "q", "{destination}", "q", "{kind}", "q", "{exchange}", "x",
	"{node}", "rabbit@host", "{component}", "shovel", "{stream}", "n-0", "{producer_id}", "1", "{job}", "1", "{id}", "1",
	"{duration}", "1")

// probe returns the status and the body of a response, or only the first event of a stream.
func (b *node) probe(t *testing.T, method, path, user, body string) (status int, text string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, b.url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if body != "" && body[0] != '{' {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if user != "anonymous" {
		r.SetBasicAuth(user, user)
	}
	resp, err := b.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		event := make([]byte, 1<<16)
		n, _ := resp.Body.Read(event)
		return resp.StatusCode, string(event[:n])
	}
	all, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(all)
}

func TestEveryRouteHasItsAccess(t *testing.T) {
	b, rows := startMatrixNode(t), loadMatrix(t, "route-access.txt", 2)
	var document struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal([]byte(b.bodyFor(t, "guest", "/api/leveret/openapi.json")), &document); err != nil {
		t.Fatal(err)
	}
	for pattern, item := range document.Paths {
		delete(item, "parameters")
		for method := range item {
			route := strings.ToUpper(method) + " " + pattern
			if _, known := accessClasses[rows[route][0]]; !known {
				t.Errorf("add the line %q to testdata/route-access.txt", route+" ACCESS")
				continue
			}
			b.checkRoute(t, route, rows[route][0], rows[route][1])
			delete(rows, route)
		}
	}
	for route := range rows {
		t.Errorf("testdata/route-access.txt: there is no route %s", route)
	}
}

// checkRoute checks whom a route admits, and that it shows none of them a message or a secret.
func (b *node) checkRoute(t *testing.T, route, access, body string) {
	method, pattern, _ := strings.Cut(route, " ")
	path := regexp.MustCompile(`\{\w+\}`).ReplaceAllString(pathValues.Replace(pattern), "n")
	if strings.HasPrefix(body, "?") {
		path, body = path+body, ""
	}
	b.putLink(t, "shovel/%2F/n", shovelWithPassword) // an earlier route may have deleted it
	b.putLink(t, "schedule/%2F/n", scheduleWithSecret)
	for _, user := range strings.Fields(accessClasses["public"]) {
		if strings.HasPrefix(user, "outside") && !strings.Contains(pattern, "{vhost}") {
			continue
		}
		status, text := b.probe(t, method, path, user, body)
		// As in RabbitMQ, a refused publish is a 400 with the AMQP error.
		refused := status == http.StatusUnauthorized || status == http.StatusBadRequest && strings.Contains(text, "ACCESS_REFUSED")
		if refused == slices.Contains(strings.Fields(accessClasses[access]), user) || strings.Contains(text, "hush") {
			t.Errorf("%s (%s) as %s: %d %.200s", route, access, user, status, text)
		}
	}
}

// runCommand runs a command of a tool as the user "untagged", and returns all that it prints.
func (b *node) runCommand(t *testing.T, tool int, arguments []string) string {
	c := ctl.Commands(func(bool) ctl.NodeLocation { return ctl.NodeLocation{Node: "rabbit@host"} })[tool]
	var out strings.Builder
	c.SetOut(&out)
	c.SetErr(&out)
	c.SetIn(strings.NewReader("{}\n"))
	c.SetArgs(append(arguments, "--timeout", "2", "--uri", "http://untagged:untagged@"+b.HTTPAddr()))
	err := c.ExecuteContext(t.Context())
	return fmt.Sprint(out.String(), err)
}

func TestEveryCommandHasItsGuard(t *testing.T) {
	t.Chdir(t.TempDir()) // for commands that write a file
	b, rows, seen := startMatrixNode(t), loadMatrix(t, "command-access.txt", 1), map[string]bool{}
	refusals := map[string]string{"api": "Not management user", "socket": "--uri"}
	for i, tool := range ctl.Commands(nil) {
		commands := tool.Commands()
		if len(commands) == 0 {
			commands = append(commands, tool)
		}
		for _, c := range commands {
			guard, arguments := rows[c.Name()][0], strings.Fields(rows[c.Name()][1])
			if seen[c.Name()] = true; guard == "local" || guard == "public" {
				continue
			}
			if refusals[guard] == "" {
				t.Errorf("add the line %q to testdata/command-access.txt", c.Name()+" GUARD")
				continue
			}
			for given := len(arguments) > 0; !given && c.ValidateArgs(arguments) != nil && len(arguments) < 9; {
				arguments = append(arguments, "x")
			}
			out := b.runCommand(t, i, append([]string{c.Name()}, arguments...))
			if !strings.Contains(out, refusals[guard]) {
				t.Errorf("%s %s (%s) is not refused: %.200q", tool.Name(), c.Name(), guard, out)
			}
		}
	}
	for name := range rows {
		if !seen[name] {
			t.Errorf("testdata/command-access.txt: there is no command %s", name)
		}
	}
}
