// Package stomp_test checks Leveret's STOMP against RabbitMQ's.
package stomp_test

// This file replays the sessions in testdata, whose responses were recorded from RabbitMQ 4.2.5. A session starts with
// "== NAME", has a virtual host and a user of its own, and consists of these lines:
//
//	a> FRAME     connection a sends a frame; a and b have logged in with STOMP 1.2, and other letters have not
//	! ACTION     something happens outside STOMP; see (*run).act
//	a< FRAME     RabbitMQ's response on connection a, or "closed"
//	= RESULT     the result of an action in RabbitMQ
//	~ LINE       Leveret deliberately responds with these lines instead, or with none after a single "~"
//	# COMMENT    gives the reason, among other things
//
// In a frame, "|" is a line feed and the final NUL is left out; expand has the other abbreviations. To add a session,
// write its ">" and "!" lines, and record again. Run as root in the directory test:
//
//	go test -exec $PWD/loopback-only.sh ./stomp -run TestRecorded -record

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

var record = flag.Bool("record", false, "record the responses from RabbitMQ 4.2.5 instead of replaying them")

type session struct {
	name  string
	steps []*step
}

type step struct {
	comments []string
	input    string
	rabbitMQ []string
	leveret  []string // the lines that start with "~"
}

// want returns the responses that Leveret must give.
func (s *step) want() (lines []string) {
	if s.leveret == nil {
		// RabbitMQ also sends the receipt of a frame that fails and closes the connection.
		failed := slices.ContainsFunc(s.rabbitMQ, func(line string) bool { return strings.Contains(line, "< ERROR|") })
		return slices.DeleteFunc(slices.Clone(s.rabbitMQ), func(line string) bool {
			return failed && strings.Contains(line, "< RECEIPT|")
		})
	}
	for _, line := range s.leveret {
		if line, ok := strings.CutPrefix(line, "~ "); ok {
			lines = append(lines, line)
		}
	}
	return lines
}

type addresses struct{ stomp, amqp, http string }

func TestRecorded(t *testing.T) {
	paths, _ := filepath.Glob("testdata/*.txt")
	if len(paths) == 0 {
		t.Fatal("testdata has no sessions")
	}
	at, files := startBroker(t), map[string][]*session{}
	var wg sync.WaitGroup
	slots := make(chan struct{}, 16) // the sessions mostly wait, so more run together than t.Parallel would allow
	for _, path := range paths {
		files[path] = readSessions(t, path)
		for _, s := range files[path] {
			wg.Go(func() {
				slots <- struct{}{}
				defer func() { <-slots }()
				t.Run(s.name, func(t *testing.T) { play(t, at, s) })
			})
		}
	}
	wg.Wait()
	if *record {
		for path, sessions := range files {
			writeSessions(t, path, sessions)
		}
	}
}

func play(t *testing.T, at addresses, s *session) {
	r := newRun(t, at, s.name)
	for _, step := range s.steps {
		if *record {
			step.rabbitMQ = r.do(step.input, nil)
			continue
		}
		want := step.want()
		if got := r.do(step.input, want); !slices.Equal(got, want) {
			t.Fatalf("after %s\nexpected:\n%s\nLeveret:\n%s", step.input,
				strings.Join(want, "\n"), strings.Join(got, "\n"))
		}
		if step.leveret != nil && slices.Equal(want, step.rabbitMQ) {
			t.Errorf("the difference after %s is none", step.input)
		}
	}
	if !*record {
		r.checkOpenAndSilent()
	}
}

func startBroker(t *testing.T) addresses {
	if !*record {
		const free = "127.0.0.1:0"
		s := servertest.Start(t, servertest.Options{Dir: t.TempDir(), HTTP: free, STOMP: free, Compatibility: "4.3"})
		return addresses{s.STOMPAddr(), s.Addr(), s.HTTPAddr()}
	}
	stomp, http := "127.0.0.1:"+testkit.ReservePort(t), testkit.ReservePort(t)
	config := filepath.Join(t.TempDir(), "rabbitmq.conf")
	text := fmt.Sprintf("stomp.listeners.tcp.1 = %s\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = %s\n",
		stomp, http)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	r := harness.StartRabbitMQ(t, harness.RabbitOptions{ConfigFile: config, Version4: true,
		Plugins: "rabbitmq_management,rabbitmq_stomp"})
	return addresses{stomp, r.Address, "127.0.0.1:" + http}
}

func readSessions(t *testing.T, path string) (all []*session) {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	next, last := &step{}, &step{}
	for line := range strings.Lines(string(text)) {
		switch line = strings.TrimSuffix(line, "\n"); {
		case line == "":
		case strings.HasPrefix(line, "== "):
			all = append(all, &session{name: line[3:]})
		case line[0] == '#':
			next.comments = append(next.comments, line)
		case line[0] == '~':
			last.leveret = append(last.leveret, line)
		case line[0] == '=' || line[1] == '<':
			last.rabbitMQ = append(last.rabbitMQ, line)
		default:
			s := all[len(all)-1]
			next.input, s.steps = line, append(s.steps, next)
			next, last = &step{}, next
		}
	}
	return all
}

func writeSessions(t *testing.T, path string, sessions []*session) {
	var lines []string
	for _, s := range sessions {
		lines = append(lines, "== "+s.name)
		for _, step := range s.steps {
			lines = append(lines, slices.Concat(step.comments, []string{step.input}, step.rabbitMQ, step.leveret)...)
		}
		lines = append(lines, "")
	}
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o644); err != nil {
		t.Error(err)
	}
}
