package migration

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// rabbitMQ is a RabbitMQ whose only plugin is rabbitmq_management.
type rabbitMQ struct {
	*harness.RabbitMQ
	management string // host:port
}

func startRabbit(t *testing.T, version4 bool) *rabbitMQ {
	t.Helper()
	port, file := testkit.ReservePort(t), filepath.Join(t.TempDir(), "rabbitmq.conf")
	if err := os.WriteFile(file, []byte("management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = "+port+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := harness.StartRabbitMQ(t, harness.RabbitOptions{ConfigFile: file, Plugins: "rabbitmq_management", Version4: version4})
	return &rabbitMQ{r, net.JoinHostPort("127.0.0.1", port)}
}

// migrator runs `leveret migrate` for one pair of brokers.
type migrator struct {
	t       *testing.T
	rabbit  *rabbitMQ
	leveret *harness.Broker
	timeout time.Duration
}

// run runs the command, checks its exit code and that its output has all of want, and returns the output. If
// interruptAt is not empty, the command gets SIGINT when it prints that text.
func (m migrator) run(flags, interruptAt string, code int, want ...string) string {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), m.timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, harness.Command(m.t).Path, append([]string{"migrate", "--data-dir", m.leveret.Dir(),
		"http://guest:guest@" + m.rabbit.management}, strings.Fields(flags)...)...)
	pipe, err := cmd.StdoutPipe()
	if cmd.Stderr = cmd.Stdout; err == nil {
		err = cmd.Start()
	}
	if err != nil {
		m.t.Fatal(err)
	}
	var out strings.Builder
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		out.WriteString(lines.Text() + "\n")
		if interruptAt != "" && strings.Contains(lines.Text(), interruptAt) {
			interruptAt, err = "", cmd.Process.Signal(os.Interrupt)
		}
	}
	if err = errors.Join(err, cmd.Wait()); cmd.ProcessState.ExitCode() != code {
		m.t.Fatalf("migrate %s: %v, want exit code %d\n%s", flags, err, code, &out)
	}
	for _, text := range want {
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), text) {
			m.t.Fatalf("migrate %s does not print %q:\n%s", flags, text, &out)
		}
	}
	return out.String()
}
