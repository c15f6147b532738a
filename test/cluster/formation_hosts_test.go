package cluster

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// container is a node that is set up as RabbitMQ's are: it has a host name, an Erlang cookie in its
// environment and the default ports. Its address is on the loopback interface.
type container struct {
	*harness.Broker
	t          *testing.T
	name, ip   string
	configFile string
	under      []string // the command prefix that provides its host names and environment
}

// prepareContainers configures the nodes rabbit@mq-0, rabbit@mq-1 and so on, and marks the test as
// parallel. Each test needs its own subnet.
func prepareContainers(t *testing.T, subnet, count int, config string) []*container {
	t.Helper()
	t.Parallel()
	dir, hosts := t.TempDir(), ""
	for i := range count {
		hosts += fmt.Sprintf("127.77.%d.%d mq-%d\n", subnet, i+1, i)
	}
	if err := os.WriteFile(filepath.Join(dir, "hosts"), []byte(hosts), 0o644); err != nil {
		t.Fatal(err)
	}
	all := make([]*container, count)
	for i := range all {
		c := &container{t: t, name: fmt.Sprint("rabbit@mq-", i), ip: fmt.Sprintf("127.77.%d.%d", subnet, i+1),
			configFile: filepath.Join(dir, fmt.Sprint(i, ".conf"))}
		c.under = []string{"unshare", "-m", "sh", "-c", `mount --bind "$0" /etc/hosts && exec env "$@"`,
			filepath.Join(dir, "hosts"), "RABBITMQ_ERLANG_COOKIE=biscuit", "RABBITMQ_NODENAME=" + c.name}
		c.Broker = harness.Prepare(t, harness.Options{Host: c.ip, Under: c.under,
			Arguments: []string{"--config", c.configFile, "--http", c.ip + ":15672"}})
		c.configure(config)
		all[i] = c
	}
	return all
}

// configure writes the configuration for the next start.
func (c *container) configure(text string) {
	c.t.Helper()
	text = "loopback_users = none\ndistribution.listener.interface = " + c.ip + "\n" + text
	if err := os.WriteFile(c.configFile, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func startContainers(all ...*container) {
	for _, c := range all {
		c.Launch()
	}
	for _, c := range all {
		c.Await()
	}
}

// tool returns the command for a command line such as "ctl status" in the container.
func (c *container) tool(line string) *exec.Cmd {
	words := slices.Concat(c.under, harness.Command(c.t, strings.Fields(line)...).Args, []string{"--data-dir", c.Dir()})
	return exec.Command(words[0], words[1:]...)
}

// expect runs a tool, and checks its exit code and a part of its output.
func (c *container) expect(line string, code int, says string) {
	c.t.Helper()
	cmd := c.tool(line)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(output), says) {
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
	response, err := http.Get("http://" + c.ip + ":15672/api/health/checks/" + check)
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
				output, _ := c.tool("ctl eval length(rabbit_nodes:" + expression + "()).").Output()
				return string(output) == fmt.Sprintln(len(all))
			})
		}
	}
}

func (c *container) awaitLog(text string) {
	c.t.Helper()
	eventually(c.t, c.name+" logs "+text, func() bool { return strings.Contains(c.Output(), text) })
}
