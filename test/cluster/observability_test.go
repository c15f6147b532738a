package cluster

import (
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// awaitResponse waits until the response to a GET request contains all parts.
func (n *node) awaitResponse(portAndPath string, parts ...string) {
	n.t.Helper()
	var body []byte
	defer func() {
		if n.t.Failed() {
			n.t.Logf("last response of %s: %.2000s", portAndPath, body)
		}
	}()
	eventually(n.t, portAndPath+" has "+strings.Join(parts, " and "), func() bool {
		body, _ = n.Request("GET", portAndPath, "")
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(string(body), part) })
	})
}

// awaitLogLine waits until one line of the node's log contains all parts.
func (n *node) awaitLogLine(parts ...string) {
	n.t.Helper()
	eventually(n.t, "a log line has "+strings.Join(parts, " and "), func() bool {
		return slices.ContainsFunc(strings.Split(n.Output(), "\n"), func(line string) bool {
			return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
		})
	})
}

func (n *node) runCtl(words string) {
	n.t.Helper()
	if output, err := n.ctl(words); err != nil {
		n.t.Fatalf("%s: %v: %s", words, err, output)
	}
}

// TestOperatorsSeeFailures takes a cluster through real failures. It checks what the log, the HTTP
// API, the doctor and the shipped alert rules say about each.
func TestOperatorsSeeFailures(t *testing.T) {
	testcluster.NeedProcesses(t, "promtool")
	nodes := startClusterWith(t, 3, linkConfig+singleCopies)
	first, second, third := nodes[0], nodes[1], nodes[2]
	awaitVoters(t, nodes)
	third.declareFilled("invoices", amqp.Table{"x-queue-type": "quorum"}, 0)
	third.declareFilled("unreplicated", nil, 0)
	first.declareFilled("events", amqp.Table{"x-queue-type": "stream", "x-initial-cluster-size": 1}, 3)
	first.declareFilled("jobs", nil, 0)
	first.declareFilled("outbox", nil, 0)
	for _, n := range nodes {
		n.awaitResponse(":15692/metrics", "rabbitmq_queues_under_replicated 0", "rabbitmq_queues_without_quorum 0")
	}
	alerts := newAlertTests(t, nodes)
	awaitLinkPlugins(t, nodes)
	first.setLink("shovel", "s", object{"src-uri": "amqp://", "src-queue": "outbox", "dest-uri": "amqp://",
		"dest-exchange": "amq.fanout"})
	first.awaitLinks("running", "s")
	first.setSchedule("daily", `{"every":"24h","queue":"outbox"}`)
	first.awaitResponse(":15692/metrics", "rabbitmq_schedule_overdue_seconds{")
	provokeGroupAlert(first, alerts)
	provokeLinkAlerts(first, alerts)
	provokeSessionAlert(first, alerts)
	alerts.expect("healthy")
	checkAuditLog(t, nodes)
	provokeLoadAlerts(first, alerts)

	const queues = ":15672/api/queues?columns=name,state,replicas,replicas_online&availability="
	const health = ":15692/metrics/detailed?family=queue_replica_metrics"
	third.Kill()
	first.awaitLogLine("queue leader changed", "queue=invoices vhost=/", "previous_leader="+third.name(2))
	first.awaitResponse(queues+"degraded", `[{"name":"invoices","state":"running","replicas":3,"replicas_online":2}]`)
	first.awaitResponse(queues+"down", `[{"name":"unreplicated","state":"down"}]`)
	first.awaitResponse(":15672/api/leveret/watch?once=true&show=degraded", `"found":1,`, `"code":"under_replicated"`)
	first.awaitResponse(":15672/api/leveret/queues/%2F/unreplicated/explain", "node_down", "this deletes the queues")
	second.awaitResponse(":15692/metrics", "rabbitmq_queues_under_replicated 2") // with the hidden schedule queue
	output, _ := first.runCommand("leveret doctor --data-dir " + first.Dir())
	expectText(t, output, `under_replicated: queue "invoices"`, "2 of 3 replicas", "this deletes the queues")
	alerts.expect("one node down", "NodeDown", "PeerUnreachable", "QueueNodeDown", "QueueUnderReplicated")

	second.Kill()
	first.awaitResponse(queues+"down", `{"name":"invoices","state":"minority","replicas":3,"replicas_online":1}`)
	first.awaitResponse(health, `queue_available{vhost="/",queue="invoices"} 0`,
		`queue_replicas_online{vhost="/",queue="invoices"} 1`, `queue_available{vhost="/",queue="unreplicated"} 0`,
		`queue_available{vhost="/",queue="jobs"} 1`)
	first.awaitLogLine("[warning]", "queue lost its quorum", "queue=invoices vhost=/")
	first.awaitLogLine("[warning]", "metadata Raft group lost its quorum")
	output, _ = first.runCommand("leveret doctor --data-dir " + first.Dir())
	expectText(t, output, `no_quorum: queue "invoices"`, "1 of 3 replicas")
	alerts.expect("two nodes down", "NodeDown", "PeerUnreachable", "QueueNodeDown", "QueueQuorumLost",
		"MetadataQuorumLost")

	second.Start()
	third.Start()
	first.awaitLogLine("queue has a quorum and a leader again", "queue=invoices")
	first.awaitLogLine("metadata Raft group has a quorum and a leader again")
	for _, n := range nodes {
		n.awaitResponse(":15692/metrics", "rabbitmq_queues_under_replicated 0", "rabbitmq_queues_without_quorum 0",
			"rabbitmq_unreachable_cluster_peers_count 0", "rabbitmq_metadata_has_quorum 1")
	}
	alerts.expect("recovered")
	alerts.run()
}

