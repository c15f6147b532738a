// Package amqp10_test checks Leveret's AMQP 1.0 against RabbitMQ's and against real clients.
package amqp10_test

// This file replays protocol sessions that were recorded from RabbitMQ 4.2.5.
//
// A scenario is a Go function that only sends. Its transcript in testdata/recorded lists what it sent (">"), how
// RabbitMQ responded ("<") and what happened outside the connection ("!"). Leveret must produce the same
// transcript, apart from the changes that testdata/differences.txt lists with their reasons.
//
// To record again, run as root in the directory test:
//
//	go test -exec $PWD/loopback-only.sh ./amqp10 -run TestRecorded -record

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

var (
	recordFlag = flag.Bool("record", false, "record the scenarios from RabbitMQ 4.2.5 instead of replaying them")
	replayWait = flag.Duration("replay-wait", 20*time.Second, "how long a replay waits for a recorded frame")
)

// scenarios maps a name to a scenario.
type scenarios map[string]func(r *scenarioRun)

// scenarioGroups has one entry for each file in testdata/recorded. Each group is replayed on its own broker.
var scenarioGroups = map[string]func() scenarios{
	"connection": connectionScenarios,
	"malformed":  malformedScenarios,
	"attach":     attachScenarios,
	"access":     accessScenarios,
	"publish":    publishScenarios,
	"overload":   overloadScenarios,
	"consume":    consumeScenarios,
	"management": managementScenarios,
}

func TestRecorded(t *testing.T) {
	var rabbitMQ brokerUnderTest
	if *recordFlag {
		rabbitMQ = startRecordedRabbitMQ(t)
	}
	differences := readDifferences(t)

	// The scenarios mostly wait, so more of them run together than t.Parallel would allow.
	var wg sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, 16)
	transcripts := map[string]map[string]string{}
	for group, list := range scenarioGroups {
		b, recorded := rabbitMQ, readTranscripts(t, group)
		if !*recordFlag {
			b = startReplayedLeveret(t)
		}
		for name := range recorded {
			if list()[name] == nil {
				if delete(recorded, name); !*recordFlag {
					t.Errorf("%s has a recording of %s, which is not a scenario", transcriptPath(group), name)
				}
			}
		}
		byName := maps.Clone(recorded) // keeps the scenarios that -run excludes
		transcripts[group] = byName
		for name, scenario := range list() {
			want := recorded[name]
			if !*recordFlag {
				want = differences.apply(name, want)
			}
			wg.Go(func() {
				slots <- struct{}{}
				defer func() { <-slots }()
				t.Run(group+"/"+name, func(t *testing.T) {
					got := runScenario(t, b, name, scenario, want)
					if !*recordFlag && got != want {
						t.Errorf("- expected, + Leveret:\n%s", lineDiff(want, got))
					}
					mu.Lock()
					defer mu.Unlock()
					byName[name] = got
				})
			})
		}
	}
	wg.Wait()

	if *recordFlag {
		for group, byName := range transcripts {
			writeTranscripts(t, group, byName)
		}
		return
	}
	for _, d := range differences {
		if !d.used {
			t.Errorf("testdata/differences.txt: no recording contains %s", d.rabbitMQ)
		}
	}
}

func startReplayedLeveret(t *testing.T) brokerUnderTest {
	s := servertest.Start(t, servertest.Options{Dir: t.TempDir(), HTTP: "127.0.0.1:0", Compatibility: "4.3"})
	return brokerUnderTest{s.Addr(), s.HTTPAddr(), func(*scenarioRun) { s.SetAlarm(broker.MemoryAlarm, true) }}
}

func startRecordedRabbitMQ(t *testing.T) brokerUnderTest {
	port, config := testkit.ReservePort(t), filepath.Join(t.TempDir(), "rabbitmq.conf")
	text := "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = " + port + "\n"
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	r := harness.StartRabbitMQ(t, harness.RabbitOptions{ConfigFile: config, Plugins: "rabbitmq_management", Version4: true})
	return brokerUnderTest{r.Address, "127.0.0.1:" + port, func(run *scenarioRun) {
		r.Ctl(run.t, "eval", `{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"`+run.vhost+`">>, queue, <<"q">>)), `+
			`sys:suspend(amqqueue:get_pid(Q)).`)
	}}
}

