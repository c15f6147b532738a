package cluster

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// zoneRules returns the variable for rules in which Europe/Berlin is always some seconds ahead of UTC.
func zoneRules(t *testing.T, offset int) string {
	file := append([]byte("TZif"), make([]byte, 32)...) // see RFC 8536: one type, and no transitions
	for _, n := range []int{1, 2, offset} {
		file = binary.BigEndian.AppendUint32(file, uint32(n))
	}
	dir := t.TempDir()
	if os.Mkdir(filepath.Join(dir, "Europe"), 0o700) != nil ||
		os.WriteFile(filepath.Join(dir, "Europe", "Berlin"), append(file, 0, 0, 'X', 0), 0o600) != nil ||
		os.WriteFile(filepath.Join(dir, "tzdata.zi"), []byte("# version 2999a\n"), 0o600) != nil {
		t.Fatal("cannot write the zone files")
	}
	return "ZONEINFO=" + dir
}

// The rules differ by seconds instead of an hour, which the schedules cannot tell apart. Slow disks make the crashes
// fall before and after a run's row is stored.
func TestNodesWithDifferentZoneRulesPublishEachRunOnce(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes, first, offsets := make([]*node, 3), testcluster.Reserve(t, 3), []int{0, 7, 23}
		for i := range nodes {
			nodes[i] = prepareNode(t, first, i, 3, "secret", fixedLeaders, zoneRules(t, offsets[i]))
		}
		launchCluster(t, nodes)
		awaitVoters(t, nodes)
		expectText(t, nodes[1].mustRun("ctl", "status"), "Time zone rules: 2999a")
		nodes[0].open().Declare("q", true, quorumType)
		idle := (time.Now().UTC().Hour() + 12) % 24
		nodes[0].setSchedule("q", fmt.Sprintf(
			`{"cron":"*/10 * %d-%d * * *","timezone":"Europe/Berlin","missed":"all","queue":"q"}`, (idle+1)%24, (idle+23)%24))
		for delay := 50 * time.Millisecond; delay < 700*time.Millisecond; delay += 100 * time.Millisecond {
			nodes[0].awaitVoterCount(scheduleQueue, 3)
			time.Sleep(30 * time.Second) // the new leader's clock may have to reach the last run
			leader, _ := scheduleLeader(nodes, "q")
			var restore []func()
			for _, n := range nodes {
				restore = append(restore, n.DelaySyncs(n.Process(), 100*time.Millisecond))
			}
			time.Sleep(time.Until(time.UnixMilli(leader.awaitRun("q").Last.Time).Add(10*time.Second + delay)))
			leader.Kill()
			for _, f := range restore {
				f()
			}
			time.Sleep(10 * time.Second)
			leader.Start()
		}
		var walls []int64
		used := map[int]bool{}
		for _, d := range nodes[0].open().Drain("q") {
			second := d.Headers["x-schedule-time"].(int64) / 1000
			i := slices.IndexFunc(offsets, func(offset int) bool { return (second+int64(offset))%10 == 0 })
			walls, used[i] = append(walls, second+int64(offsets[i])), true
		}
		for i, wall := range walls {
			if wall != walls[0]+10*int64(i) {
				t.Fatalf("run %d is repeated or skipped; the wall clocks showed %v", i, walls)
			}
		}
		if len(used) < 2 || len(walls) < 20 {
			t.Errorf("%d runs by the nodes %v", len(walls), used)
		}
	})
}

// The release accepts an expression that is now refused, and cannot read one that is now accepted.
func TestSchedulesInARollingUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, fixedLeaders)
	useRelease(t, harness.LatestRelease, nodes...)
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("q", true, quorumType)
	const misread = `{"cron":"*, * * * * *","missed":"all","queue":"q"`
	nodes[0].setSchedule("q", misread+"}")
	nodes[0].awaitVoterCount(scheduleQueue, 3)
	const midnight = `{"value":{"cron":"@midnight","queue":"q"}}`
	for i, n := range nodes {
		if i > 0 {
			_, err := nodes[0].Request("PUT", ":15672/api/parameters/schedule/%2f/new", midnight)
			expectText(t, fmt.Sprint(err), "400", "upgrade and start "+n.name(i))
		}
		n.Stop()
		n.UseBinary("")
		n.Start()
		n.awaitVoterCount(scheduleQueue, 3)
		n.awaitRun("q")
	}
	awaitClusterVersion(t, nodes)
	nodes[0].put("parameters/schedule/%2f/new", midnight)
	nodes[0].awaitResponse(schedulesPath+"q", `"state":"running"`, `"missed":0`, `"warning":"cron: a space`)
	nodes[0].awaitResponse(":15672/api/leveret/attention", "schedule_ambiguous")
	nodes[0].setSchedule("q", misread+`,"paused":true}`)
	_, err := nodes[0].Request("POST", ":15672/api/definitions",
		`{"parameters":[{"component":"schedule","vhost":"/","name":"q","value":`+misread+`}}]}`)
	if err != nil {
		t.Fatal(err)
	}
	nodes[0].awaitRun("q")
}
