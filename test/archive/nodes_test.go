package archive

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

// patience is exceeded only if something is stuck.
const patience = 3 * time.Minute

// node is a broker process that serves all three protocols.
type node struct {
	*harness.Broker
	t                            *testing.T
	name, configFile, baseConfig string
	http, metrics, stream, kafka string // addresses
}

// storesConfig defines the stores cold and lake, in the directories prefix/cold and prefix/lake.
func storesConfig(endpoint, prefix string) (text string) {
	for _, name := range []string{"cold", "lake"} {
		text += seaweed.Config(name, endpoint) + fmt.Sprintf("archive.%s.prefix = %s/%[1]s\n", name, prefix)
	}
	return text
}

// prepareNode returns a node that is not running yet. An empty dir selects a new data directory.
func prepareNode(t *testing.T, name, dir, config string) *node {
	a := testkit.ReserveAddresses(t, 4)
	n := &node{t: t, name: name + "@127.0.0.1", configFile: filepath.Join(t.TempDir(), "leveret.conf"),
		http: a[0], metrics: a[1], stream: a[2], kafka: a[3]}
	n.baseConfig = fmt.Sprintf("node_name = %s\nenabled_plugins = rabbitmq_stream,leveret_kafka\n"+
		"stream.listeners.tcp.1 = %s\nkafka.listeners.tcp.1 = %s\nkafka.advertised_host = 127.0.0.1\n", n.name, n.stream, n.kafka)
	n.configure(config)
	n.Broker = harness.Prepare(t, harness.Options{Dir: dir,
		Arguments: []string{"--config", n.configFile, "--http", n.http, "--metrics", n.metrics}})
	return n
}

func startNode(t *testing.T, config string) *node {
	n := prepareNode(t, "n", "", config)
	n.Start()
	return n
}

func startCluster(t *testing.T, config string) []*node { return startClusterOf(t, "", config) }

// startClusterOf runs another binary, unless that is empty.
func startClusterOf(t *testing.T, binary, config string) (nodes []*node) {
	seeds := testkit.ReserveAddresses(t, 3)
	config += "cluster.secret = tests\nqueue_leader_rebalancing = false\n"
	for i, seed := range seeds {
		config += fmt.Sprintf("cluster.seeds.%d = %s\n", i+1, seed)
	}
	for i, seed := range seeds {
		nodes = append(nodes, prepareNode(t, fmt.Sprint("n", i), "", config+"cluster.listen = "+seed+"\n"))
		nodes[i].UseBinary(binary)
		nodes[i].Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	return nodes
}

// configure writes the configuration for the next start.
func (n *node) configure(text string) {
	testkit.Check(n.t, os.WriteFile(n.configFile, []byte(n.baseConfig+text), 0o600))
}

// eventually polls check until it succeeds.
func eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		if err := check(); err == nil {
			return
		} else if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s: %v", what, err)
		}
	}
}

// unless returns nil if ok, and otherwise an error that shows the state.
func unless(ok bool, state ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf("the state is %+v", state)
}

func request(method, url, body string) (string, error) {
	return apitest.Client{User: "guest", Password: "guest", HTTP: &http.Client{Timeout: patience}}.Try(method, url, body)
}

// api sends a request to a path below /api.
func (n *node) api(method, path, body string) string {
	n.t.Helper()
	text, err := request(method, "http://"+n.http+"/api/"+path, body)
	testkit.Check(n.t, err)
	return text
}

func (n *node) scrape(path string) string {
	n.t.Helper()
	text, err := request(http.MethodGet, "http://"+n.metrics+path, "")
	testkit.Check(n.t, err)
	return text
}

// tool runs a command for the node and returns all its output, whatever its exit code.
func (n *node) tool(arguments ...string) string {
	n.t.Helper()
	out, err := harness.Command(n.t, append(arguments, "--data-dir", n.Dir())...).CombinedOutput()
	if _, hasRun := err.(*exec.ExitError); !hasRun {
		testkit.Check(n.t, err)
	}
	return string(out)
}

