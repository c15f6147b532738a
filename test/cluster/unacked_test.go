package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// consumerRow is a consumer, or one of its unacknowledged messages, as the management API lists it.
type consumerRow struct {
	Tag     string `json:"consumer_tag"`
	Client  string `json:"client_name"`
	Unacked int    `json:"messages_unacknowledged"`
	Oldest  *int64 `json:"oldest_delivery_at"`
	Channel struct {
		Connection string `json:"connection_name"`
	} `json:"channel_details"`
}

// TestEveryNodeReportsUnackedMessages checks that every node reports the unacknowledged messages of
// a replicated queue, before and after a change of leader. The consumers are on the leader, on a
// follower and on a node without a replica.
func TestEveryNodeReportsUnackedMessages(t *testing.T) {
	testcluster.Run(t, testEveryNodeReportsUnackedMessages)
}

func testEveryNodeReportsUnackedMessages(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].put("policies/%2f/two", `{"pattern":"^mirrored","definition":{"ha-mode":"exactly","ha-params":2}}`)
	home, quorum := nodes[0].open(), amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 2}
	home.Declare("mirrored", true, nil)
	home.Declare("quorum", true, quorum)
	home.Declare("more", true, quorum) // so that the first node leads more than its share
	home.Declare("still more", true, quorum)
	for _, queue := range []string{"mirrored", "quorum"} {
		for i, n := range nodes {
			ch := n.open()
			ch.Prefetch(i + 1)
			ch.Subscribe(queue, fmt.Sprint(queue, i), false, nil)
		}
		home.Publish(queue, amqp.Persistent, "a", "b", "c", "d", "e", "f", "g")
		eventually(t, "all nodes report the unacknowledged messages of "+queue, func() bool {
			return allReportUnacked(nodes, queue)
		})
	}
	for _, queue := range []string{"mirrored", "quorum"} {
		eventually(t, "all nodes report prefetch_full for "+queue, func() bool {
			return allReportFullPrefetch(nodes, queue)
		})
	}
	if _, err := nodes[1].Request(http.MethodPost, ":15672/api/rebalance/queues?queue_pattern=quorum|mirrored", ""); err != nil {
		t.Fatal(err)
	}
	for _, queue := range []string{"mirrored", "quorum"} {
		eventually(t, "another node leads "+queue, func() bool {
			leader := nodes[2].queueInfo(queue).Node
			return leader != "" && leader != nodes[0].name(0)
		})
		eventually(t, "all nodes report the unacknowledged messages of "+queue+" under its new leader", func() bool {
			return allReportUnacked(nodes, queue)
		})

		stuck := nodes[0].rowsByConsumerTag("queues/%2f/"+queue, "consumer_details")[queue+"0"]
		path := ":15672/api/connections/" + url.PathEscape(stuck[0].Channel.Connection)
		if _, err := nodes[1].Request(http.MethodDelete, path, ""); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the deliveries of the closed connection are requeued", func() bool {
			ready, _ := home.Ready(queue)
			return ready == 2
		})
	}
}

// allReportUnacked reports whether every node lists the three consumers of a queue with one, two
// and three unacknowledged messages, with their clients, and with the time of the first consumer's
// oldest delivery.
func allReportUnacked(nodes []*node, queue string) bool {
	for _, n := range nodes {
		all := n.rowsByConsumerTag("consumers", "")
		ofQueue := n.rowsByConsumerTag("queues/%2f/"+queue, "consumer_details")
		messages := n.rowsByConsumerTag("leveret/queues/%2f/"+queue+"/messages?state=unacked", "items")
		for i := range nodes {
			tag := fmt.Sprint(queue, i)
			if len(all[tag]) != 1 || len(ofQueue[tag]) != 1 || len(messages[tag]) != i+1 {
				return false
			}
			for _, k := range append(all[tag], ofQueue[tag]...) {
				if k.Unacked != i+1 || i == 0 && k.Oldest == nil {
					return false
				}
			}
			for _, m := range messages[tag] {
				if m.Client != all[tag][0].Client {
					return false
				}
			}
		}
	}
	return true
}

// allReportFullPrefetch reports whether every node has a prefetch_full finding for a queue that
// names the clients of all its consumers.
func allReportFullPrefetch(nodes []*node, queue string) bool {
	for _, n := range nodes {
		var clients []string
		for tag, ks := range n.rowsByConsumerTag("consumers", "") {
			if strings.HasPrefix(tag, queue) {
				clients = append(clients, ks[0].Client)
			}
		}
		var findings []struct {
			Code, Queue string
			Evidence    struct {
				Consumers  []string
				Connection string
			}
		}
		if err := json.Unmarshal(n.get(":15672/api/leveret/attention"), &findings); err != nil {
			n.t.Fatal(err)
		}
		found := false
		for _, f := range findings {
			slices.Sort(f.Evidence.Consumers)
			found = found || f.Code == "prefetch_full" && f.Queue == queue && f.Evidence.Connection != "" &&
				slices.Equal(f.Evidence.Consumers, slices.Sorted(slices.Values(clients)))
		}
		if !found {
			return false
		}
	}
	return true
}

// rowsByConsumerTag fetches a list from the management API and groups its rows by consumer tag.
// member names the JSON member that holds the list; "" means that the response is the list.
func (n *node) rowsByConsumerTag(path, member string) map[string][]consumerRow {
	n.t.Helper()
	body := json.RawMessage(n.get(":15672/api/" + path))
	var in map[string]json.RawMessage
	if member != "" {
		if err := json.Unmarshal(body, &in); err != nil {
			n.t.Fatalf("%v: %s", err, body)
		}
		body = in[member]
	}
	var list []consumerRow
	if err := json.Unmarshal(body, &list); err != nil {
		n.t.Fatalf("%v: %s", err, body)
	}
	all := map[string][]consumerRow{}
	for _, h := range list {
		all[h.Tag] = append(all[h.Tag], h)
	}
	return all
}
