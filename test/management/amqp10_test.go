package management

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// amqp10Client is an AMQP 1.0 connection with two sessions and links of every kind. testdata/amqp10_sessions.json has
// the sessions that RabbitMQ 4.2.5 reports for it.
type amqp10Client struct {
	*node
	name     string           // of the connection, escaped for a path
	receiver *amqp10.Receiver // has handle 5 in session 0, one unsettled delivery from q, and no credit
}

func startAMQP10Client(t *testing.T) *amqp10Client {
	t.Helper()
	s := servertest.Start(t, servertest.Options{NodeName: "rabbit@host", HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0"})
	c := &amqp10Client{node: &node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}}
	t.Cleanup(c.client.CloseIdleConnections)
	for name, kind := range map[string]string{"q": "classic", "qq": "quorum", "st": "stream"} {
		c.must(t, "PUT", "/api/queues/%2F/"+name, `{"durable":true,"arguments":{"x-queue-type":"`+kind+`"}}`)
	}
	conn, err := amqp10.Dial(t.Context(), s.URL(), &amqp10.ConnOptions{ContainerID: "my-container"})
	testkit.Check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	first, err := conn.NewSession(t.Context(), nil)
	testkit.Check(t, err)
	second, err := conn.NewSession(t.Context(), nil)
	testkit.Check(t, err)
	publishOverAMQP10(t, first)
	c.receiver = consumeOverAMQP10(t, first)
	attachSpecialLinks(t, second)
	c.name = url.PathEscape(c.first(t, "/api/connections")["name"].(string))
	c.await(t, "/api/queues/%2F/q", `"messages_ready":3`, `"messages_unacknowledged":1`, `"ack":1`)
	c.await(t, "/api/queues/%2F/qq", `"messages":0`)
	return c
}

// publishOverAMQP10 publishes five messages to each queue, and three that are unroutable.
func publishOverAMQP10(t *testing.T, s *amqp10.Session) {
	const nowhere = "/exchanges/amq.direct/none"
	send := func(address string, o amqp10.SenderOptions, to *string, count int) {
		sender, err := s.NewSender(t.Context(), address, &o)
		testkit.Check(t, err)
		for range count {
			m := &amqp10.Message{Data: [][]byte{{'x'}}, Properties: &amqp10.MessageProperties{To: to}}
			testkit.Check(t, sender.Send(t.Context(), m, nil))
		}
	}
	for _, q := range []string{"q", "qq", "st"} {
		send("/queues/"+q, amqp10.SenderOptions{Name: "to-" + q}, nil, 5)
	}
	send("", amqp10.SenderOptions{Name: "anon", SettlementMode: amqp10.SenderSettleModeSettled.Ptr()}, new(nowhere), 1)
	send(nowhere, amqp10.SenderOptions{Name: "unr"}, nil, 2)
}

// consumeOverAMQP10 receives three messages from q. It accepts the first and releases the second.
func consumeOverAMQP10(t *testing.T, s *amqp10.Session) *amqp10.Receiver {
	r, err := s.NewReceiver(t.Context(), "/queues/q", &amqp10.ReceiverOptions{Name: "from-q", Credit: -1})
	testkit.Check(t, err)
	testkit.Check(t, r.IssueCredit(3))
	var all [3]*amqp10.Message
	for i := range all {
		all[i], err = r.Receive(t.Context(), nil)
		testkit.Check(t, err)
	}
	testkit.Check(t, r.AcceptMessage(t.Context(), all[0]))
	testkit.Check(t, r.ReleaseMessage(t.Context(), all[1]))
	return r
}

// attachSpecialLinks attaches a consumer with settled deliveries, two with filters, and a management link pair.
func attachSpecialLinks(t *testing.T, s *amqp10.Session) {
	settled, paired := amqp10.SenderSettleModeSettled.Ptr(), map[string]any{"paired": true}
	receive := func(address string, o amqp10.ReceiverOptions) {
		_, err := s.NewReceiver(t.Context(), address, &o)
		testkit.Check(t, err)
	}
	receive("/queues/qq", amqp10.ReceiverOptions{Name: "from-qq", Credit: 10, RequestedSenderSettleMode: settled,
		MaxMessageSize: 1000})
	receive("/queues/st", amqp10.ReceiverOptions{Name: "from-st", Credit: 10, Filters: []amqp10.LinkFilter{
		amqp10.NewLinkFilter("rabbitmq:stream-offset-spec", 0, "first"),
		amqp10.NewLinkFilter("amqp:properties-filter", 0x173, map[amqp10.Symbol]any{"subject": "a"}),
		amqp10.NewLinkFilter("ap", 0x174, map[string]any{"k": int32(1)})}})
	receive("/queues/st", amqp10.ReceiverOptions{Name: "sql", Credit: 10,
		Filters: []amqp10.LinkFilter{amqp10.NewLinkFilter("sql-filter", 0x120, "a = 1")}})
	_, err := s.NewSender(t.Context(), "/management",
		&amqp10.SenderOptions{Name: "m", SettlementMode: settled, Properties: paired})
	testkit.Check(t, err)
	receive("/management", amqp10.ReceiverOptions{Name: "m", RequestedSenderSettleMode: settled, Properties: paired})
}

// await repeats a GET until the response contains all parts, and returns it.
func (b *node) await(t *testing.T, path string, parts ...string) response {
	t.Helper()
	var last response
	testkit.Await(t, fmt.Sprint(parts, " in ", path), func() string {
		var err error
		last, err = b.request(t.Context(), http.MethodGet, path, "guest", nil, nil)
		testkit.Check(t, err)
		return string(last.body)
	}, func(got string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got, part) })
	})
	return last
}

