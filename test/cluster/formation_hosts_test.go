package cluster

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// container is a node that is set up as RabbitMQ's are: it has a host name, an Erlang cookie in its
// environment and the default ports.
type container struct {
	*testcluster.Node
	t        *testing.T
	name, ip string
}

// prepareContainers configures the nodes rabbit@mq-0, rabbit@mq-1 and so on.
func prepareContainers(t *testing.T, count int, config string) []*container {
	t.Helper()
	all, first := make([]*container, count), testcluster.Reserve(t, count)
	for i := range all {
		c := &container{t: t, name: fmt.Sprint("rabbit@mq-", i), ip: testcluster.ClientIP(first + i)}
		c.Node = testcluster.NewNode(t, first+i, "RABBITMQ_ERLANG_COOKIE=biscuit", "RABBITMQ_NODENAME="+c.name)
		for k := range count {
			c.AddHostName(fmt.Sprint("mq-", k), testcluster.ClientIP(first+k))
		}
		c.Configure(config)
		all[i] = c
	}
	return all
}

// Configure writes the configuration for the next start.
func (c *container) Configure(text string) {
	c.Node.Configure("distribution.listener.interface = " + c.ip + "\n" + text)
}

func startContainers(all ...*container) {
	for _, c := range all {
		c.Launch()
	}
	for _, c := range all {
		c.Await()
	}
}

// tool runs a command line such as "ctl status" in the container.
func (c *container) tool(line string) (string, error) {
	return c.CLI(append(strings.Fields(line), "--data-dir", c.Dir())...)
}

// succeeds reports whether a tool exits with code 0.
func (c *container) succeeds(line string) bool {
	_, err := c.tool(line)
	return err == nil
}

// expect runs a tool, and checks its exit code and a part of its output.
func (c *container) expect(line string, code int, says string) {
	c.t.Helper()
	output, err := c.tool(line)
	if cmp.Or[error](err, testcluster.ExitCode(0)) != testcluster.ExitCode(code) || !strings.Contains(output, says) {
		c.t.Errorf("%s on %s: %v, %s\nwant exit code %d and %q", line, c.name, err, output, code, says)
	}
}

// run runs commands of rabbitmqctl that must succeed.
func (c *container) run(lines ...string) {
	c.t.Helper()
	for _, line := range lines {
		c.expect("ctl "+line, 0, "")
	}
}

// probe sends a request without credentials, as Kubernetes does. The status is 0 after an error.
func (c *container) probe(check string) (status int, body string) {
	response, err := testkit.HTTPClient(time.Minute).Get("http://" + c.ip + ":15672/api/health/checks/" + check)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body) // a partial body fails the caller's check
	return response.StatusCode, string(text)
}

// awaitMembers waits until every node reports that exactly the given nodes are members and running.
func awaitMembers(t *testing.T, all ...*container) {
	t.Helper()
	for _, c := range all {
		for _, expression := range []string{"list_members", "list_running"} {
			eventually(t, c.name+" lists all nodes", func() bool {
				output, _ := c.tool("ctl eval length(rabbit_nodes:" + expression + "()).")
				return output == fmt.Sprintln(len(all))
			})
		}
	}
}

func (c *container) awaitLog(text string) {
	c.t.Helper()
	eventually(c.t, c.name+" logs "+text, func() bool { return strings.Contains(c.Output(), text) })
}
