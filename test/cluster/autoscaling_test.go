package cluster

import (
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"go.yaml.in/yaml/v3"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// kedaTrigger returns the path and the field that the KEDA example of the manual reads.
func kedaTrigger(t *testing.T) (portAndPath, field string) {
	page, err := os.ReadFile("../../docs/guides/rate-limits.md")
	if err != nil {
		t.Fatal(err)
	}
	var object struct {
		Spec struct {
			Triggers []struct{ Metadata map[string]string }
		}
	}
	if err := yaml.Unmarshal(regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)[1], &object); err != nil {
		t.Fatal(err)
	}
	trigger := object.Spec.Triggers[0].Metadata
	u, err := url.Parse(trigger["url"])
	if err != nil {
		t.Fatal(err)
	}
	return ":" + u.Port() + u.RequestURI(), trigger["valueLocation"]
}

func TestAutoscalingSignal(t *testing.T) { testcluster.Run(t, testAutoscalingSignal) }

func testAutoscalingSignal(t *testing.T) {
	const metric = "rabbitmq_queue_messages_deliverable"
	path, field := kedaTrigger(t)
	nodes := startCluster(t, 3)
	nodes[0].declareFilled("partner-api", amqp.Table{"x-queue-type": "quorum", "x-delivery-rate": 20}, 50)
	nodes[1].declareFilled("plain", nil, 3)
	nodes[2].declareFilled("stream", streamWithReplicas(3), 9)
	nodes[2].open().Pull("plain")
	check := func(nodes []*node, limited int) {
		t.Helper()
		for _, n := range nodes {
			n.awaitResponse(path, fmt.Sprintf(`{%q:%d}`, field, limited))
		}
		var total float64
		var series string
		for _, n := range nodes {
			value, err := n.Metric(metric)
			if err != nil {
				t.Fatal(err)
			}
			total, series = total+value, series+string(n.get(":15692/metrics/per-object"))
		}
		expectText(t, series, metric+`{vhost="/",queue="plain"} 3`+"\n",
			fmt.Sprintf("%s{vhost=\"/\",queue=\"partner-api\"} %d\n", metric, limited))
		if n := strings.Count(series, metric+"{"); n != 2 || int(total) != limited+3 {
			t.Errorf("the cluster has %d series and the total %v, want 2 and %d", n, total, limited+3)
		}
	}
	check(nodes, 20)
	nodes[0].Stop()
	check(nodes[1:], 20)
	nodes[1].put("leveret/queues/%2f/partner-api/pause", "")
	check(nodes[1:], 0)
}
