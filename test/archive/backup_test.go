package archive

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

// TestClusterBackup restores a backup of several parts from the store that also has the cluster's archive.
func TestClusterBackup(t *testing.T) {
	t.Parallel()
	const end = 40 * perMB
	store := seaweed.Start(t)
	nodes := startCluster(t, storesConfig(store.URL(), "backup"))
	first := nodes[0]
	first.setPolicy(smallPolicy + `, "stream-max-segment-age": "1s"`)
	first.declare(events)
	first.writeAMQP(0, end)
	first.await(events, "everything is archived", func(s status) bool { return s.Archive.ArchivedEnd == end })
	first.api("PUT", "queues/%2F/ballast", `{"durable":true}`)
	for range 4 {
		first.api("POST", "exchanges/%2F/amq.default/publish", `{"routing_key":"ballast","properties":{"delivery_mode":2},`+
			`"payload_encoding":"string","payload":"`+strings.Repeat("x", 5<<20)+`"}`)
	}

	key, err := age.GenerateX25519Identity()
	testkit.Check(t, err)
	dir := t.TempDir()
	keyFile, file := filepath.Join(dir, "key.txt"), filepath.Join(dir, "cluster.tar")
	testkit.Check(t, os.WriteFile(keyFile, []byte(key.String()), 0o600))
	id := strings.TrimSpace(first.tool("ctl", "-q", "backup_cluster", "--store", "cold", "--recipient", key.Recipient().String()))
	expectText(t, nodes[1].tool("ctl", "backup_cluster", file), "is complete")
	for _, n := range nodes {
		n.Kill()
		testkit.Check(t, os.RemoveAll(n.Dir()))
	}
	before := objects(t, store, "backup/")
	expectText(t, first.tool("ctl", "list_backups", "--store", "cold", "--config", first.configFile), id+"\tcomplete\t")
	for _, n := range nodes {
		expectText(t, n.tool("ctl", "restore_cluster", "--store", "cold", "--backup", id, "--identity", keyFile,
			"--config", n.configFile), "Start the node as "+n.name)
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	startReaders(t, nodes, end)()
	expectText(t, first.tool("ctl", "list_queues"), "ballast\t4")
	if after := objects(t, store, "backup/"); !maps.Equal(before, after) {
		t.Errorf("the restored cluster has changed the objects from %v to %v", before, after)
	}

	repack := exec.Command("sh", "-ec", "mkdir x; tar xf cluster.tar -C x; test -s x/members/n0%40127.0.0.1/000001; "+
		"tar --sort=name -cf cluster.tar -C x .")
	repack.Dir = dir
	if output, err := repack.CombinedOutput(); err != nil || len(output) > 0 {
		t.Fatalf("tar: %v: %s", err, output)
	}
	expectText(t, first.tool("ctl", "restore_cluster", file, "--verify"), "is valid")
}
