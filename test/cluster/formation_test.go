package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// Log lines of the first node of a cluster.
const (
	promoting    = "restarting the broker as the first node of a cluster"
	bootstrapped = "bootstrapped a new cluster"
)

// TestJoinWithCookieOnly lets two nodes join a standalone node at the same time, and a fourth join
// through one of them. The first node must keep everything that RabbitMQ would keep.
//
//tier:e2e
func TestJoinWithCookieOnly(t *testing.T) { testcluster.Run(t, testJoinWithCookieOnly) }

func testJoinWithCookieOnly(t *testing.T) {
	all := prepareContainers(t, 4, "")
	first := all[0]
	startContainers(all...)
	ch := client.Open(t, first.URL())
	ch.Declare("quorum", true, amqp.Table{"x-queue-type": "quorum"})
	ch.Declare("durable", true, nil)
	ch.Declare("transient", false, nil)
	if err := ch.ExchangeDeclare("fan", "fanout", false, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	queues := []string{"quorum", "durable", "transient"}
	for _, q := range queues {
		ch.Bind(q, "", "fan")
		ch.Publish(q, amqp.Transient, "a", "b")
		ch.Publish(q, amqp.Persistent, "c")
		client.Take(t, ch.Deliveries(q, false), 3) // unacknowledged when the broker restarts
	}
	ch.Temporary("fan", "")
	if strings.Contains(first.Output(), bootstrapped) {
		t.Fatal("the node started a cluster before the first join")
	}

	var joining sync.WaitGroup
	for _, c := range all[1:3] {
		joining.Go(func() { c.run("stop_app", "join_cluster rabbit@mq-0", "start_app") })
	}
	for i := 0; !t.Failed() && !strings.Contains(first.Output(), bootstrapped); i++ {
		first.run(fmt.Sprint("add_vhost v", i)) // a provisioning script must not notice the restart
	}
	joining.Wait()
	all[3].run("stop_app", "reset", "join_cluster rabbit@mq-1", "start_app")
	awaitMembers(t, all...)
	ch = client.Open(t, all[3].URL())
	ch.Send("fan", "", amqp.Publishing{Body: []byte("d")})
	for _, q := range queues {
		if got := client.Bodies(client.Take(t, ch.Deliveries(q, true), 4)); got != "a* b* c* d" {
			t.Errorf("%s has %q", q, got)
		}
	}

	// An entrypoint runs the same commands at every start.
	all[1].run("stop_app", "join_cluster rabbit@mq-0", "join_cluster mq-2", "start_app")
	all[3].run("stop_app", "reset", "join_cluster rabbit@mq-0", "start_app")
	for range 2 { // the first restart deletes the transient queue, and the second must find no trace of it
		first.Restart()
		awaitMembers(t, all...)
		eventually(t, "the transient queue is deleted", func() bool {
			_, exists := client.Open(t, first.URL()).Ready("transient")
			return !exists
		})
	}
	if log := first.Output(); strings.Count(log, bootstrapped) != 1 || strings.Contains(log, "orphan") {
		t.Error("the first node bootstrapped again, or found orphaned records")
	}
}

// TestPromotionKeepsDelayedMessages covers the messages that an exchange holds.
func TestPromotionKeepsDelayedMessages(t *testing.T) {
	testcluster.Run(t, testPromotionKeepsDelayedMessages)
}

func testPromotionKeepsDelayedMessages(t *testing.T) {
	all := prepareContainers(t, 2, "")
	startContainers(all...)
	ch := client.Open(t, all[0].URL())
	exchanges := map[string]bool{"durable": true, "transient": false}
	for name, durable := range exchanges {
		if err := ch.ExchangeDeclare(name, "x-delayed-message", durable, false, false, false,
			amqp.Table{"x-delayed-type": "fanout"}); err != nil {
			t.Fatal(err)
		}
		ch.Send(name, "", amqp.Publishing{Headers: amqp.Table{"x-delay": 3_600_000}})
	}
	all[1].run("stop_app", "join_cluster rabbit@mq-0", "start_app")
	for name := range exchanges {
		eventually(t, name+" has its message", func() bool {
			count, _ := client.Delayed(all[0].ip+":15672", name)
			return count == 1
		})
	}
}

// TestRefusedJoinChangesNothing checks that no refused request disturbs a standalone node's clients.
func TestRefusedJoinChangesNothing(t *testing.T) { testcluster.Run(t, testRefusedJoinChangesNothing) }

func testRefusedJoinChangesNothing(t *testing.T) {
	all := prepareContainers(t, 3, "")
	first, second := all[0], all[1]
	second.Configure("cluster.secret = wrong\n")
	startContainers(first, second)
	ch := client.Open(t, first.URL())
	client.Open(t, second.URL()).Declare("mine", true, nil)
	garbage, err := testkit.Dial(first.ip + ":25672")
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(garbage, "POST /join HTTP/1.1\r\nHost: mq-0\r\n\r\n")
	garbage.Close()

	second.run("stop_app")
	second.expect("ctl join_cluster rabbit@mq-0", 69, "run reset first")
	second.run("reset")
	second.expect("ctl join_cluster rabbit@mq-0", 69, "use the same Erlang cookie or cluster.secret")
	second.Configure("")
	second.expect("ctl join_cluster hare@mq-0", 69, "is named rabbit@mq-0, not hare@mq-0")
	second.expect("ctl join_cluster rabbit@mq-2", 69, "check that the node is running")
	second.run("-n rabbit@mq-0 status")
	ch.Declare("still connected", true, nil)

	first.run("suspend_listeners")
	second.expect("ctl join_cluster rabbit@mq-0", 69, "run resume_listeners")
	first.expect("upgrade drain", 0, "")
	second.expect("ctl join_cluster rabbit@mq-0", 69, "maintenance mode")
	first.run("stop_app")
	second.expect("ctl join_cluster rabbit@mq-0", 69, "the broker on rabbit@mq-0 is stopped")
	first.run("start_app")
	if log := first.Output(); strings.Contains(log, bootstrapped) || strings.Contains(log, promoting) {
		t.Error("a refused join began to start a cluster")
	}
}

// TestJoinDiscardsNoData gives each joining node one kind of data that is easy to overlook.
func TestJoinDiscardsNoData(t *testing.T) { testcluster.Run(t, testJoinDiscardsNoData) }

func testJoinDiscardsNoData(t *testing.T) {
	definitions := filepath.Join(t.TempDir(), "definitions.json")
	if err := os.WriteFile(definitions, []byte(`{"vhosts":[{"name":"/"}],
		"users":[{"name":"guest","password":"guest","tags":""}],
		"permissions":[{"user":"guest","vhost":"/","configure":".*","write":".*","read":".*"}],
		"queues":[{"name":"quorum","vhost":"/","durable":true,"arguments":{"x-queue-type":"quorum"}},
			{"name":"stream","vhost":"/","durable":true,"arguments":{"x-queue-type":"stream"}}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	all := prepareContainers(t, 8, "")
	imports := "load_definitions = " + definitions + "\n"
	all[4].Configure(imports + "cluster.listen = " + all[4].ip + ":25672\n")
	for _, c := range all[5:] {
		c.Configure(imports)
	}
	startContainers(all...)
	all[1].run("change_password guest new")
	all[2].run("add_user admin guest", "delete_user guest")
	all[3].run("add_vhost own", "delete_vhost /")
	for i, q := range []string{"quorum", "quorum", "stream"} {
		client.Open(t, all[4+i].URL()).Publish(q, amqp.Persistent, "a")
	}
	for _, c := range all[1:7] {
		c.run("stop_app")
		c.expect("ctl join_cluster rabbit@mq-0", 69, "the node has data of its own")
	}
	all[7].run("stop_app", "join_cluster rabbit@mq-0")                                    // its queues are empty
	all[7].expect("ctl join_cluster rabbit@mq-1:1", 69, "check that the node is running") // and not "run reset"
}

// TestPromotionWithStalledClient keeps an HTTP request unfinished during the first join.
func TestPromotionWithStalledClient(t *testing.T) { testcluster.Run(t, testPromotionWithStalledClient) }

func testPromotionWithStalledClient(t *testing.T) {
	all := prepareContainers(t, 2, "")
	startContainers(all...)
	stalled, err := testkit.Dial(all[0].ip + ":15672")
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	fmt.Fprint(stalled, "POST /api/definitions HTTP/1.1\r\nHost: mq-0\r\nAuthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n"+
		"Content-Type: application/json\r\nContent-Length: 100\r\n\r\n{")
	all[1].run("stop_app", "join_cluster rabbit@mq-0", "start_app")
	awaitMembers(t, all...)
}

// TestCrashDuringPromotion kills the first node while it restarts its broker for the first join.
//
//tier:race
//tier:e2e
func TestCrashDuringPromotion(t *testing.T) { testcluster.Run(t, testCrashDuringPromotion) }

func testCrashDuringPromotion(t *testing.T) {
	all := prepareContainers(t, 2, "")
	startContainers(all...)
	ch := client.Open(t, all[0].URL())
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum"})
	ch.Publish("q", amqp.Persistent, "a")
	stalled, err := testkit.Dial(all[0].ip + ":15672") // prolongs the restart
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	all[1].run("stop_app")
	var joining sync.WaitGroup
	joining.Go(func() { _ = all[1].succeeds("ctl join_cluster rabbit@mq-0") }) // it may or may not succeed
	eventually(t, "the promotion is recorded", func() bool {
		_, err := os.Stat(filepath.Join(all[0].Dir(), "cluster", "first"))
		return err == nil
	})
	all[0].Kill()
	joining.Wait()
	all[0].Start()
	if _, err := os.Stat(filepath.Join(all[0].Dir(), "ctl.sock.restarting")); err == nil {
		t.Error("the restart marker has survived, so the CLI tools would wait")
	}
	all[1].run("join_cluster rabbit@mq-0", "start_app")
	awaitMembers(t, all...)
	client.Take(t, client.Open(t, all[1].URL()).Deliveries("q", true), 1)
}

// TestJoinVariants lets nodes join a standalone node through peer discovery, as a single-node
// cluster, and with the definitions of their first start.
//
//tier:race
func TestJoinVariants(t *testing.T) { testcluster.Run(t, testJoinVariants) }

func testJoinVariants(t *testing.T) {
	definitions := filepath.Join(t.TempDir(), "definitions.json")
	if err := os.WriteFile(definitions, []byte(`{"vhosts":[{"name":"/"}],
		"users":[{"name":"app","password":"old","tags":""}],
		"queues":[{"name":"q","vhost":"/","durable":true,"auto_delete":false,"arguments":{}}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	all := prepareContainers(t, 5, "load_definitions = "+definitions+"\n")
	all[1].Configure("cluster_formation.classic_config.nodes.1 = rabbit@mq-0\n")
	all[2].Configure("cluster.listen = " + all[2].ip + ":25673\n")
	startContainers(all[0], all[2], all[3], all[4])
	all[0].run("change_password app new")
	all[1].Start()
	all[0].run("authenticate_user app new") // the promotion has not imported the file again
	all[2].run("stop_app", "join_cluster rabbit@mq-0", "start_app")
	all[3].run("stop_app", "join_cluster rabbit@mq-2:25673", "start_app")
	all[4].run("add_user own password", "stop_app")
	all[4].expect("ctl join_cluster rabbit@mq-0", 69, "the node has data of its own")
	awaitMembers(t, all[:4]...)
	all[0].run("-n rabbit@mq-2 ping") // the local node knows the port

	// A member keeps the port at which the other members dial it.
	all[3].Configure("distribution.listener.port_range.min = 25999\n")
	all[3].Restart()
	all[3].expect("diagnostics check_port_listener 25672", 0, "")
}

// TestStandaloneInterNodePort checks that a busy port is only a warning, and that the port follows
// RabbitMQ's setting.
func TestStandaloneInterNodePort(t *testing.T) { testcluster.Run(t, testStandaloneInterNodePort) }

func testStandaloneInterNodePort(t *testing.T) {
	all := prepareContainers(t, 2, "distribution.listener.port_range.min = 25680\n")
	busy, err := all[0].Listen(all[0].ip + ":25680")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	startContainers(all...)
	all[0].awaitLog("cannot open the inter-node port")
	all[0].run("stop_app", "reset")
	busy.Close()
	all[0].run("join_cluster rabbit@mq-1", "start_app")
	awaitMembers(t, all...)
}

// TestToolsReachAnotherNode runs the tools in a container whose own node is not running.
//
//tier:e2e
func TestToolsReachAnotherNode(t *testing.T) { testcluster.Run(t, testToolsReachAnotherNode) }

func testToolsReachAnotherNode(t *testing.T) {
	all := prepareContainers(t, 3, "")
	peer, tools, waiting := all[0], all[1], all[2]
	tools.expect("ctl -n rabbit@mq-0 ping", 69, "connection refused")
	waiting.Configure("cluster.seeds.1 = mq-1\ncluster.seeds.2 = mq-2\n")
	waiting.Launch()
	peer.Start()
	backup := filepath.Join(t.TempDir(), "backup")
	for _, c := range []struct {
		line string
		code int
		says string
	}{
		{"ctl await_startup", 0, ""},
		{"ctl add_vhost remote", 0, ""},
		{"ctl list_vhosts", 0, "remote"},
		{"diagnostics check_port_connectivity", 0, "Successfully connected"},
		{"ctl backup " + backup, 0, ""},
		{"ctl status --erlang-cookie wrong", 69, "use the same Erlang cookie"},
		{"diagnostics log_tail", 64, "run it on the machine of rabbit@mq-0"},
		{"ctl force_boot", 64, "run it on the machine of rabbit@mq-0"},
		{"plugins enable rabbitmq_event_exchange", 0, "been enabled"},
		{"ctl stop_app", 0, ""},
		{"plugins enable shovel", 0, "Offline change"},
		{"plugins disable --offline rabbitmq_event_exchange", 69, "cannot change the plugins of rabbit@mq-0"},
		{"plugins enable rabbitmq_management", 0, "unchanged"},
		{"ctl ping", 0, "Ping succeeded"},
		{"ctl status", 64, "requires the 'rabbit' app to be running"},
		{"ctl start_app", 0, ""},
		{"plugins is_enabled event-exchange shovel", 0, "are enabled"},
		{"ctl eval length(rabbit_nodes:list_members()).", 0, "1"},
		{"ctl stop", 0, "Stopping and halting node rabbit@mq-0"},
	} {
		tools.expect(c.line+" -n rabbit@mq-0", c.code, c.says)
	}
	peer.AwaitEnd()
	if _, err := os.Stat(backup); err != nil || strings.Contains(peer.Output(), bootstrapped) {
		t.Errorf("the backup is missing (%v), or a tool was taken for a joining node", err)
	}

	eventually(t, "the waiting node responds", func() bool { return waiting.succeeds("ctl ping") })
	for _, from := range []*container{waiting, tools} {
		from.expect("diagnostics -n rabbit@mq-2 ping", 0, "Ping succeeded")
		from.expect("diagnostics -n rabbit@mq-2 is_booting", 0, "is booting")
		from.expect("diagnostics -n rabbit@mq-2 is_running", 0, "has not fully booted")
		from.expect("diagnostics -n rabbit@mq-2 check_running", 69, "has not fully booted")
		from.expect("diagnostics -n rabbit@mq-2 status", 64, "it is waiting for: mq-1:25672")
	}
	tools.expect("ctl -n rabbit@mq-2 await_startup -t 1", 75, "timed out")
	tools.expect("ctl -n hare@mq-2 status", 69, "is named rabbit@mq-2")
	tools.run("-n rabbit@mq-2 shutdown")
	waiting.AwaitEnd()
}

// TestToolsAndOlderNode uses the current tools with a node of the latest release, and joins a current node to it.
//
//tier:e2e
func TestToolsAndOlderNode(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	all := prepareContainers(t, 2, "")
	all[0].UseBinary(harness.Released(t, harness.LatestRelease))
	all[0].Start()
	all[1].expect("ctl -n rabbit@mq-0 status", 0, "rabbit@mq-0")
	all[1].Start()
	all[1].run("stop_app", "join_cluster rabbit@mq-0", "start_app")
	awaitMembers(t, all...)
}

// TestOperatorScalesCluster uses the settings and probes of RabbitMQ's cluster operator, which does
// not restart the existing pods when it adds new ones.
func TestOperatorScalesCluster(t *testing.T) { testcluster.Run(t, testOperatorScalesCluster) }

func testOperatorScalesCluster(t *testing.T) {
	all := prepareContainers(t, 5, "")
	scaleTo := func(size int) {
		for _, c := range all {
			c.Configure(fmt.Sprintf(`queue_master_locator = min-masters
cluster_partition_handling = pause_minority
cluster_formation.peer_discovery_backend = rabbit_peer_discovery_k8s
cluster_formation.k8s.host = kubernetes.default
cluster_formation.k8s.address_type = hostname
cluster_formation.target_cluster_size_hint = %d
cluster_name = mq
`, size))
		}
	}
	awaitProbe := func(pods ...*container) {
		for _, c := range pods {
			eventually(t, c.name+" passes its startup probe", func() bool {
				status, _ := c.probe("reached-target-cluster-size")
				return status == http.StatusOK
			})
			c.expect("ctl eval rabbit_nodes:reached_target_cluster_size().", 0, "true\n")
		}
	}
	scaleTo(1)
	all[0].Start()
	awaitProbe(all[0])
	ch := client.Open(t, all[0].URL())
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum"})
	ch.Publish("q", amqp.Persistent, "a")

	scaleTo(3)
	all[1].Start()
	eventually(t, "the probe counts two of three nodes", func() bool {
		status, body := all[1].probe("reached-target-cluster-size")
		return status == http.StatusServiceUnavailable && strings.Contains(body, "2 of 3 nodes are online")
	})
	all[1].expect("ctl eval rabbit_nodes:reached_target_cluster_size().", 0, "false\n")
	all[1].expect("upgrade has_reached_target_cluster_size", 69, "has not been reached: 2 of 3 nodes are online")
	all[2].Start()
	awaitProbe(all[:3]...)

	scaleTo(5)
	startContainers(all[3:]...)
	awaitProbe(all...)
	awaitMembers(t, all...)
	for _, line := range []string{"ctl enable_feature_flag all", "queues rebalance all",
		"plugins set rabbitmq_peer_discovery_k8s rabbitmq_prometheus rabbitmq_management"} {
		all[0].expect(line, 0, "")
	}
	ch.Publish("q", amqp.Persistent, "b") // scaling has not disconnected the client
	client.Take(t, client.Open(t, all[4].URL()).Deliveries("q", true), 2)
	for _, hook := range []string{"await_online_quorum_plus_one", "await_online_synchronized_mirror", "drain"} {
		all[4].expect("upgrade -t 60 "+hook, 0, "")
	}
}

// TestSeedsOfAnotherClusterAreLogged gives a member the seeds of another cluster.
func TestSeedsOfAnotherClusterAreLogged(t *testing.T) {
	testcluster.Run(t, testSeedsOfAnotherClusterAreLogged)
}

func testSeedsOfAnotherClusterAreLogged(t *testing.T) {
	all := prepareContainers(t, 2, "")
	for i, c := range all {
		c.Configure(fmt.Sprintf("cluster.seeds.1 = mq-%d\n", i))
	}
	startContainers(all...)
	all[1].Configure("cluster.seeds.1 = mq-0\ncluster.seeds.2 = mq-1\n")
	all[1].Restart()
	all[1].awaitLog("the seeds are ignored because this node's data belongs to a different cluster")
}

// TestMemberWithoutDataIsNotReady recreates the first container of a cluster without its volume. It starts
// standalone, and confirms a message before its cluster is back. The test then follows the manual.
func TestMemberWithoutDataIsNotReady(t *testing.T) {
	testcluster.Run(t, testMemberWithoutDataIsNotReady)
}

func testMemberWithoutDataIsNotReady(t *testing.T) {
	all := prepareContainers(t, 3, "")
	startContainers(all...)
	for _, c := range all[1:] {
		c.run("stop_app", "join_cluster rabbit@mq-0", "start_app")
	}
	wiped := all[0]
	eventually(t, "the cluster can lose its first node", func() bool {
		return wiped.succeeds("queues check_if_node_is_quorum_critical")
	})
	all[1].run("add_user mover secret", "set_permissions mover .* .* .*")
	all[1].Stop()
	all[2].Stop()
	wiped.startEmpty()
	ch := client.Open(t, wiped.URL())
	ch.Declare("work", true, nil)
	ch.Publish("work", amqp.Persistent, "task")
	all[1].Start() // without a majority, it cannot know whether the node was removed
	wiped.awaitLog("expects it to be a member")
	if status, body := wiped.probe("ready-to-serve-clients"); status != http.StatusServiceUnavailable {
		t.Errorf("the readiness check responds with %d %s", status, body)
	}
	all[2].Start()
	<-time.After(2 * time.Second) // members dial once a second
	if !strings.Contains(wiped.Output(), claimed) {
		t.Error("the node has not stopped at the first claim")
	}
	wiped.awaitStoppedByClaim()
	wiped.Kill()
	wiped.Launch()
	wiped.awaitStoppedByClaim()
	if wiped.succeeds("ctl start_app") || wiped.succeeds("ctl join_cluster rabbit@mq-1") {
		t.Fatal("the node has started again, or has discarded its message")
	}

	all[1].run("forget_cluster_node rabbit@mq-0")
	wiped.run("force_boot --alone", "start_app", "suspend_listeners", "close_all_connections moving")
	wiped.expect("plugins enable rabbitmq_shovel", 0, "")
	ch = client.Open(t, all[1].URL())
	ch.Declare("work", true, nil)
	wiped.run(`set_parameter shovel work {"src-uri":"amqp://","src-queue":"work","dest-queue":"work",` +
		`"dest-uri":"` + strings.Replace(all[1].URL(), "guest:guest", "mover:secret", 1) + `"}`)
	eventually(t, "the queue is empty", func() bool {
		output, _ := wiped.tool("ctl list_queues name messages_stored")
		return strings.Contains(output, "work\t0")
	})
	expectBodies(t, ch, "work", "task")
	wiped.run("stop_app")
	wiped.expect("ctl reset", 0, `queue "work" in vhost "/" (messages: 0)`)
	wiped.run("join_cluster rabbit@mq-1", "start_app")
	awaitMembers(t, all...)

	wiped.startEmpty() // a node without data of its own needs no reset
	wiped.awaitStoppedByClaim()
	wiped.run("stop_app", "join_cluster rabbit@mq-1", "start_app")
	awaitMembers(t, all...)
	eventually(t, "the node is ready", func() bool {
		status, _ := wiped.probe("ready-to-serve-clients")
		return status == http.StatusOK
	})
}

func (c *container) startEmpty() {
	c.Kill()
	if err := errors.Join(os.RemoveAll(c.Dir()), os.Mkdir(c.Dir(), 0o700)); err != nil {
		c.t.Fatal(err)
	}
	c.Start()
}

const claimed = "has started without that member's data"

func (c *container) awaitStoppedByClaim() {
	c.t.Helper()
	c.awaitLog(claimed)
	eventually(c.t, "the broker is stopped", func() bool {
		output, _ := c.tool("ctl status")
		return strings.Contains(output, "requires the 'rabbit' app") && !strings.Contains(output, "starting")
	})
}

// TestSecondCluster lets the first node, which is its own only seed, bootstrap again while its cluster is stopped.
func TestSecondCluster(t *testing.T) {
	start := func(t *testing.T, count int) []*container {
		all := prepareContainers(t, count, "cluster_formation.classic_config.nodes.1 = rabbit@mq-0\n")
		startContainers(all...)
		awaitMembers(t, all...)
		if count > 2 {
			eventually(t, "the cluster can lose its first node", func() bool {
				return all[0].succeeds("queues check_if_node_is_quorum_critical")
			})
		}
		return all
	}
	stop := func(all ...*container) {
		for _, c := range all {
			c.Stop()
		}
	}
	expectRunning := func(all ...*container) {
		<-time.After(10 * time.Second)
		for _, c := range all {
			c.run("list_users")
		}
	}
	testcluster.RunCase(t, "emptied", func(t *testing.T) {
		all := start(t, 3)
		first, others := all[0], all[1:]
		stop(others...)
		first.startEmpty()
		ch := client.Open(t, first.URL())
		ch.Declare("work", true, nil)
		ch.Publish("work", amqp.Persistent, "task")
		startContainers(others...)
		first.awaitStoppedByClaim()
		if first.succeeds("ctl start_app") {
			t.Error("the node has started again")
		}
		first.run("force_boot --alone", "start_app")
		expectRunning(all...)
		expectBodies(t, client.Open(t, first.URL()), "work", "task")
		others[0].run("forget_cluster_node rabbit@mq-0")
		first.run("stop_app", "reset", "join_cluster rabbit@mq-1", "start_app")
		awaitMembers(t, all...)
	})
	testcluster.RunCase(t, "emptied-of-two", func(t *testing.T) {
		all := start(t, 2)
		stop(all[1])
		all[0].startEmpty()
		all[1].Start()
		all[0].awaitStoppedByClaim()
		expectRunning(all[1])
	})
	testcluster.RunCase(t, "reset", func(t *testing.T) {
		all := start(t, 3)
		stop(all[1:]...)
		all[0].run("stop_app", "force_reset", "start_app", "stop_app", "start_app")
		startContainers(all[1:]...)
		expectRunning(all...)
	})
	testcluster.RunCase(t, "stale-peer", func(t *testing.T) {
		all := start(t, 3)
		stop(all[1:]...)
		all[0].startEmpty()
		all[2].Start() // it cannot know whether the others have removed the first node
		expectRunning(all[0])
	})
}
