package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const (
	scheduleQueue = "amq.state.schedules.tasks"
	schedulesPath = ":15672/api/leveret/schedules/%2f/"
	// stampPublishes gives each message the header timestamp_in_ms.
	stampPublishes = "message_interceptors.incoming.set_header_timestamp.overwrite = false\n"
)

// everySecond returns the value of a schedule that misses no run.
func everySecond(queue, more string) string {
	return fmt.Sprintf(`{"every":"1s","missed":"all","queue":%q%s}`, queue, more)
}

func (n *node) setSchedule(name, value string) {
	n.t.Helper()
	n.put("parameters/schedule/%2f/"+name, `{"value":`+value+`}`)
}

type scheduleStatus struct {
	Node, State                string
	Last                       struct{ Time int64 }
	Published, Missed, Skipped int
}

func (n *node) awaitSchedule(name string, wanted func(scheduleStatus) bool) (s scheduleStatus) {
	n.t.Helper()
	eventuallySucceeds(n.t, func() error {
		body, err := n.Request("GET", schedulesPath+name, "")
		if err == nil && (json.Unmarshal(body, &s) != nil || !wanted(s)) {
			err = fmt.Errorf("unexpected schedule: %s", body)
		}
		return err
	})
	return s
}

// awaitRun waits until a schedule has published a run that is not due yet.
func (n *node) awaitRun(name string) scheduleStatus {
	n.t.Helper()
	now := time.Now().UnixMilli()
	return n.awaitSchedule(name, func(s scheduleStatus) bool { return s.Last.Time > now })
}

// scheduleLeader returns the node that runs the schedule, and another one.
func scheduleLeader(nodes []*node, name string) (leader, other *node) {
	i := slices.Index(allNames(nodes), nodes[0].awaitRun(name).Node)
	return nodes[i], nodes[(i+1)%len(nodes)]
}

// expectEverySecond checks that the queue of the same name has each run of a schedule once, in order and not early.
func (n *node) expectEverySecond(name string) {
	n.t.Helper()
	s := n.awaitRun(name)
	runs := n.open().Drain(name)
	if len(runs) < s.Published || s.Missed != 0 {
		n.t.Fatalf("%s has %d runs: %+v", name, len(runs), s)
	}
	for i, d := range runs {
		want := s.Last.Time + 1000*int64(i+1-s.Published)
		if stored, _ := d.Headers["timestamp_in_ms"].(int64); d.Headers["x-schedule-time"] != want || stored < want {
			n.t.Fatalf("run %d of %s should be that of %d: %v", i, name, want, d.Headers)
		}
	}
}

//tier:race
func TestSchedulesSurviveFaultsOfTheirLeader(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, fixedLeaders+stampPublishes)
		awaitVoters(t, nodes)
		nodes[0].put("policies/%2f/ids", `{"pattern":"^busy$","definition":{"id-by":"message-id"}}`)
		for name, arguments := range map[string]amqp.Table{"quorum": quorumType, "classic": nil,
			"full": {"x-max-length": 1, "x-overflow": "reject-publish"},
			"busy": quorumType} {
			nodes[1].open().Declare(name, true, arguments)
			nodes[0].setSchedule(name, everySecond(name, map[string]string{"busy": `,"overlap":"skip"`}[name]))
		}
		for _, fault := range [][2]func(*node){{(*node).Kill, (*node).Start}, {(*node).Freeze, (*node).Thaw},
			{(*node).Partition, (*node).Heal}, {(*node).Stop, (*node).Start}} {
			nodes[0].awaitVoterCount(scheduleQueue, 3)
			leader, other := scheduleLeader(nodes, "quorum")
			fault[0](leader)
			other.awaitRun("quorum")
			other.awaitRun("quorum")
			fault[1](leader)
			leader.awaitRun("classic")
		}
		nodes[2].expectEverySecond("quorum")
		nodes[2].expectEverySecond("classic")
		s := nodes[2].awaitSchedule("busy", func(s scheduleStatus) bool { return s.Skipped > 5 })
		if runs := nodes[2].open().Drain("busy"); s.Published != 1 || len(runs) == 0 {
			t.Errorf("%d runs without overlap: %+v", len(runs), s)
		}
		nodes[2].awaitRun("busy")
		for _, n := range nodes {
			n.awaitResponse(schedulesPath+"busy", `"state":"running"`)
			n.awaitResponse(":15672/api/leveret/attention", `schedule \"full\"`, "has refused")
		}
		expectText(t, nodes[2].mustRun("ctl", "list_schedules"), "full\tblocked\t2", "quorum\trunning\t2")
		nodes[2].setSchedule("classic", everySecond("classic", `,"paused":true`))
		output := nodes[2].mustRun("ctl", "run_schedule classic")
		extra := slices.DeleteFunc(nodes[0].open().Drain("classic"),
			func(d amqp.Delivery) bool { return d.MessageId[14] != '4' })
		expectText(t, output, extra[0].MessageId) // its UUID has version 4
	})
}

// Slow disks make each step of a run take 100 ms, so the crashes fall into all three, and after the last.
func TestScheduleSurvivesACrashInEachStep(t *testing.T) {
	for _, count := range []int{1, 3} {
		testcluster.RunCase(t, fmt.Sprint(count, " nodes"), func(t *testing.T) {
			nodes := startClusterWith(t, count, fixedLeaders+stampPublishes)
			awaitVoters(t, nodes)
			nodes[0].open().Declare("q", true, quorumType)
			nodes[0].setSchedule("q", everySecond("q", ""))
			for offset := 50 * time.Millisecond; offset < 500*time.Millisecond; offset += 100 * time.Millisecond {
				nodes[0].awaitVoterCount(scheduleQueue, count)
				leader, _ := scheduleLeader(nodes, "q")
				var restore []func()
				for _, n := range nodes {
					restore = append(restore, n.DelaySyncs(n.Process(), 100*time.Millisecond))
				}
				time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second + offset)))
				leader.Kill()
				for _, f := range restore {
					f()
				}
				leader.Start()
			}
			nodes[0].expectEverySecond("q")
		})
	}
}