// comparableSessions decodes sessions without what depends on the broker's flow control and defaults. It sorts links
// and filters, whose order is unspecified.
func comparableSessions(t *testing.T, raw []byte) (all []map[string]any) {
	testkit.Check(t, json.Unmarshal(raw, &all))
	for _, s := range all {
		s["incoming_window"], s["remote_incoming_window"] = kindOf(s["incoming_window"]), kindOf(s["remote_incoming_window"])
		for _, l := range s["incoming_links"].([]any) {
			l := l.(map[string]any)
			l["credit"], l["max_message_size"] = kindOf(l["credit"]), kindOf(l["max_message_size"])
		}
		by := func(key string) func(a, b any) int {
			return func(a, b any) int { return cmp.Compare(lookup(a, key).(string), lookup(b, key).(string)) }
		}
		slices.SortFunc(s["outgoing_links"].([]any), by("link_name"))
		for _, l := range s["outgoing_links"].([]any) {
			delete(l.(map[string]any), "unsettled_deliveries") // a Leveret extension
			slices.SortFunc(lookup(l, "filter").([]any), by("name"))
		}
	}
	return all
}

func TestAMQP10Sessions(t *testing.T) {
	c := startAMQP10Client(t)
	path := "/api/connections/" + c.name + "/sessions"
	a := c.await(t, path, `"credit":0,"unsettled_deliveries":1`,
		`"queue_name":"","send_settled":true,"max_message_size":"unlimited","filter":[],"delivery_count":0,"credit":1`)
	c.checkConforms(t, "GET", path, a)
	recorded, err := os.ReadFile("testdata/amqp10_sessions.json")
	testkit.Check(t, err)
	if got, want := comparableSessions(t, a.body), comparableSessions(t, recorded); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	c.await(t, "/api/connections", `"protocol":"AMQP 1-0","container_id":"my-container"`, `"channels":2`)
	const all = "/api/leveret/amqp10/sessions"
	c.checkConforms(t, "GET", all, c.await(t, all, `"container_id":"my-container"`, `"channel_number":1`))

	c.addLimitedUser(t)
	c.checkStatus(t, "GET", path, "limited", "", http.StatusUnauthorized)
	if a, err := c.request(t.Context(), "GET", all, "limited", nil, nil); err != nil || string(a.body) != "[]" {
		t.Errorf("another user sees %s, %v", a.body, err)
	}
	c.checkStatus(t, "GET", "/api/connections/nosuch/sessions", "guest", "", http.StatusNotFound)
}

func TestOtherConnectionsHaveNoSessions(t *testing.T) {
	s := startNode(t)
	client.Open(t, s.URL())
	connection := s.first(t, "/api/connections")
	if _, has := connection["container_id"]; has {
		t.Error("an AMQP 0-9-1 connection has a container_id")
	}
	s.checkStatus(t, "GET", "/api/connections/"+url.PathEscape(connection["name"].(string))+"/sessions", "guest", "",
		http.StatusBadRequest)
}

func TestAMQP10SessionsAreNotChannels(t *testing.T) {
	c := startAMQP10Client(t)
	for _, path := range []string{"channels", "vhosts/%2F/channels", "connections/" + c.name + "/channels"} {
		if a := c.await(t, "/api/"+path); string(a.body) != "[]" {
			t.Errorf("%s: %s", path, a.body)
		}
	}
	c.checkStatus(t, "GET", "/api/channels/"+c.name+"%20(1)", "guest", "", http.StatusNotFound)
	c.await(t, "/api/overview", `"channels":0,"consumers":4`, `"channel_created":0`, `"publish":18`, `"deliver_get":8`)
	c.await(t, "/api/leveret/watch?once=true", `"connections":1,"channels":0`)
	c.await(t, "/api/vhosts/%2F", `"publish":18`, `"deliver_get":8`, `"ack":1`)
	c.await(t, "/api/exchanges/%2F/amq.direct", `"publish_in":3`)
	c.await(t, "/api/queues/%2F/q", `"publish":5`, `"deliver":3`)
	if text := scrape(t, c.Server, "/metrics/per-object"); strings.Contains(text, "rabbitmq_channel_consumers{") ||
		strings.Contains(text, "rabbitmq_channel_messages_published_total{") {
		t.Error("a session has channel metrics")
	}
}

