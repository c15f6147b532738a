package deploy

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// execInContainer runs a command as `docker exec` does: as the image's user and with the
// container's environment, but without HOME or a useful working directory.
func execInContainer(t *testing.T, tree string, environ []string, args ...string) (stdout, stderr string, exit int) {
	t.Helper()
	cmd := containerCommand(t, tree, false, environ...)
	cmd.Path, cmd.Args, cmd.Dir = args[0], args, "/tmp"
	if args[0][0] != '/' {
		cmd.Path = "/usr/local/bin/" + args[0]
	}
	for i, v := range cmd.Env {
		if strings.HasPrefix(v, "HOME=") {
			cmd.Env[i] = "TERM=xterm"
		}
	}
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

// execCase is a command to run in the container, with its expected result. %s stands for the short
// host name.
type execCase struct {
	command, stdout, stderr string // stdout is a substring and stderr is a prefix of the output
	exit                    int
}

var execCases = []execCase{ // read-only
	{"rabbitmqctl status", "Node name: rabbit@%s\n", "", 0},
	{"rabbitmqctl cluster_status", "rabbit@%s", "", 0},
	{"rabbitmq-diagnostics -q ping", "Ping succeeded\n", "", 0},
	{"rabbitmq-diagnostics check_running", "RabbitMQ on node rabbit@%s is fully booted and running\n", "", 0},
	{"rabbitmq-diagnostics check_port_connectivity", "Successfully connected to ports ", "", 0},
	{"rabbitmq-diagnostics -q check_local_alarms", "reported no local alarms", "", 0},
	{"rabbitmqctl node_health_check", "Health check passed", "", 0},
	{"leveret doctor", "Checking /var/lib/rabbitmq/mnesia/leveret instead ...\nNode rabbit@%s is healthy.\n", "", 0},
	{"rabbitmqctl await_startup", "", "", 0},
	{"rabbitmqctl await_startup --timeout 5", "", "", 0},
	{"rabbitmqctl wait --pid 1 --timeout 5", "Applications 'rabbit_and_plugins' are running on node 'rabbit@%s'\n", "", 0},
	{"rabbitmq-plugins list -m -s -e rabbitmq_man", "rabbitmq_management\nrabbitmq_management_agent\n", "", 0},
	{"rabbitmq-plugins enable rabbitmq_management", "The following plugins have been configured:\n  rabbitmq_management\n", "", 0},
	{"rabbitmq-plugins enable rabbitmq_management --offline", "rabbitmq_management", "", 0},
	{"rabbitmq-plugins enable rabbitmq_tracing rabbitmq_prometheus", "rabbitmq_tracing", "Warning: rabbitmq_tracing ", 0},
	{"rabbitmq-plugins is_enabled rabbitmq_management", "is enabled on node rabbit@%s\n", "", 0},
	{"rabbitmqctl add_vhost shop", "Adding vhost \"shop\" ...\n", "", 0},
	{"rabbitmqctl add_user alice s3cret", "Adding user \"alice\" ...\n", "", 0},
	{"rabbitmqctl set_user_tags alice administrator", "Setting tags", "", 0},
	{"rabbitmqctl set_permissions -p shop alice .* .* .*", "Setting permissions", "", 0},
	{"rabbitmqctl set_policy ttl .* {\"message-ttl\":100} --apply-to queues", "Setting policy", "", 0},
	{"rabbitmqctl authenticate_user alice s3cret", "Success\n", "", 0},
	{"rabbitmqctl -n rabbit@%s list_users -s", "alice\t[administrator]\n", "", 0},
	{"rabbitmqctl -n rabbit list_users -s", "alice\t[administrator]\n", "", 0},
	{"rabbitmqctl -n @%s list_users -s", "alice\t[administrator]\n", "", 0},
	{"rabbitmqctl -n other list_users", "", "Error: unable to perform an operation on node 'other@%s'. Please see diagnostics information and suggestions below.\n", 69},
	{"rabbitmqctl -n rabbit@elsewhere await_startup", "", "Error: unable to perform an operation on node 'rabbit@elsewhere'.", 69},
	{"rabbitmq-diagnostics -q -n rabbit@elsewhere ping", "", "Error:\nFailed to connect and authenticate to rabbit@elsewhere in 60000 ms\n", 69},
}

// shellCommands are command lines that Compose files, CI services and Helm hooks pass to a shell.
var shellCommands = []string{ // read-only
	"rabbitmq-diagnostics -q ping",
	"rabbitmq-diagnostics -q check_running && rabbitmq-diagnostics -q check_local_alarms",
	"rabbitmqctl node_health_check >/tmp/health 2>&1 || exit 1",
	"rabbitmqctl eval '\n{ true, rabbit_app_booted_and_running } = { rabbit:is_booted(node()), rabbit_app_booted_and_running },\n" +
		"{ [], no_alarms } = { rabbit:alarms(), no_alarms },\n[] /= rabbit_networking:active_listeners(),\nrabbitmq_node_is_healthy.\n' || exit 1",
	"rabbitmqctl -q wait /var/lib/rabbitmq/mnesia/rabbit@$(hostname -s).pid",
	"rabbitmqctl wait --timeout 60 --pid 1; rabbitmqctl -q list_users | grep -q alice",
}

// TestExec runs the commands that health checks, Testcontainers and provisioning scripts run inside
// the container.
func TestExec(t *testing.T) {
	tree := buildImageTree(t)
	writeFile(t, tree, "/etc/rabbitmq/conf.d/20-here.conf", "management.tcp.port = "+testkit.ReservePort(t)+"\nprometheus.tcp.port = 0\n")
	environ := []string{"RABBITMQ_NODE_PORT=" + testkit.ReservePort(t), "RABBITMQ_DEFAULT_USER=admin", "RABBITMQ_DEFAULT_PASS=admin", "HOSTNAME=not-the-host"}
	p := startProcess(t, containerCommand(t, tree, false, environ...))
	p.await("Server startup complete")
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	host, _, _ = strings.Cut(host, ".")
	withHost := func(text string) string { return strings.ReplaceAll(text, "%s", host) }
	for _, e := range execCases {
		stdout, stderr, exit := execInContainer(t, tree, environ, strings.Fields(withHost(e.command))...)
		if exit != e.exit || !strings.Contains(stdout, withHost(e.stdout)) ||
			!strings.HasPrefix(stderr, withHost(e.stderr)) || e.stderr == "" && stderr != "" {
			t.Errorf("%s: exit code %d\n%s\n%s", withHost(e.command), exit, stdout, stderr)
		}
	}
	for _, line := range shellCommands {
		for _, shell := range []string{"/bin/sh", "/bin/bash"} {
			if stdout, stderr, exit := execInContainer(t, tree, environ, shell, "-c", line); exit != 0 || stderr != "" {
				t.Errorf("%s -c '%s': exit code %d\n%s\n%s", shell, line, exit, stdout, stderr)
			}
		}
	}
	declareQueue(t, "amqp://alice:s3cret@127.0.0.1:"+strings.TrimPrefix(environ[0], "RABBITMQ_NODE_PORT=")+"/shop", false)
	exited := make(chan error, 1)
	go func() { exited <- p.drain() }() // reap the process, or stop would wait for a zombie forever
	if _, stderr, exit := execInContainer(t, tree, environ, "rabbitmqctl", "stop"); exit != 0 {
		t.Errorf("stop: exit code %d: %s", exit, stderr)
	}
	if err := <-exited; err != nil {
		t.Errorf("stopped: %v", err)
	}
	if _, stderr, exit := execInContainer(t, tree, environ, "rabbitmqctl", "await_startup", "-t", "1"); exit != 69 ||
		!strings.HasPrefix(stderr, withHost("Error: unable to perform an operation on node 'rabbit@%s'.")) {
		t.Errorf("await_startup on a stopped node: exit code %d: %s", exit, stderr)
	}
	stdout, stderr, exit := execInContainer(t, tree, environ, "rabbitmq-plugins", "list", "-s", "rabbitmq_top")
	if exit != 0 || !strings.HasPrefix(stdout, "[  ] rabbitmq_top") {
		t.Errorf("plugin list of a stopped node: exit code %d: %s%s", exit, stdout, stderr)
	}
}
