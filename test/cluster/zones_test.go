package cluster

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const (
	byZone      = "quorum_queue.member_placement_tag = az\n"
	quickRepair = "queue_leader_rebalancing_delay = 2000\n"
	zoneCheck   = "check_if_zone_is_quorum_critical "
)

// zonedCluster is a cluster whose node i has the tag az = letters[i].
type zonedCluster struct {
	t       *testing.T
	nodes   []*node
	letters string
}

func prepareZones(t *testing.T, letters, config string) zonedCluster {
	c := zonedCluster{t, prepareCluster(t, len(letters), config), letters}
	for i, n := range c.nodes {
		n.appendConfig("node_tags.az = " + letters[i:i+1] + "\n")
	}
	return c
}

func (c zonedCluster) in(zone byte) (nodes []*node) {
	for i, n := range c.nodes {
		if c.letters[i] == zone {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (c zonedCluster) kill(zone byte) {
	for _, n := range c.in(zone) {
		n.Kill()
	}
}

func (c zonedCluster) running() *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.Alive() })]
}

// zonesOf returns the letters of the named nodes, such as "abc".
func (c zonedCluster) zonesOf(names []string) (zones string) {
	for i, n := range c.nodes {
		if slices.Contains(names, n.name(i)) {
			zones += c.letters[i : i+1]
		}
	}
	return zones
}

// layout returns the zones of the replicas of each replicated queue, including the hidden ones.
func (c zonedCluster) layout() map[string]string {
	all := map[string]string{}
	for _, path := range []string{"/api/queues", "/api/leveret/state-queues"} {
		for _, q := range getJSON[[]struct {
			Name, Node string
			Members    []string
			Mirrors    []string `json:"recoverable_slaves"`
		}](c.running(), path) {
			if replicas := append(q.Members, q.Mirrors...); len(replicas) > 0 {
				all[q.Name] = c.zonesOf(append(replicas, q.Node))
			}
		}
	}
	return all
}

func isSpread(layout map[string]string) bool {
	return slices.Equal(slices.Compact(slices.Collect(maps.Values(layout))), []string{"abc"})
}

// awaitLayout polls rarely, because each request visits all nodes.
func (c zonedCluster) awaitLayout(what string, wanted func(map[string]string) bool) {
	c.t.Helper()
	testkit.Await(c.t, what, func() map[string]string { time.Sleep(time.Second); return c.layout() }, wanted)
}

// awaitVoterZones waits until the zones of the metadata voters are one of the given strings.
func (c zonedCluster) awaitVoterZones(wanted ...string) {
	c.t.Helper()
	testkit.Await(c.t, fmt.Sprint("the voters are in ", wanted), func() string {
		time.Sleep(time.Second)
		var names []string
		for _, n := range getJSON[[]map[string]string](c.running(), "/api/nodes?columns=name,raft_membership") {
			if n["raft_membership"] == "voter" {
				names = append(names, n["name"])
			}
		}
		return c.zonesOf(names)
	}, func(got string) bool { return slices.Contains(wanted, got) })
}

var fiveVoters = []string{"aabbc", "aabcc", "abbcc"} // read-only

// expectQueuesCommand runs `leveret queues`, and checks its exit code and output.
func (n *node) expectQueuesCommand(words string, code int, parts ...string) {
	n.t.Helper()
	output, err := n.runCommand("leveret queues --data-dir " + n.Dir() + " " + words)
	if (err == nil) != (code == 0) || err != nil && !strings.Contains(err.Error(), fmt.Sprint(" ", code)) ||
		slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(output, part) }) {
		n.t.Fatalf("%s: want code %d and %q, got %v:\n%s", words, code, parts, err, output)
	}
}

// awaitZoneFindings waits until the findings about zones have exactly the given sorted codes.
func (n *node) awaitZoneFindings(want ...string) {
	n.t.Helper()
	testkit.Await(n.t, fmt.Sprint("the findings are ", want), func() (codes []string) {
		time.Sleep(time.Second)
		for _, f := range getJSON[[]struct{ Code string }](n, "/api/leveret/attention") {
			if strings.Contains(f.Code, "zone") {
				codes = append(codes, f.Code)
			}
		}
		return slices.Sorted(slices.Values(codes))
	}, func(got []string) bool { return slices.Equal(got, want) })
}

