package management

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TestKafkaTransactionList checks on each node that the list has the documented fields, and only the user's virtual
// hosts.
func TestKafkaTransactionList(t *testing.T) {
	const list = "/api/leveret/kafka/transactions"
	nodes := newKafkaNodes(t, 2)
	startKafkaNodes(t, nodes...)
	first := nodes[0]
	first.expect("PUT", "/api/vhosts/v", "", "201")
	first.expect("PUT", "/api/users/app", `{"password":"app","tags":"management"}`, "201")
	first.expect("PUT", "/api/permissions/v/app", `{"configure":".*","write":".*","read":".*"}`, "201")
	first.expect("PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`, "201")
	c := first.client(kgo.TransactionalID("job"), kgo.TransactionTimeout(time.Hour))
	first.must(c.BeginTransaction())
	first.must(c.ProduceSync(t.Context(), &kgo.Record{Topic: "s"}).FirstErr())
	for _, n := range nodes {
		n.await(list+"?columns=transactional_id,streams", `[{"transactional_id":"job","streams":["s"]}]`)
		(&node{url: "http://" + n.HTTPAddr(), client: http.DefaultClient}).must(t, "GET", list, "")
		for path, want := range map[string]string{"": "200 []", "/v": "200 []", "/%2F": "401 "} {
			if got := n.send("app", "GET", list+path, ""); !strings.HasPrefix(got, want) {
				t.Errorf("GET %s: got %s, want %s", list+path, got, want)
			}
		}
	}
}