// TestAMQP10ConsumerInSessionZero lists, diagnoses and cancels a consumer whose channel number is 0.
func TestAMQP10ConsumerInSessionZero(t *testing.T) {
	c := startAMQP10Client(t)
	for _, path := range []string{"/api/consumers", "/api/queues/%2F/q?columns=consumer_details"} {
		c.await(t, path, `"consumer_tag":"5"`, ` (0)","node":"rabbit@host","number":0`, `"link_credit":0`,
			`"client_name":"my-container","messages_unacknowledged":1`)
	}
	c.await(t, "/api/consumers", `"link_credit":5`)
	c.await(t, "/api/leveret/queues/%2F/q/explain", `"code":"no_link_credit"`, `"consumers":["5"]`)

	path := "/api/leveret/consumers/%2F/" + c.name + "%20(0)/"
	c.addLimitedUser(t)
	c.checkStatus(t, "DELETE", path+"5", "limited", "", http.StatusUnauthorized)
	c.checkStatus(t, "DELETE", path+"0", "guest", "", http.StatusNotFound) // the handle of a publisher
	c.must(t, "DELETE", path+"5", "")
	_, err := c.receiver.Receive(t.Context(), nil)
	if e, ok := errors.AsType[*amqp10.LinkError](err); !ok || e.RemoteErr.Condition != amqp10.ErrCondDetachForced {
		t.Errorf("the link ended with %v", err)
	}
	c.await(t, "/api/queues/%2F/q", `"messages_ready":4`, `"consumers":0`)
}

// TestMetricsSeparateProtocols checks that each message counts for one protocol, also after its queue and its virtual
// host are deleted.
func TestMetricsSeparateProtocols(t *testing.T) {
	c := startAMQP10Client(t)
	ch := client.Open(t, c.URL())
	ch.Send("", "q", amqp.Publishing{Body: []byte("four")})
	_, _, err := ch.Get("q", true)
	testkit.Check(t, err)
	c.await(t, "/api/overview", `"publish":19`)
	check := func(lines ...string) {
		t.Helper()
		text := scrape(t, c.Server, "/metrics")
		for _, line := range lines {
			if !strings.Contains(text, "\nrabbitmq_"+line+"\n") {
				t.Errorf("missing: %s", line)
			}
		}
	}
	const old, links = `{protocol="amqp091"`, `{protocol="amqp10"`
	const classic, quorum = `,queue_type="rabbit_classic_queue"} `, `,queue_type="rabbit_quorum_queue"} `
	counters := []string{
		"global_messages_received_total" + links + "} 18", "global_messages_received_total" + old + "} 1",
		"global_messages_received_confirm_total" + links + "} 17", "global_messages_confirmed_total" + old + "} 0",
		"global_messages_routed_total" + links + "} 15", "global_messages_routed_total" + old + "} 1",
		"global_messages_unroutable_dropped_total" + links + "} 1",
		"global_messages_unroutable_returned_total" + links + "} 2",
		"global_messages_delivered_total" + links + classic + "3", "global_messages_delivered_total" + old + classic + "1",
		"global_messages_delivered_consume_auto_ack_total" + links + quorum + "5",
		"global_messages_delivered_total" + old + quorum + "0",
		"global_messages_acknowledged_total" + links + classic + "1",
		"global_messages_acknowledged_total" + old + classic + "0",
		"message_size_bytes_count" + links + "} 18", "message_size_bytes_sum" + old + "} 4",
		"channel_messages_published_total 1", "channel_messages_delivered_ack_total 0", "channels_opened_total 1",
		"exchange_messages_published_total 19",
	}
	check(counters...)
	check("channels 1", "consumers 4", "channel_consumers 0", "global_consumers"+links+"} 4", "global_consumers"+old+"} 0",
		"global_publishers"+links+"} 5", "global_publishers"+old+"} 1")
	c.must(t, "DELETE", "/api/queues/%2F/q", "")
	c.must(t, "DELETE", "/api/vhosts/%2F", "")
	check(counters...)
}