// declareEachType declares a quorum queue, a mirrored queue and a stream with 5 messages each.
func (n *node) declareEachType(suffix string) {
	n.put("policies/%2f/ha", `{"pattern":"^mirrored","definition":{"ha-mode":"exactly","ha-params":3}}`)
	n.declareFilled("quorum"+suffix, quorumType, 5)
	n.declareFilled("mirrored"+suffix, nil, 5)
	n.declareFilled("stream"+suffix, amqp.Table{"x-queue-type": "stream"}, 5)
}

// commitToKafka commits a transaction to the topic events, and advances the offset of a group to the given one.
func commitToKafka(t *testing.T, seeds []string, offset int64) {
	t.Helper()
	c := newKafkaClient(t, seeds, kgo.TransactionalID("writer"))
	defer c.Close()
	admin, offsets := kadm.NewClient(c), kadm.Offsets{}
	before, err := admin.FetchOffsets(t.Context(), "readers")
	if got := before["events"][0].At; got != offset-1 {
		t.Fatalf("the group's offset is %d, want %d: %v", got, offset-1, err)
	}
	offsets.AddOffset("events", 0, offset, -1)
	for _, err := range []error{c.BeginTransaction(), c.ProduceSync(t.Context(), &kgo.Record{Topic: "events"}).FirstErr(),
		c.EndTransaction(t.Context(), kgo.TryCommit), admin.CommitAllOffsets(t.Context(), "readers", offsets)} {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestZoneOutage loses the zone whose node has declared, and so leads, nearly everything.
//
//tier:race
func TestZoneOutage(t *testing.T) { testcluster.Run(t, testZoneOutage) }

func testZoneOutage(t *testing.T) {
	c := prepareZones(t, "aabbcc", singleCopies+byZone+quickRepair+strings.Replace(retainedConfig, "_mqtt", "_mqtt,leveret_kafka", 1))
	seeds, lost, survivor := listenForKafka(c.nodes...), c.nodes[0], c.nodes[3]
	launchCluster(t, c.nodes)
	c.awaitVoterZones(fiveVoters...)
	lost.declareEachType("")
	lost.declareFilled("own", nil, 1)
	declareStateful(t, lost.open())
	publishStateful(t, lost.open(), "m0", "first")
	lost.cleanMQTT5().Publish(retainedPublish("a", "before"))
	admin := kadm.NewClient(newKafkaClient(t, seeds[:1]))
	if _, err := admin.CreateTopic(t.Context(), 3, 3, nil, "events"); err != nil {
		t.Fatal(err)
	}
	commitToKafka(t, seeds[:1], 1)
	if layout := c.layout(); !isSpread(layout) || len(layout) < 13 {
		t.Fatalf("the replicas are in %v", layout)
	}
	brokers, err := admin.ListBrokers(t.Context())
	if admin.Close(); err != nil || len(brokers) != len(seeds) {
		t.Fatal(brokers, err)
	}
	for _, b := range brokers {
		if want := string(c.letters[slices.Index(seeds, b.Host+":9092")]); b.Rack == nil || *b.Rack != want {
			t.Errorf("%+v is not in rack %s", b, want)
		}
	}
	survivor.expectQueuesCommand(zoneCheck+"a", 0, "queue 'own' in vhost '/' exists only in zone a")
	survivor.expectQueuesCommand(zoneCheck+"d", 64, `Unknown zone "d"`)

	c.kill('a')
	for _, queue := range []string{"quorum", "mirrored", "stream"} {
		publishRange(survivor, queue, 5, 10)
	}
	consumeRange(survivor, "quorum", 10)
	consumeRange(survivor, "mirrored", 10)
	survivor.awaitResponse(":15672/api/queues/%2f/stream", `"messages":10`, `"`+lost.name(0)+`":"a"`)
	publishStateful(t, survivor.open(), "m1", "second")
	survivor.fireDelayed(2)
	expectDeliveries(t, survivor.open(), "later", "m0 m1")
	survivor.cleanMQTT5().Publish(retainedPublish("b", "during"))
	survivor.expectRetained("a=before", "b=during")
	commitToKafka(t, seeds[2:], 2)
	survivor.declareEachType("-late")
	survivor.setSchedule("tick", everySecond("quorum", "")) // the first schedule creates a hidden queue
	survivor.awaitRun("tick")
	survivor.awaitResponse(":15672/api/nodes/"+lost.name(0), `"running":false`, `"node_tags":{"az":"a"}`, `"zone":"a"`)
	survivor.expectQueuesCommand(zoneCheck+"b", 69, "the metadata store would", "queue 'mirrored'", retainedQueue)
	survivor.expectQueuesCommand("spread_replicas --dry-run", 0, "quorum-late", "mirrored-late", "stream-late", "amq.state.")
	survivor.expectQueuesCommand("spread_replicas", 69, "only while all nodes are connected")
	survivor.awaitResponse(":15672/api/leveret/attention", `"zone_has_majority"`)

	launchCluster(t, c.in('a'))
	c.awaitLayout("the late queues are spread", isSpread)
	lost.awaitZoneFindings()
	c.kill('b')
	consumeRange(lost, "quorum-late", 5)
	consumeRange(lost, "mirrored-late", 5)
	lost.awaitRun("tick")
}

// TestZonesKeepTheMetadata lets the nodes of the largest zone vote first, and turns zones on afterwards.
func TestZonesKeepTheMetadata(t *testing.T) {
	cases := map[string][]string{"aabc": {"abc"}}
	if !testing.Short() {
		cases["aaabc"], cases["aaabbbccc"] = []string{"abc"}, fiveVoters
	}
	for letters, voters := range cases {
		testcluster.RunCase(t, letters, func(t *testing.T) {
			c := prepareZones(t, letters, fixedLeaders)
			last := c.nodes[len(letters)-1]
			launchCluster(t, c.nodes[:len(letters)-1])
			last.Start()
			if len(letters) == 5 {
				c.awaitVoterZones(letters)
			}
			last.appendConfig(byZone)
			last.Restart()
			c.awaitVoterZones(voters...)
			last.awaitZoneFindings("zone_tag_mismatch")
			for _, zone := range []string{"a", "b", "c"} {
				last.expectQueuesCommand(zoneCheck+zone, 0)
			}
			c.kill('a')
			last.declareFilled("work", quorumType, 1)
			last.awaitResponse(":15672/api/leveret/attention", `"has_majority":true`)
		})
	}
}

// TestZonesByPolicy has no default placement tag and no automatic repair.
func TestZonesByPolicy(t *testing.T) { testcluster.Run(t, testZonesByPolicy) }

func testZonesByPolicy(t *testing.T) {
	c := prepareZones(t, "aabc", singleCopies+fixedLeaders+quickRepair)
	n := c.nodes[1]
	launchCluster(t, c.nodes[:3])
	tagged := func(tag any) amqp.Table { return amqp.Table{"x-queue-type": "quorum", "x-member-placement-tag": tag} }
	n.declareFilled("plain", quorumType, 1)
	n.declareFilled("argument", tagged("az"), 5)
	n.declareFilled("overruled", tagged("rack"), 1)
	n.awaitZoneFindings("too_few_zones", "too_few_zones", "zone_tag_missing")
	n.put("policies/%2f/p", `{"pattern":"^overruled","definition":{"member-placement-tag":"row"}}`)
	n.put("operator-policies/%2f/p", `{"pattern":"^overruled","definition":{"member-placement-tag":"az"}}`)
	n.declareFilled("pinned", tagged("az"), 1)
	n.expectQueuesCommand("delete_member pinned "+c.nodes[0].name(0), 0)
	n.expectQueuesCommand("add_member pinned "+c.nodes[0].name(0), 0)
	for _, invalid := range []any{"", 1} {
		if _, err := n.open().QueueDeclare("bad", true, false, false, false,
			tagged(invalid)); client.ReplyCode(err) != 406 {
			t.Errorf("the argument %#v: %v", invalid, err)
		}
		body, _ := n.Request(http.MethodPut, ":15672/api/policies/%2f/bad",
			fmt.Sprintf(`{"pattern":"bad","definition":{"member-placement-tag":%#v}}`, invalid))
		expectText(t, string(body), "bad_request", "is not a valid member placement tag")
	}

	c.nodes[3].Start()
	n.awaitZoneFindings("zone_has_majority")
	n.expectQueuesCommand(zoneCheck+"a", 64, "no default placement tag")
	n.expectQueuesCommand(zoneCheck+"a --tag az --formatter json", 69, `"name":"argument"`, `"metadata":true`)
	n.expectQueuesCommand("spread_replicas --dry-run", 0, "argument\t"+c.nodes[0].name(0)+"\t"+c.nodes[3].name(3))
	c.nodes[2].expectQueuesCommand("spread_replicas", 0, "(2 of 2)")
	want := map[string]string{"plain": "aab", "pinned": "aab", "argument": "abc", "overruled": "abc"}
	n.declareFilled("mirrored", nil, 1)
	for _, step := range [][2]string{{"3", "abc"}, {"4", "aabc"}, {"3", "abc"}} {
		n.put("policies/%2f/ha", `{"pattern":"^mirrored","definition":
			{"member-placement-tag":"az","ha-mode":"exactly","ha-params":`+step[0]+`}}`)
		want["mirrored"] = step[1]
		c.awaitLayout(fmt.Sprint(want), func(got map[string]string) bool { return maps.Equal(got, want) })
	}
	c.kill('a')
	consumeRange(c.nodes[3], "argument", 5)
}

// TestZoneRepairNeedsDiskSpace has no room in the third zone at first, and then only on its second node.
func TestZoneRepairNeedsDiskSpace(t *testing.T) { testcluster.Run(t, testZoneRepairNeedsDiskSpace) }

func testZoneRepairNeedsDiskSpace(t *testing.T) {
	c := prepareZones(t, "aabcc", quickRepair)
	n := c.nodes[2]
	for _, full := range c.in('c') {
		full.UseSmallDisk()
	}
	launchCluster(t, c.nodes)
	c.awaitVoterZones(c.letters)
	for i, full := range c.in('c') {
		full.Stop()
		n.awaitLogLine("cluster node down", full.name(3+i)) // until then, it could get a replica
	}
	n.open().Declare("work", true, quorumType)
	n.open().Publish("work", amqp.Persistent, strings.Repeat("x", 8<<20))
	launchCluster(t, c.in('c'))
	for i, full := range c.in('c') {
		free := getJSON[map[string]int64](full, "/api/nodes/"+full.name(3+i)+"?columns=disk_free")["disk_free"]
		full.runCtl(fmt.Sprint("set_disk_free_limit ", free-12<<20))
	}
	n.put("policies/%2f/p", `{"pattern":"work","definition":{"member-placement-tag":"az"}}`)
	n.awaitLogged("too little free disk space")

	c.kill('a')
	time.Sleep(15 * time.Second) // until the queue has no leader
	n.expectQueuesCommand("spread_replicas --dry-run", 0, "work")
	launchCluster(t, c.in('a'))
	c.nodes[4].runCtl("set_disk_free_limit 1MB")
	c.awaitLayout("the queue is spread", isSpread)
}

// TestRecoverFromZoneLoss replaces the nodes of a zone that is permanently lost.
func TestRecoverFromZoneLoss(t *testing.T) { testcluster.Run(t, testRecoverFromZoneLoss) }

func testRecoverFromZoneLoss(t *testing.T) {
	c := prepareZones(t, "aabbcc", singleCopies+byZone+fixedLeaders)
	launchCluster(t, c.nodes)
	c.awaitVoterZones(fiveVoters...)
	lost, survivor := c.in('a'), c.nodes[2]
	lost[0].declareEachType("")
	lost[1].declareFilled("own", nil, 1)
	if layout := c.layout(); !isSpread(layout) {
		t.Fatalf("the replicas are in %v", layout)
	}
	loseDisks(lost...)
	publishRange(survivor, "quorum", 5, 10)
	output := ""
	run := func(line, other string) {
		printed, err := survivor.runCommand(strings.NewReplacer("DIR", survivor.Dir(), "NODE", other, "ZONE", "b").Replace(line))
		if output += printed; err != nil {
			t.Fatalf("%s: %v: %s", line, err, printed)
		}
	}
	for line := range strings.Lines(docSection(t, "operate/backup-and-recovery.md", "### Recover from the loss of a zone")) {
		switch line = strings.TrimSpace(line); {
		case strings.Contains(line, "(clustering.md#add-a-node)"):
			c.awaitLayout("the other zones have three replicas", func(got map[string]string) bool {
				zones := got["quorum"] + got["mirrored"] + got["stream"]
				return len(zones) == 9 && !strings.Contains(zones, "a")
			})
			launchCluster(t, lost)
			c.awaitVoterZones(fiveVoters...)
		case !strings.HasPrefix(line, "leveret "):
		case strings.Contains(line, "NODE"):
			for i, n := range lost {
				run(line, n.name(i))
			}
		default:
			run(line, "")
		}
	}
	run("leveret ctl --data-dir DIR cluster_status", "")
	expectText(t, output, `queue "own"`, "(3 of 3)", "keep their quorum without zone b", lost[1].name(1)+", az: a")
	c.kill('b')
	consumeRange(lost[0], "quorum", 10)
	consumeRange(lost[1], "mirrored", 5)
	lost[0].declareFilled("new", quorumType, 1)
}

// TestZonesAfterUpgrade gives each node its zone with the upgrade from a release that has no zones.
func TestZonesAfterUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	c := zonedCluster{t, prepareCluster(t, 4, ""), "aabc"}
	useRelease(t, harness.Release3, c.nodes...)
	launchCluster(t, c.nodes[:3])
	c.awaitVoterZones("aab")
	first := c.nodes[0]
	first.declareFilled("work", amqp.Table{"x-queue-type": "quorum", "x-member-placement-tag": 7}, 5)
	c.nodes[3].Start()
	for i, n := range c.nodes {
		n.appendConfig(byZone + quickRepair + "node_tags.az = " + c.letters[i:i+1] + "\n")
	}
	upgradeWithFullStop(c.nodes)
	c.awaitLayout("the queue is spread", isSpread)
	c.awaitVoterZones("abc")
	c.kill('a')
	consumeRange(c.nodes[3], "work", 5)
}

// TestZonesOfARestoredCopy restores a cluster on nodes whose zones differ from those in the backup.
func TestZonesOfARestoredCopy(t *testing.T) { testcluster.Run(t, testZonesOfARestoredCopy) }

func testZonesOfARestoredCopy(t *testing.T) {
	const reconcile = "quorum_queue.continuous_membership_reconciliation."
	c := prepareZones(t, "aabc", byZone+fixedLeaders+reconcile+"enabled = true\n"+reconcile+"target_group_size = 3\n")
	copied := prepareZones(t, "abcc", byZone+quickRepair+"node_tags.long = "+strings.Repeat("x", 256)+"\n")
	launchCluster(t, c.nodes)
	n := c.nodes[0]
	n.declareEachType("")
	n.declareFilled("grown", amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}, 5)
	declareStateful(t, n.open())
	c.awaitLayout("reconciliation has grown the queue across the zones", isSpread)
	n.mustRun("ctl", "backup_cluster "+n.backupFile())
	loseDisks(c.nodes...)
	restore := "restore_cluster " + n.backupFile()
	for i, n := range c.nodes {
		restore += fmt.Sprintf(" --rename %s=%s", n.name(i), copied.nodes[i].name(i))
	}
	for _, n := range copied.nodes {
		n.mustRun("ctl", restore+" --config "+n.ConfigFile)
	}
	launchCluster(t, copied.nodes)
	copied.awaitVoterZones("abc")
	copied.awaitLayout("the copy is spread", isSpread)
	n = copied.nodes[1]
	expectText(t, n.Output(), "node tag cannot name a zone")
	n.expectQueuesCommand(zoneCheck+"c", 0)
	copied.kill('c')
	for _, queue := range []string{"quorum", "mirrored", "grown"} {
		consumeRange(n, queue, 5)
	}
	n.declareFilled("new", quorumType, 1)
}
