package cluster

import (
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// samples returns the lines of a response that begin with a metric's name, without that name.
func (n *node) samples(portAndPath, metric string) string {
	n.t.Helper()
	var all []string
	for line := range strings.Lines(string(n.get(portAndPath))) {
		if rest, ok := strings.CutPrefix(line, metric+"{"); ok {
			all = append(all, "{"+strings.TrimSpace(rest))
		}
	}
	return strings.Join(all, "\n")
}

func TestCertificateExpiryMetric(t *testing.T) { testcluster.Run(t, testCertificateExpiryMetric) }

func testCertificateExpiryMetric(t *testing.T) {
	root, n := servertest.NewAuthority(t, "root"), prepareCluster(t, 1, "")[0]
	began := time.Now().Truncate(time.Second)
	issue := func(ca *servertest.Authority, name string, left time.Duration) (cert, key string) {
		return ca.Issue(name, x509.Certificate{NotBefore: began.Add(-time.Minute), NotAfter: began.Add(left),
			IPAddresses: []net.IP{net.ParseIP(n.NodeIP())}})
	}
	prefixes := []string{"amqp_client.ssl_options", "auth_http.ssl_options", "cluster.tls", "management.ssl", "ssl_options"}
	n.appendConfig("listeners.ssl.default = 0.0.0.0:5671\nmanagement.ssl.ip = 0.0.0.0\nmanagement.ssl.port = 15671\n")
	for i, prefix := range prefixes {
		cert, key := issue(root, prefix, time.Duration(10+i)*time.Minute)
		n.appendConfig(fmt.Sprintf("%[1]s.certfile = %[2]s\n%[1]s.keyfile = %[3]s\n", prefix, cert, key))
	}
	n.appendConfig("cluster.tls.cacertfile = " + root.File + "\n")
	bundle := n.ConfigFile + ".ca" // with a certificate that has expired
	expired, _ := issue(root, "replaced", -time.Second)
	first, _ := os.ReadFile(expired)
	second, _ := os.ReadFile(root.File)
	testkit.Check(t, os.WriteFile(bundle, append(first, second...), 0o600))
	n.appendConfig("ssl_options.cacertfile = " + bundle + "\n")
	n.Start()
	expect := func(want string) {
		t.Helper()
		var got []string
		for line := range strings.Lines(n.samples(":15692/metrics", "rabbitmq_certificate_expiry_timestamp_seconds")) {
			var use string
			var at int64
			_, err := fmt.Sscanf(line, "{certificate=%q} %d", &use, &at)
			testkit.Check(t, err)
			got = append(got, fmt.Sprint(use, "=", time.Unix(at, 0).Sub(began).Round(time.Minute).Minutes()))
		}
		testkit.Equal(t, "minutes left", strings.Join(got, " "), want)
	}
	expect("amqp/ssl=14 amqp_client.ssl_options.certfile=10 auth_http.ssl_options.certfile=11 " +
		"cluster.tls.cacertfile=60 clustering=12 https=13 ssl_options.cacertfile=60")
	output, _ := n.runCommand("leveret doctor --data-dir " + n.Dir())
	expectText(t, output, "certificate of the clustering listener")

	// The intermediate CA expires after an hour, and the backend's certificate changes only with a restart.
	intermediate := root.Intermediate("intermediate")
	for _, prefix := range prefixes {
		issue(intermediate, prefix, 5*time.Hour)
	}
	expect("amqp/ssl=60 amqp_client.ssl_options.certfile=60 auth_http.ssl_options.certfile=11 " +
		"cluster.tls.cacertfile=60 clustering=60 https=60 ssl_options.cacertfile=60")
}

func TestDoctorMentionsMissingBackup(t *testing.T) {
	testcluster.Run(t, testDoctorMentionsMissingBackup)
}

func testDoctorMentionsMissingBackup(t *testing.T) {
	await := func(n *node, notes int) {
		t.Helper()
		testkit.Await(t, fmt.Sprint(notes, " notes about backups"), func() string {
			output, _ := n.runCommand("leveret doctor --data-dir " + n.Dir())
			return output
		}, func(output string) bool { return strings.Count(output, "no_backup: ") == notes })
	}
	trial := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	trial.Start()
	await(trial, 0)
	if testcluster.Virtual() && !testing.Short() { // a day costs seconds of CPU time
		time.Sleep(26 * time.Hour)
		await(trial, 1)
	}
	trial.Stop()

	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	await(nodes[1], 1)
	nodes[0].runCtl("backup_cluster " + nodes[0].backupFile())
	await(nodes[1], 0)
}

// TestQueueAlertMetrics checks the series with which the alerts tell lost messages and stuck queues from normal ones.
func TestQueueAlertMetrics(t *testing.T) { testcluster.Run(t, testQueueAlertMetrics) }

func testQueueAlertMetrics(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	ch := n.open()
	ch.Declare("plain", true, nil)
	ch.Declare("limited", true, amqp.Table{"x-max-in-flight": 1})
	ch.Declare("history", true, streamWithReplicas(1))
	ch.Declare("tasks", true, amqp.Table{"x-history-stream": "history"})
	const work = ":15692/metrics/detailed?family=queue_work_metrics"
	expectText(t, n.samples(work, "rabbitmq_detailed_queue_history_enabled"), `"limited"} 0`, `"tasks"} 1`)
	testkit.Equal(t, "paused", n.samples(work, "rabbitmq_detailed_queue_paused"), "")
	n.put("leveret/queues/%2F/plain/pause", "")
	testkit.Equal(t, "paused", n.samples(work, "rabbitmq_detailed_queue_paused"), `{vhost="/",queue="plain"} 1`)

	ch.Exchange("celeryev", "topic")
	ch.Exchange("reply.celery.pidbox", "direct")
	ch.PublishTo("celeryev", "worker.heartbeat", false, amqp.Publishing{})
	ch.PublishTo("reply.celery.pidbox", "late", false, amqp.Publishing{DeliveryMode: amqp.Persistent})
	ch.PublishTo("amq.direct", "a", false, amqp.Publishing{})
	ch.PublishTo("amq.direct", "b", false, amqp.Publishing{})
	ch.Declare("plain", true, nil) // waits for the publishes
	tx, err := ch.Connection.Channel()
	testkit.Check(t, err)
	testkit.Check(t, tx.Tx())
	testkit.Check(t, tx.Publish("amq.topic", "task", false, false, amqp.Publishing{DeliveryMode: amqp.Persistent}))
	testkit.Check(t, tx.TxCommit())
	dropped := n.samples(":15692/metrics/detailed?family=exchange_metrics", "rabbitmq_detailed_exchange_unroutable_age_seconds")
	if expectText(t, dropped, `"amq.direct"`, `"amq.topic"`); strings.Count(dropped, "{") != 2 {
		t.Errorf("want only the two exchanges that lost messages:\n%s", dropped)
	}
}
