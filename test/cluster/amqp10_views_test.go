package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	amqp10 "github.com/Azure/go-amqp"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestAMQP10SessionsCoverTheCluster connects a client to a node that does not host its queue, and checks what each node
// reports about it.
func TestAMQP10SessionsCoverTheCluster(t *testing.T) {
	testcluster.Run(t, testAMQP10SessionsCoverTheCluster)
}

func testAMQP10SessionsCoverTheCluster(t *testing.T) {
	nodes := startClusterWith(t, 2, "")
	host, other := nodes[0], nodes[1]
	host.put("queues/%2F/jobs", `{"durable":true}`)
	other.awaitResponse(":15672/api/queues/%2F/jobs", `"name":"jobs"`)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	socket, err := testkit.Dial(other.Address())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := amqp10.NewConn(t.Context(), socket,
		&amqp10.ConnOptions{ContainerID: "app", SASLType: amqp10.SASLTypePlain("guest", "guest")})
	check(err)
	defer conn.Close()
	s, err := conn.NewSession(t.Context(), nil)
	check(err)
	sender, err := s.NewSender(t.Context(), "/queues/jobs", nil)
	check(err)
	for range 3 {
		check(sender.Send(t.Context(), amqp10.NewMessage([]byte("job")), nil))
	}
	receiver, err := s.NewReceiver(t.Context(), "/queues/jobs", &amqp10.ReceiverOptions{Credit: -1})
	check(err)
	check(receiver.IssueCredit(2))

	body, err := host.Request(http.MethodGet, ":15672/api/connections", "")
	check(err)
	var connections [1]struct{ Name string }
	check(json.Unmarshal(body, &connections))
	name := url.PathEscape(connections[0].Name)
	for _, n := range nodes {
		for _, path := range []string{"connections/" + name + "/sessions", "leveret/amqp10/sessions"} {
			n.awaitResponse(":15672/api/"+path, `"delivery_count":2,"credit":0,"unsettled_deliveries":2`)
		}
		n.awaitResponse(":15672/api/queues/%2F/jobs?columns=consumer_details",
			`"client_name":"app","messages_unacknowledged":2`, `"link_credit":0`)
		n.awaitResponse(":15672/api/overview", `"channels":0`, `"consumers":1`, `"publish":3`, `"deliver_get":2`)
		n.awaitResponse(":15672/api/leveret/queues/%2F/jobs/explain", `"code":"no_link_credit"`, `"consumers":["1"]`)
	}
	const delivered = `rabbitmq_global_messages_delivered_total{protocol="%s",queue_type="rabbit_classic_queue"} %d` + "\n"
	host.awaitResponse(":15692/metrics", fmt.Sprintf(delivered, "amqp10", 2), fmt.Sprintf(delivered, "amqp091", 0))
	other.awaitResponse(":15692/metrics", fmt.Sprintf(delivered, "amqp091", 0),
		`rabbitmq_global_messages_confirmed_total{protocol="amqp10"} 3`)

	_, err = host.Request(http.MethodDelete, ":15672/api/leveret/consumers/%2F/"+name+"%20(0)/1", "")
	check(err)
	host.awaitResponse(":15672/api/queues/%2F/jobs", `"consumers":0`, `"messages_ready":3`)
}