// awaitDoctor waits until the doctor's report has all the given texts. Without any, it waits until the
// report has no finding about the archive.
func (n *node) awaitDoctor(texts ...string) {
	n.t.Helper()
	eventually(n.t, fmt.Sprintf("the doctor reports %q", texts), func() error {
		report := n.tool("doctor")
		ok := len(texts) > 0 || strings.Contains(report, "is healthy")
		for _, text := range texts {
			ok = ok && strings.Contains(report, text)
		}
		if !ok {
			time.Sleep(time.Second) // the node's findings change only every few seconds
		}
		return unless(ok, report)
	})
}

// setPolicy sets the policy of all streams. definition holds the members of a JSON object.
func (n *node) setPolicy(definition string) {
	n.t.Helper()
	n.api(http.MethodPut, "policies/%2F/archive", `{"pattern": "", "apply-to": "queues", "definition": {`+definition+`}}`)
}

func (n *node) declare(stream string) {
	n.t.Helper()
	c := client.Open(n.t, n.URL())
	defer c.Close()
	c.Declare(stream, true, amqp.Table{"x-queue-type": "stream"})
}

// status is a stream as the HTTP API describes it.
type status struct {
	Leader, Availability string
	Messages             int
	Last                 int `json:"committed_offset"`
	Archive              struct {
		First       int `json:"first_offset"`
		LocalFirst  int `json:"local_first_offset"`
		ArchivedEnd int `json:"archived_end_offset"`
		ExportedEnd int `json:"exported_end_offset"`
		Objects     int
		Bytes       int64
		ReadOnly    bool `json:"read_only"`
		Failures    []struct{ Operation, Cause, Error string }
	}
}

func (s status) isFailing(operation string) bool {
	for _, f := range s.Archive.Failures {
		if f.Operation == operation {
			return true
		}
	}
	return false
}

// await waits until a stream's status meets a condition, and returns that status.
func (n *node) await(stream, what string, condition func(status) bool) (s status) {
	n.t.Helper()
	eventually(n.t, what, func() error {
		text, err := request(http.MethodGet, "http://"+n.http+"/api/queues/%2F/"+url.PathEscape(stream), "")
		if s = (status{}); err == nil {
			err = json.Unmarshal([]byte(text), &s)
		}
		if err != nil {
			return err
		}
		return unless(condition(s), s)
	})
	return s
}

// objects omits the owner markers, which outlast all streams.
func objects(t *testing.T, store *seaweed.Server, prefix string) map[string]int64 {
	t.Helper()
	sizes, err := store.Objects(t.Context(), prefix)
	testkit.Check(t, err)
	maps.DeleteFunc(sizes, func(key string, _ int64) bool { return strings.Contains(key, archive.OwnersPrefix) })
	return sizes
}

// awaitNoOrphans waits until the objects below prefix are as many and as large as those of the stream.
func (n *node) awaitNoOrphans(store *seaweed.Server, prefix string) {
	n.t.Helper()
	eventually(n.t, "the sweep has deleted all orphans", func() error {
		s := n.await(events, "the stream has objects", func(s status) bool { return s.Archive.Objects > 0 })
		sizes, total := objects(n.t, store, prefix+"streams/"), int64(0)
		for _, size := range sizes {
			total += size
		}
		return unless(len(sizes) == s.Archive.Objects && total == s.Archive.Bytes, s, len(sizes), total)
	})
}

// query runs SQL in DuckDB, in which the view exported has the files below prefix. It returns CSV. DuckDB
// reads a downloaded copy, because it refuses conda-forge's unsigned build of its S3 extension.
func query(t *testing.T, store *seaweed.Server, prefix, sql string) string {
	t.Helper()
	duckdb, err := seaweed.Program("duckdb")
	testkit.Check(t, err)
	cmd := exec.CommandContext(t.Context(), duckdb, "-csv", "-noheader", "-c", fmt.Sprintf(`
		SET autoinstall_known_extensions = false;
		CREATE VIEW exported AS FROM read_json('%s/vhost=*/*/*/*.jsonl.gz', hive_partitioning = true, filename = true);
		%s`, prefix, sql))
	cmd.Dir = t.TempDir()
	for key := range objects(t, store, prefix+"/") {
		testkit.Check(t, store.Client.FGetObject(t.Context(), seaweed.Bucket, key, filepath.Join(cmd.Dir, key),
			minio.GetObjectOptions{}))
	}
	cmd.Env = []string{"HOME=" + cmd.Dir}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("DuckDB: %v\n%s", err, out)
	}
	return strings.TrimSpace(string(out))
}
