package deploy

import (
	"errors"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

var podSecret = map[string]string{"username": "app", "password": "secret", "cookie": "cookie"} // read-only

//tier:full
func TestKubernetesSingleNode(t *testing.T) {
	withEngine(t, func(e *engine) {
		k := newKubelet(e, "../../deploy/kubernetes/leveret.yaml", podSecret)
		e.startHAProxy(composeDir + "/haproxy.cfg")
		k.start(0)
		tr := e.startTraffic("app", "secret")
		k.pods[0].remove(syscall.SIGTERM)
		k.start(0)
		tr.requireNoLoss()
	})
}

// TestKubernetesCluster takes the StatefulSet through a rolling update, a crash, the loss of its majority
// and a restart of all pods.
//
//tier:full
func TestKubernetesCluster(t *testing.T) {
	withEngine(t, func(e *engine) {
		k := newKubelet(e, "../../deploy/kubernetes/cluster.yaml", podSecret)
		if s := k.set.Spec; s.Replicas != 3 || s.PodManagementPolicy != "Parallel" ||
			k.objects["PodDisruptionBudget/leveret"].Spec.MaxUnavailable != 1 {
			t.Error("the manifest must start three pods together, and allow one to be evicted")
		}
		e.startHAProxy(composeDir + "/haproxy.cfg")
		k.start(0, 1, 2)
		tr := e.startTraffic("app", "secret")
		for n := 2; n >= 0; n-- {
			k.delete(n)
			tr.awaitConfirms()
			k.start(n)
		}
		awaitRedundancy(k.pods[1])
		k.pods[1].remove(syscall.SIGKILL)
		tr.awaitConfirms()

		k.pods[2].remove(syscall.SIGKILL)
		probes := k.pod().Containers[0]
		e.await("the last pod is not ready", func() bool { return !k.passes(0, probes.ReadinessProbe) })
		if !k.passes(0, probes.LivenessProbe) {
			t.Error("Kubernetes would restart a pod that only lacks a majority")
		}
		k.start(1, 2)
		tr.awaitConfirms()

		// All pods are deleted. The hooks that wait for a quorum must give up, here after a shortened timeout.
		hook := slices.Clone(probes.Lifecycle.PreStop.Exec.Command)
		hook[len(hook)-1] = regexp.MustCompile(`-t \d+`).ReplaceAllString(hook[len(hook)-1], "-t 1")
		for n := range 3 {
			out, err := k.pods[n].try(k.pods[n].user, hook...)
			if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || !exit.Exited()) {
				t.Fatalf("the pre-stop hook of pod %d did not end: %v\n%s", n, err, out)
			}
			k.pods[n].remove(syscall.SIGTERM)
		}
		k.start(0, 1, 2)
		tr.requireNoLoss()
	})
}

// TestClusterOperator does what RabbitMQ's cluster operator does with a cluster that is created with one
// replica, scaled to three and then restarted.
//
//tier:full
func TestClusterOperator(t *testing.T) {
	withEngine(t, func(e *engine) {
		k := newKubelet(e, "testdata/operator.yaml", nil)
		e.startHAProxy(composeDir + "/haproxy.cfg")
		k.start(0)
		k.pods[0].exec("bash", "-c", "rabbitmqctl enable_feature_flag all")
		tr := e.startTraffic("app", "secret")
		k.delete(0)
		k.start(0)

		// Scaling changes the size hint and does not restart the first pod.
		files := k.objects["ConfigMap/mq-server-conf"].Data
		files["operatorDefaults.conf"] = strings.Replace(files["operatorDefaults.conf"], "hint = 1", "hint = 3", 1)
		k.start(1, 2)
		awaitRedundancy(k.pods[0])
		for _, c := range k.pods {
			c.exec("sh", "-c", "rabbitmq-plugins set rabbitmq_peer_discovery_k8s rabbitmq_prometheus rabbitmq_management")
			// the startup probe of operators before 2.22
			c.exec("/bin/bash", "-c", "rabbitmqctl eval 'rabbit_nodes:reached_target_cluster_size().' | grep -q '^true$'")
			if out := c.exec("rabbitmqadmin", "list", "queues", "name"); !strings.Contains(out, trafficQueue) {
				t.Errorf("%s does not know the queue:\n%s", c.hostname, out)
			}
			for _, url := range []string{":15692/metrics", ":15672/api/health/checks/node-is-quorum-critical"} {
				e.await(url+" succeeds", func() bool { return httpStatus("http://app:secret@"+c.address+url) == http.StatusOK })
			}
		}
		for n := 2; n >= 0; n-- {
			k.delete(n)
			tr.awaitConfirms()
			k.start(n)
		}
		k.pods[0].exec("sh", "-c", "rabbitmq-queues rebalance all")
		tr.requireNoLoss()
	})
}
