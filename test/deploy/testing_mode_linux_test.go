package deploy

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestImageInTestingMode checks that the image's entry point passes on both ways to enable testing mode, and
// that the CLI tools in the container can then use it.
func TestImageInTestingMode(t *testing.T) {
	tree := buildImageTree(t)
	writeFile(t, tree, "/etc/rabbitmq/conf.d/20-here.conf", "management.tcp.port = 0\nprometheus.tcp.port = 0\n")
	listener := "RABBITMQ_NODE_PORT=" + testkit.ReservePort(t)
	entrypoint := "/usr/local/bin/" + dockerfileWord(t, "ENTRYPOINT")
	command := func(variable, line string) *exec.Cmd {
		cmd := containerCommand(t, tree, false, listener, variable)
		cmd.Path, cmd.Args = entrypoint, append([]string{entrypoint}, strings.Fields(line)...)
		return cmd
	}
	expect := func(variable, line, want string) {
		t.Helper()
		if out, _ := command(variable, line).CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("%s: got %q, want %q", line, out, want)
		}
	}
	for variable, line := range map[string]string{
		"LEVERET_TESTING=1": "rabbitmq-server", "LEVERET_TESTING=0": "rabbitmq-server --testing",
	} {
		p := startProcess(t, command(variable, line))
		p.await("testing mode is on")
		p.await("Server startup complete")
		expect(variable, "rabbitmqctl advance_clock 24h --formatter json", `"offset_ms":86400000`)
		expect(variable, "rabbitmqctl advance_clock 1000", "The node's time is now 2")
		expect(variable, "rabbitmqctl advance_clock 1M", `invalid duration "1M"`)
		p.stop()
	}
	expect("LEVERET_TESTING=yes", "rabbitmq-server", `LEVERET_TESTING: invalid value "yes"`)
}
