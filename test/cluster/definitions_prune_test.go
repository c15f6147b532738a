package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const shopDefinitions = `{"users":[{"name":"shop","password":"hush1","tags":""}],
	"queues":[{"vhost":"/","name":"jobs","durable":true,"type":"quorum","arguments":{"x-message-ttl":900000}},
		{"vhost":"/","name":"ticks","durable":true,"type":"quorum"}],
	"bindings":[{"vhost":"/","source":"amq.direct","destination":"jobs","destination_type":"queue","routing_key":"old"}],
	"policies":[{"vhost":"/","name":"wide","pattern":"^jobs","priority":1,"definition":{"max-length":100}},
		{"vhost":"/","name":"cap","pattern":"^jobs","definition":{"max-length":2}}],
	"global_parameters":[{"name":"g","value":"amqp://u:hush1@h"}],
	"parameters":[{"vhost":"/","component":"schedule","name":"tick","value":{"every":"1s","queue":"ticks","payload":"hush1"}},
		{"vhost":"/","component":"federation-upstream-set","name":"set","value":[{"upstream":"u","uri":"amqp://u:hush1@localhost"}]}]}`

// expectImport runs import_definitions. exit is the code that it must exit with.
func (n *node) expectImport(definitions, flags string, exit int, parts ...string) string {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), "definitions.json")
	if err := os.WriteFile(file, []byte(definitions), 0o600); err != nil {
		n.t.Fatal(err)
	}
	output, err := n.ctl("import_definitions " + file + " " + flags)
	if (err == nil) != (exit == 0) || err != nil && !strings.HasSuffix(err.Error(), fmt.Sprint(" ", exit)) ||
		strings.Contains(output, "hush") {
		n.t.Fatalf("%s: %v, want code %d and no secret:\n%s", flags, err, exit, output)
	}
	for _, part := range parts {
		if !strings.Contains(output, part) {
			n.t.Errorf("%s: %q is missing in:\n%s", flags, part, output)
		}
	}
	return output
}

func TestImportShowsDiffAndConflicts(t *testing.T) {
	testcluster.Run(t, testImportShowsDiffAndConflicts)
}

func testImportShowsDiffAndConflicts(t *testing.T) {
	n := startCluster(t, 1)[0]
	n.expectImport(shopDefinitions, "--dry-run", 0, `+ queue "jobs" in vhost "/": quorum, {"x-message-ttl":900000}`,
		`+ policy "cap" in vhost "/": ^jobs, {"max-length":2}`, `+ schedule "tick" in vhost "/": runs next at`)
	n.expectImport(shopDefinitions, "--dry-run", 0, "9 new or changed, 0 pruned, 0 conflicting, 0 skipped, 0 unchanged")
	n.expectImport(shopDefinitions, "", 0)
	for flags, path := range map[string]string{"": "", "--into /": "/%2f"} {
		n.expectImport(string(n.get(":15672/api/definitions"+path)), "--dry-run --prune "+flags, 0,
			"\n0 new or changed, 0 pruned, 0 conflicting, 0 skipped")
	}
	changed := strings.NewReplacer("hush1", "hush2", ":100}", ":200}").Replace(shopDefinitions)
	n.expectImport(changed, "--dry-run", 0, "~ user \"shop\"\n    password: changed\n", "    max-length: 100 -> 200\n",
		"    payload: changed\n", `~ global parameter "g"`, `~ federation-upstream-set "set"`)
	var diff struct{ Changed []struct{ Name string } }
	if out := n.expectImport(changed, "--dry-run --formatter json", 0); json.Unmarshal([]byte(out), &diff) != nil ||
		len(diff.Changed) != 5 {
		t.Error(out)
	}

	conflicting := strings.Replace(changed, "900000", "5", 1)
	n.expectImport(conflicting, "--dry-run", 65, `! queue "jobs"`, "    x-message-ttl: 900000 -> 5\n")
	n.expectImport(conflicting, "--prune", 65, "Nothing was changed: cannot prune")
	expectText(t, string(n.get(":15672/api/policies/%2f/wide")), ":100}")
	for flags, exit := range map[string]int{"": 65, "--as-rabbitmq": 0, "--as-rabbitmq --strict": 65} {
		n.expectImport(conflicting, flags, exit, `Warning: queue "jobs" in vhost "/": already exists with different properties`)
	}
	expectText(t, string(n.get(":15672/api/policies/%2f/wide")), ":200}")
	for range 2 {
		n.expectImport(conflicting, "--skip-if-unchanged", 65)
	}
	n.expectImport(`{"other":[1]}`, "", 0, "skipped: 1")
	n.expectImport(`{"other":[1]}`, "--strict", 65, "skipped: 1")
	for _, flags := range []string{"", "--dry-run", "--prune"} {
		n.expectImport(`{"queues":[{"name":"q","vhost":"typo"}]}`, flags, 69, `The invalid definition is queues[0]`)
	}
	n.expectImport(shopDefinitions, "--prune --vhost shop", 64, "use --into")
	n.expectImport(shopDefinitions, "--prune --skip-if-unchanged", 64)
	n.expectImport(`{}`, "--into typo", 65, "Virtual host 'typo' does not exist")
}