func TestMinorityBeginsNoRun(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, fixedLeaders+stampPublishes)
		awaitVoters(t, nodes)
		nodes[0].open().Declare("q", true, quorumType)
		nodes[0].setSchedule("q", everySecond("q", ""))
		nodes[0].awaitVoterCount(scheduleQueue, 3)
		leader, _ := scheduleLeader(nodes, "q")
		leader.open().Declare("local", true, nil)
		leader.setSchedule("local", everySecond("local", ""))
		leader.awaitRun("local")
		others := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return n == leader })
		others[0].Freeze()
		others[1].Freeze()
		from := time.Now().UnixMilli()
		leader.awaitResponse(":15672/api/leveret/attention", "schedule_blocked", "no reachable leader")
		_, err := leader.Request("GET", schedulesPath+"q", "")
		expectText(t, fmt.Sprint(err), "503", "no reachable leader")
		until := time.Now().UnixMilli()
		others[0].Thaw()
		others[1].Thaw()
		leader.awaitRun("local")
		for _, d := range leader.open().Drain("local") {
			if d.Headers["x-schedule-time"].(int64) > from && d.Headers["timestamp_in_ms"].(int64) < until {
				t.Errorf("a minority has published %v", d.Headers)
			}
		}
		leader.expectEverySecond("q")
	})
}

func TestScheduleLeavesAnUnavailableTarget(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, fixedLeaders+stampPublishes)
		awaitVoters(t, nodes)
		nodes[0].open().Declare("q", true, quorumType)
		nodes[0].open().Declare("s", true, quorumType)
		nodes[2].open().Declare("pair", true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 2})
		nodes[0].awaitVoterCount("pair", 2)
		viaHeaders := func(queue string) string { // the same exchange and routing key for both schedules
			if err := nodes[0].open().QueueBind(queue, "", "amq.headers", false, amqp.Table{"to": queue}); err != nil {
				t.Fatal(err)
			}
			return `{"every":"1s","missed":"all","exchange":"amq.headers","properties":{"headers":{"to":"` + queue + `"}}}`
		}
		toPair := viaHeaders("pair")
		nodes[0].setSchedule("q", viaHeaders("q"))
		nodes[0].awaitVoterCount(scheduleQueue, 3)
		nodes[2].Kill()
		nodes[0].setSchedule("s", toPair)
		nodes[0].awaitSchedule("s", func(s scheduleStatus) bool { return s.State == "blocked" })
		nodes[0].expectEverySecond("q")
		nodes[0].setSchedule("s", everySecond("s", ""))
		nodes[0].expectEverySecond("s")
	})
}

func TestScheduleOfAStandaloneNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		first := testcluster.Reserve(t, 3)
		n := prepareStandalone(t, first, 0)
		n.appendConfig(stampPublishes)
		n.Start()
		n.open().Declare("q", true, quorumType)
		n.setSchedule("q", everySecond("q", ""))
		n.awaitRun("q")
		n.backUp()
		n.awaitRun("q")
		loseDisks(n)
		n.runCtl("restore " + n.backupFile())
		n.Start()
		n.awaitRun("q")
		n.Stop()

		n.Configure(clusterConfig(first, 0, 3, "secret") + stampPublishes)
		nodes := []*node{n, prepareNode(t, first, 1, 3, "secret", stampPublishes),
			prepareNode(t, first, 2, 3, "secret", stampPublishes)}
		launchCluster(t, nodes)
		awaitVoters(t, nodes)
		nodes[1].awaitVoterCount(scheduleQueue, 3)
		nodes[1].awaitVoterCount("q", 3)
		n.Kill()
		nodes[1].expectEverySecond("q")
	})
}

func TestScheduleLoadedAtBootAllowsAJoin(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "definitions.json")
		if err := os.WriteFile(file, []byte(`{"vhosts":[{"name":"/"}],"parameters":[{"component":"schedule","vhost":"/",`+
			`"name":"s","value":{"cron":"@yearly","queue":"q"}}]}`), 0o600); err != nil {
			t.Fatal(err)
		}
		all := prepareContainers(t, 2, "load_definitions = "+file+"\n")
		startContainers(all...)
		time.Sleep(time.Second)
		all[1].run("stop_app", "join_cluster rabbit@mq-0", "start_app")
	})
}

func TestScheduleSurvivesTheLossOfItsTable(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, fixedLeaders+stampPublishes)
		awaitVoters(t, nodes)
		nodes[0].open().Declare("q", true, nil)
		nodes[2].setSchedule("q", everySecond("q", ""))
		for i, n := range nodes[:2] {
			n.awaitVoterCount(scheduleQueue, 3-i)
			nodes[2].mustRun("queues", "delete_member "+scheduleQueue+" "+n.name(i))
		}
		nodes[2].awaitVoterCount(scheduleQueue, 1)
		nodes[2].awaitRun("q")
		nodes[2].Kill()
		for _, n := range nodes[:2] {
			n.awaitResponse(":15672/api/leveret/attention", "schedule_blocked")
		}
		if findings := string(nodes[0].get(":15672/api/leveret/attention")); strings.Count(findings, `"schedule_blocked"`) != 1 {
			t.Errorf("want the finding once: %s", findings)
		}
		nodes[2].forgetThrough(nodes[0])
		nodes[0].expectEverySecond("q")
	})
}
