package migration

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

var pageRabbitMQ4 = flag.Bool("page-rabbitmq4", false, "follow the page with RabbitMQ 4 instead of 3.10")

// TestMigration follows docs/start/migrating-from-rabbitmq.md from RabbitMQ to Leveret and back while
// clients publish and consume. Every message must arrive exactly once, whichever brokers its
// publisher and its consumer were connected to.
func TestMigration(t *testing.T) {
	if harness.External() {
		t.Skip("not run against an external broker: the test starts both brokers itself")
	}
	t.Parallel()
	rabbit := startRabbit(t, *pageRabbitMQ4)
	broker := harness.Start(t)
	rabbitURL, leveretURL := "amqp://guest:guest@"+rabbit.Address, broker.URL()

	traffic := startTraffic(t, rabbitURL)
	actions := map[string]func(){
		"4. Move the consumers": func() { traffic.moveConsumers(leveretURL) },
		"5. Move the publishers": func() {
			traffic.subscribe(leveretURL)
			traffic.movePublishers(leveretURL)
			traffic.unsubscribe(rabbitURL)
		},
		"3. Move the consumers back": func() { traffic.moveConsumers(rabbitURL) },
		"4. Move the publishers back": func() {
			traffic.subscribe(rabbitURL)
			traffic.movePublishers(rabbitURL)
			traffic.unsubscribe(leveretURL)
		},
	}
	shell := newShell(t, rabbit, broker)
	for _, step := range steps(t) {
		began := time.Now()
		if move, ok := actions[step.title]; ok {
			move()
			delete(actions, step.title)
		} else if step.commands == "" {
			t.Errorf("step %q has neither commands on the page nor an action in this test", step.title)
		}
		shell.run(t, step)
		traffic.awaitProgress() // Messages must keep flowing after every step.
		t.Logf("%s: %v", step.title, time.Since(began).Round(time.Millisecond))
	}
	for title := range actions {
		t.Errorf("the page has no step %q", title)
	}
	traffic.finish()
}

// step is a numbered section of the page, with its shell commands.
type step struct{ title, commands string }

func steps(t *testing.T) (all []step) {
	t.Helper()
	page, err := os.ReadFile("../../docs/start/migrating-from-rabbitmq.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range regexp.MustCompile(`(?m)^##+ `).Split(string(page), -1) {
		title, text, _ := strings.Cut(part, "\n")
		if !regexp.MustCompile(`^\d\. `).MatchString(title) {
			continue
		}
		s := step{title: title}
		for _, block := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```").FindAllStringSubmatch(text, -1) {
			s.commands += block[1]
		}
		all = append(all, s)
	}
	return all
}

// shell runs the page's commands with both brokers' CLI tools on the PATH. All steps share one
// directory, because later steps read files that earlier steps wrote.
type shell struct {
	dir         string
	environment []string
	addresses   *strings.Replacer // from those on the page to the brokers' own
}

func newShell(t *testing.T, rabbit *rabbitMQ, broker *harness.Broker) *shell {
	t.Helper()
	s := &shell{dir: t.TempDir(), environment: []string{"LEVERET_MIGRATE_PASSWORD=SECRET"},
		addresses: strings.NewReplacer("rabbit.example.com:15672", rabbit.management, "rabbit.example.com", rabbit.Address)}
	// The page relies on `leveret` finding the only node on its host. Tests run several nodes,
	// so this wrapper adds --data-dir.
	script := "#!/bin/sh\nLEVERET=" + harness.Command(t).Path + "\ntool=$1\nshift\nexec \"$LEVERET\" \"$tool\" --data-dir '" + broker.Dir() + "' \"$@\"\n"
	if err := os.WriteFile(filepath.Join(s.dir, "leveret"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, entry := range rabbit.Environment {
		if path, ok := strings.CutPrefix(entry, "PATH="); ok {
			entry = "PATH=" + s.dir + ":" + path
		}
		s.environment = append(s.environment, entry)
	}
	return s
}

func (s *shell) run(t *testing.T, step step) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*client.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-e", "-c", s.addresses.Replace(step.commands))
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.environment, time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", step.title, err, out)
	}
	if strings.Contains(step.commands, "leveret migrate") {
		t.Logf("%s", out)
	}
}