// A file that was written before enable_history lacks its policy.
func TestPruneWarnsAboutHistory(t *testing.T) { testcluster.Run(t, testPruneWarnsAboutHistory) }

func testPruneWarnsAboutHistory(t *testing.T) {
	n := startCluster(t, 1)[0]
	n.declareFilled("jobs", nil, 1)
	n.queuesTool(true, "enable_history jobs")
	const warning = "because history-stream changes or no longer applies: 1"
	n.expectImport(`{"vhosts":[{"name":"/"}],"policies":[]}`, "--prune --dry-run", 0, warning)
	renamed := `{"policies":[{"vhost":"/","name":"p","pattern":"^jobs$","definition":{"history-stream":"jobs.history"}}]}`
	if output := n.expectImport(renamed, "--prune", 0, `- policy "jobs.history"`); strings.Contains(output, warning) {
		t.Errorf("the queue keeps its history:\n%s", output)
	}
}

func TestImportPrunesOnAllNodes(t *testing.T) { testcluster.Run(t, testImportPrunesOnAllNodes) }

func testImportPrunesOnAllNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].expectImport(shopDefinitions, "", 0)
	nodes[0].awaitRun("tick")
	publishRange(nodes[0], "jobs", 0, 5)
	next := strings.NewReplacer(`"old"`, `"new"`, `"wide","pattern":"^jobs"`, `"other","pattern":"^other"`,
		`"schedule"`, `"retired"`, `"tick"`, `"retired"`).Replace(shopDefinitions)
	for _, n := range nodes {
		n.expectImport(next, "--prune", 69, `- policy "wide"`, `- schedule "tick"`, "dropped immediately: 3", "with --yes",
			`- binding "amq.direct -> jobs" in vhost "/": routing key "old"`)
	}
	nodes[0].awaitCounts("jobs", 5, 0)
	nodes[1].expectImport(next, "--prune --yes", 0, "dropped immediately: 3", "Pruned definitions: 3")
	nodes[1].awaitLogLine("Successfully cleared policy 'wide'", "by=rmq-cli")
	nodes[1].awaitLogLine("Successfully cleared parameter 'tick' of component 'schedule'", "by=rmq-cli")
	nodes[0].awaitCounts("jobs", 2, 0)
	nodes[1].Kill()
	nodes[1].Start()
	awaitSameDefinitions(t, nodes)
	awaitInSync(t, nodes, "ticks")
	nodes[0].open().Drain("ticks")
	time.Sleep(3 * time.Second)
	if runs := nodes[0].open().Drain("ticks"); len(runs) > 0 {
		t.Errorf("the pruned schedule has run %d times", len(runs))
	}
	awaitInSync(t, nodes, "jobs")
	nodes[0].open().Drain("jobs")
	for _, n := range nodes {
		n.expectImport(next, "--prune", 0, "0 new or changed, 0 pruned")
		for key, want := range map[string]int{"old": 0, "new": 1} {
			n.open().Send("amq.direct", key, amqp.Publishing{})
			if got := len(n.open().Drain("jobs")); got != want {
				t.Errorf("node %d routes %d messages with the key %s", n.Number, got, key)
			}
		}
	}
	// A stricter limit that removes nothing needs no consent, if the queue can be counted.
	nodes[2].expectImport(strings.Replace(next, `"max-length":2`, `"max-length":1`, 1), "--prune", 0,
		"because max-length changes")
}

// A node of the release would ignore prune, but it applies the deletions of another node.
func TestImportPrunesDuringUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, fixedLeaders)
	useRelease(t, harness.LatestRelease, nodes[0])
	launchCluster(t, nodes)
	nodes[0].declareFilled("jobs", quorumType, 5)
	nodes[0].put("policies/%2f/wide", `{"pattern":"^jobs","priority":1,"definition":{"max-length":100}}`)
	nodes[0].put("policies/%2f/cap", `{"pattern":"^jobs","definition":{"max-length":2}}`)
	const next = `{"policies":[{"vhost":"/","name":"wide","pattern":"^other","definition":{"max-length":100}}]}`
	nodes[1].expectImport(next, "--prune", 0, "Pruned definitions: 1")
	nodes[1].awaitCounts("jobs", 5, 0)
	if got := string(nodes[0].get(":15672/api/policies")); strings.Contains(got, `"cap"`) {
		t.Error(got)
	}
	stricter := strings.Replace(next, "^other", "^jobs", 1)
	nodes[1].expectImport(stricter, "--prune", 69, "rolling upgrade", "with --yes")
	nodes[1].expectImport(stricter, "--prune --yes", 0)
}