// checkAuditLog checks that a change is logged once in the cluster, with the acting user.
func checkAuditLog(t *testing.T, nodes []*node) {
	nodes[1].put("users/by-http", `{"password":"hunter2","tags":""}`)
	nodes[2].runCtl("add_user by-cli hunter2")
	if _, err := nodes[0].Request("POST", ":15672/api/definitions", `{"vhosts":[{"name":"imported"}]}`); err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[0].Request("POST", ":15672/api/users/bulk-delete", `{"users":["by-http"]}`); err != nil {
		t.Fatal(err)
	}
	for line, n := range map[string]*node{
		"Created user 'by-http' by=guest":                        nodes[1],
		"Created user 'by-cli' by=rmq-cli":                       nodes[2],
		"Adding vhost 'imported' without a description by=guest": nodes[0],
		"Deleted user 'by-http' by=guest":                        nodes[0],
	} {
		n.awaitLogLine(line)
		all := nodes[0].Output() + nodes[1].Output() + nodes[2].Output()
		if strings.Count(all, line) != 1 || strings.Contains(all, "hunter2") {
			t.Errorf("want %q once, and no password:\n%s", line, all)
		}
	}
}

// provokeLoadAlerts causes alarms and backlogs on n, and ends them again.
func provokeLoadAlerts(n *node, alerts *alertTests) {
	ch := n.open()
	ch.Publish("jobs", amqp.Transient, "one")
	alerts.expect("no consumer", "QueueWithoutConsumers jobs")

	ch.Prefetch(1)
	ch.Deliveries("jobs", false)
	batch := slices.Repeat([]string{"job"}, 300)
	alerts.expectOver("growing backlog", func() map[string]string {
		ch.Publish("jobs", amqp.Transient, batch...)
		return alerts.scrape()
	}, "QueueBacklogGrowing jobs", "QueueStalled jobs")
	alerts.expect("steady backlog", "QueueStalled jobs")
	n.runCtl("purge_queue jobs")

	ch.Deliveries("events", false) // the prefetch limit stops it after one message
	batch = slices.Repeat([]string{"event"}, 1500)
	alerts.expectOver("growing lag", func() map[string]string {
		ch.Publish("events", amqp.Persistent, batch...)
		return alerts.scrape()
	}, "StreamConsumerLagGrowing events")
	alerts.expect("steady lag")

	ch.Declare("lossy", true, amqp.Table{"x-max-length": 0})
	alerts.expectOver("dropped messages", func() map[string]string {
		ch.Publish("lossy", amqp.Transient, "lost")
		return alerts.scrape()
	}, "MessagesDropped lossy")
	if _, err := ch.QueueDelete("lossy", false, false, false); err != nil {
		alerts.t.Fatal(err)
	}

	n.runCtl("set_vm_memory_high_watermark absolute 1MB")
	n.awaitResponse(":15692/metrics", "rabbitmq_alarms_memory_used_watermark 1")
	alerts.expect("memory alarm", "MemoryAlarm", "MemoryHigh")
	n.runCtl("set_vm_memory_high_watermark 0.4")
	n.runCtl("set_disk_free_limit 1000000GB")
	n.awaitResponse(":15692/metrics", "rabbitmq_alarms_free_disk_space_watermark 1",
		"rabbitmq_alarms_memory_used_watermark 0")
	alerts.expect("disk alarm", "DiskAlarm", "DiskFullWithinFourHours")
	n.runCtl("set_disk_free_limit 1MB")
	n.awaitResponse(":15692/metrics", "rabbitmq_alarms_free_disk_space_watermark 0")
	ch.Close()
	n.runCtl("delete_queue jobs")
	n.declareFilled("jobs", nil, 0)
}