func transcriptPath(group string) string { return filepath.Join("testdata", "recorded", group+".txt") }

func readTranscripts(t *testing.T, group string) map[string]string {
	text, err := os.ReadFile(transcriptPath(group))
	if err != nil && !*recordFlag {
		t.Fatal(err)
	}
	byName := map[string]string{}
	for _, part := range strings.Split("\n"+string(text), "\n== ")[1:] {
		name, transcript, _ := strings.Cut(part, "\n")
		byName[name] = strings.TrimSpace(transcript)
	}
	return byName
}

func writeTranscripts(t *testing.T, group string, byName map[string]string) {
	text := []byte("Recorded from RabbitMQ 4.2.5 by recorded_test.go. Do not edit.\n")
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		text = fmt.Appendf(text, "\n== %s\n%s\n", name, byName[name])
	}
	if err := os.WriteFile(transcriptPath(group), text, 0o644); err != nil {
		t.Error(err)
	}
}

// A difference replaces a part of RabbitMQ's transcripts with what Leveret deliberately sends instead.
type difference struct {
	scenarios         []string // none means all
	rabbitMQ, leveret string
	used              bool
}

type differenceList []*difference

// readDifferences reads the format that the head of the file describes.
func readDifferences(t *testing.T) (list differenceList) {
	text, err := os.ReadFile("testdata/differences.txt")
	if err != nil {
		t.Fatal(err)
	}
	entry := regexp.MustCompile(`(?m)^(?:@ (.*)\n)?((?:- .*\n)+)((?:\+ .*\n)+)`)
	marks := regexp.MustCompile(`(?m)^[-+] `)
	for paragraph := range strings.SplitSeq(string(text), "\n\n") {
		paragraph += "\n"
		for _, m := range entry.FindAllStringSubmatch(paragraph, -1) {
			list = append(list, &difference{scenarios: strings.Fields(m[1]),
				rabbitMQ: strings.TrimSpace(marks.ReplaceAllString(m[2], "")),
				leveret:  strings.TrimSpace(marks.ReplaceAllString(m[3], ""))})
		}
		reason := strings.TrimSpace(entry.ReplaceAllString(paragraph, ""))
		if !regexp.MustCompile(`^(#.*\n)+$`).MatchString(reason + "\n") {
			t.Fatalf("testdata/differences.txt: expected a reason and then entries:\n%s", paragraph)
		}
	}
	return list
}

func (list differenceList) apply(scenario, transcript string) string {
	for _, d := range list {
		inScope := len(d.scenarios) == 0 || slices.Contains(d.scenarios, scenario)
		if inScope && strings.Contains(transcript, d.rabbitMQ) {
			transcript, d.used = strings.ReplaceAll(transcript, d.rabbitMQ, d.leveret), true
		}
	}
	return transcript
}

// lineDiff returns the lines that differ, each run of them after the line that precedes it.
func lineDiff(want, got string) string {
	a, b := strings.Split(want, "\n"), strings.Split(got, "\n")
	common := make([][]int, len(a)+1) // the length of the longest common subsequence of a[i:] and b[j:]
	for i := len(a); i >= 0; i-- {
		common[i] = make([]int, len(b)+1)
		for j := len(b) - 1; j >= 0 && i < len(a); j-- {
			if common[i][j] = max(common[i+1][j], common[i][j+1]); a[i] == b[j] {
				common[i][j] = common[i+1][j+1] + 1
			}
		}
	}
	var out, context string
	for i, j := 0, 0; i < len(a) || j < len(b); {
		switch {
		case i < len(a) && j < len(b) && a[i] == b[j]:
			context, i, j = "  "+a[i]+"\n", i+1, j+1
		case j == len(b) || i < len(a) && common[i+1][j] >= common[i][j+1]:
			out, context, i = out+context+"- "+a[i]+"\n", "", i+1
		default:
			out, context, j = out+context+"+ "+b[j]+"\n", "", j+1
		}
	}
	return out
}
