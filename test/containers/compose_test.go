package containers

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The heartbeat is longer than patience, so only HAProxy can end a connection to a node that has vanished.
const clusterURL = "amqp://admin:secret@127.0.0.1:5672?heartbeat=600"

const haproxyLog = "podman logs leveret-cluster-haproxy-1 2>&1"

func container(node string) string { return "leveret-cluster-" + node + "-1" }

// startCluster starts deploy/compose, and returns as soon as its health checks pass.
func startCluster(t *testing.T) {
	removeAfter(t)
	// No registry is reachable, so the installed HAProxy stands in for its image.
	sh(t, `podman image exists haproxy:lts && exit
		cp -L --parents /usr/sbin/haproxy $(ldd /usr/sbin/haproxy | grep -o '/[^ ]*') $1
		podman build -t docker.io/library/haproxy:lts $1`, directory(t, map[string]string{"Dockerfile": `FROM scratch
COPY . /
CMD ["/usr/sbin/haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]`}))
	// The machine's hard limits may be lower than the ulimits.
	sh(t, `cp ../../deploy/compose/* $1; cd $1; sed -i '/ulimits:/d; /nofile:/d' compose.yaml
		LEVERET_PASSWORD=secret LEVERET_COOKIE=$2 "$COMPOSE" up -d --pull never`, t.TempDir(), strings.Repeat("c", 64))
	for _, node := range []string{"rabbit1", "rabbit2", "rabbit3"} {
		await(t, "podman healthcheck run "+container(node)) // without systemd, Podman does not schedule them
	}
}

// connect opens a channel through HAProxy, once that has found a node.
func connect(t *testing.T) *amqp.Channel {
	t.Helper()
	await(t, `exec 3<>/dev/tcp/127.0.0.1/5672; printf 'AMQP\0\0\11\1' >&3; read -t 20 -n 1 <&3`)
	return open(t, clusterURL)
}

// connectedNode returns the node that has the only channel.
func connectedNode(t *testing.T) string {
	return sh(t, "podman exec $1 rabbitmqctl -s list_connections node channels | sed -n 's/.*@//; s/\t1$//p'",
		container("rabbit1"))
}

func TestComposeLosesNodeWhenReady(t *testing.T) {
	startCluster(t)
	address := sh(t, "podman exec $1 hostname -i", container("rabbit1"))
	publish(t, open(t, "amqp://admin:secret@"+address), "quorum", "before") // HAProxy may need longer
	sh(t, "podman kill $1", container("rabbit1"))
	// Until then, HAProxy can assign a connection to the lost node, and closes it when the check fails.
	await(t, haproxyLog+" | grep 'Server amqp/rabbit1 ' | tail -n 1 | grep DOWN")
	ch := connect(t)
	publish(t, ch, "quorum", "after")
	publish(t, ch, "classic", "needs a declaration")
	expect(t, ch, "quorum", "before", "after")
}

func TestComposeReleasesClientsOfVanishedNode(t *testing.T) {
	startCluster(t)
	ch := connect(t)
	publish(t, ch, "quorum", "before")
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	sh(t, "podman network disconnect leveret-cluster_default $1", container(connectedNode(t)))
	receive(t, closed)
	ch = connect(t)
	publish(t, ch, "quorum", "after")
	expect(t, ch, "quorum", "before", "after")
}

// A consumer keeps its connection through alarms, and even when its node is not ready.
func TestComposeKeepsConsumers(t *testing.T) {
	startCluster(t)
	ch := connect(t)
	// An exclusive queue is not replicated, so it stays available without a majority.
	_, err := ch.QueueDeclare("exclusive", false, false, true, false, nil)
	check(t, err)
	check(t, ch.Publish("", "exclusive", false, false, amqp.Publishing{Body: []byte("second")}))
	publish(t, ch, "classic", "first")
	node := connectedNode(t)
	others := ""
	for _, one := range []string{"rabbit1", "rabbit2", "rabbit3"} {
		sh(t, `podman exec $1 sh -ec 'rabbitmqctl set_vm_memory_high_watermark 0; rabbitmqctl set_disk_free_limit 999999GB'`,
			container(one))
		await(t, "! podman exec "+container(one)+" rabbitmq-diagnostics check_local_alarms")
		if one != node {
			others += " " + container(one)
		}
	}
	const checks = "sleep 3" // HAProxy acts after two checks, and logs nothing if all is well
	sh(t, checks)
	expect(t, open(t, clusterURL), "classic", "first")

	sh(t, "podman kill"+others)
	await(t, haproxyLog+" | grep 'amqp/"+node+" is stopping'")
	sh(t, checks)
	expect(t, ch, "exclusive", "second")
	if c, err := amqp.Dial(clusterURL); err == nil {
		_ = c.Close()
		t.Error("a node without a majority has got a new connection")
	}
	sh(t, "podman start"+others)
	await(t, haproxyLog+" | grep 'amqp/"+node+" is' | tail -n 1 | grep UP")
}