// provokeGroupAlert leaves a Kafka group behind, and then deletes it with its virtual host.
func provokeGroupAlert(n *node, alerts *alertTests) {
	n.put("vhosts/kafka", "{}")
	ch := client.Open(n.t, strings.TrimSuffix(n.URL(), "/")+"/kafka")
	ch.Declare("t", true, streamWithReplicas(1))
	ch.Publish("t", amqp.Persistent, slices.Repeat([]string{"event"}, 10_001)...)
	eventuallySucceeds(n.t, func() error {
		_, err := n.Request("POST", ":15672/api/leveret/kafka/groups/kafka/g/reset", `{"to":"earliest","topic":"t"}`)
		return err
	})
	for _, each := range alerts.nodes {
		each.awaitResponse(":15692/metrics", "rabbitmq_queues_under_replicated 0", "rabbitmq_queues_without_quorum 0")
	}
	alerts.expect("abandoned group", "KafkaGroupWithoutMembers")
	n.deleteByAPI("vhosts/kafka", "")
	awaitSameDefinitions(n.t, alerts.nodes)
}

// provokeLinkAlerts takes the shovel s, which reads the queue outbox, through its states, and deletes both.
func provokeLinkAlerts(n *node, alerts *alertTests) {
	ch := n.open()
	change := func(action, body, state string) {
		n.put("leveret/links/shovel/%2F/s/"+action, body)
		n.awaitLinks(state, "s")
	}
	ch.Publish("outbox", amqp.Transient, "unroutable")
	n.awaitLinks("blocked", "s")
	alerts.expect("holding shovel", "LinkBlocked")
	change("edit", `{"changes":{"dest-exchange":"missing"}}`, "failed")
	const backlog = "QueueWithoutConsumers outbox" // the message that the shovel held is ready again
	alerts.expect("failed link", "LinkDown", backlog)
	change("pause", "", "paused")
	alerts.expect("paused link", backlog)
	ch.Declare("full", true, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	ch.Publish("outbox", amqp.Transient, "held")
	change("edit", `{"changes":{"dest-exchange":null,"dest-queue":"full"}}`, "paused")
	change("resume", "", "blocked")
	alerts.expect("blocked link", "LinkBlocked")
	change("pause", "", "paused") // a shovel that is still stopping could declare its queues again
	n.deleteShovel("s")
	n.deleteByAPI("queues/%2F/outbox", "")
}

// provokeSessionAlert fills the queue of an offline MQTT session, and deletes it.
func provokeSessionAlert(n *node, alerts *alertTests) {
	const session = "mqtt-subscription-sensorqos1"
	ch := n.open()
	ch.Declare(session, true, nil)
	alerts.expectOver("offline session", func() map[string]string {
		ch.Publish(session, amqp.Transient, slices.Repeat([]string{"21.5"}, 400)...)
		return alerts.scrape()
	})
	alerts.expect("large offline session", "OfflineMQTTSessionsLarge")
	n.deleteByAPI("queues/%2F/"+session, "")
}
