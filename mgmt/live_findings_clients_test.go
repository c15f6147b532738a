package mgmt

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/queue"
)

// wantFindings checks the summary of the findings, and that their texts and fixes contain a phrase.
func (ts *testServer) wantFindings(summary, phrase string) {
	ts.t.Helper()
	all := ts.findings()
	if fmt.Sprint(summarizeFindings(all)) != summary || !strings.Contains(fmt.Sprint(all), phrase) {
		ts.t.Errorf("got %+v, want %s with %q", all, summary, phrase)
	}
}

func TestDamagedPartitionsAreReported(t *testing.T) {
	const lost, unbound = -1, -2
	for _, c := range []struct {
		orders       []int // of the streams t-0, t-1 and so on
		want, phrase string
	}{
		{[]int{0, 1, 2}, "[]", ""},
		{[]int{lost, 0, 1}, "[]", ""}, // the binding keys are 1 and 2
		{[]int{0, lost, 2}, "[bad partition_lost t]", "no stream for partition 1;"},
		{[]int{lost, lost, 2}, "[bad partition_lost t]", "partitions 0, 1;"},
		{nil, "[bad partition_lost t]", "partition 0;"},
		{[]int{0, unbound, 2}, "[bad partition_unbound t]", `bind stream "t-1"`},
		{[]int{0, 1, unbound}, "[bad partition_unbound t]", "x-stream-partition-order = 2"},
		{[]int{0, 0}, "[bad partition_misnumbered t]", "both bound"},
		{[]int{0, 7, 2}, "[bad partition_misnumbered t]", "7 instead of 1"},
	} {
		withTestServer(t, func(ts *testServer) {
			ts.do("PUT", "/api/exchanges/%2F/t", `{"type":"direct","durable":true,"arguments":{"x-super-stream":true}}`)
			for n, order := range c.orders {
				if order != lost {
					ts.do("PUT", fmt.Sprintf("/api/queues/%%2F/t-%d", n), `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
				}
				if order >= 0 {
					ts.do("POST", fmt.Sprintf("/api/bindings/%%2F/e/t/q/t-%d", n),
						fmt.Sprintf(`{"routing_key":"%d","arguments":{"x-stream-partition-order":%d}}`, n, order))
				}
			}
			ts.wantFindings(c.want, c.phrase)
			var own []diagnose.Finding
			if err := json.Unmarshal(ts.do("GET", "/api/leveret/attention", "").Body.Bytes(), &own); err != nil {
				ts.t.Fatal(err)
			}
			if all := diagnose.Merge(append(own, own...)); len(all) > 1 {
				ts.t.Errorf("two nodes report %v", all)
			}
			ts.do("DELETE", "/api/exchanges/%2F/t", "")
			ts.wantFindings("[]", "")
		})
	}
}

// drop publishes a message that is not mandatory.
func (ts *testServer) drop(protocol, exchange, key string, deliveryMode uint8) {
	ts.t.Helper()
	s, err := ts.opt.Broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/", Protocol: protocol})
	if err != nil {
		ts.t.Fatal(err)
	}
	defer s.Close()
	p := s.NewPublisher(1, nil)
	if err := p.Publish(&message.Publish{Exchange: []byte(exchange), RoutingKey: []byte(key),
		Route: message.AppendRoute(nil, exchange, key)},
		nil, &message.PropertyView{DeliveryMode: deliveryMode}, nil, nil); err != nil {
		ts.t.Fatal(err)
	}
	p.Flush()
}

func TestBroadcastWithoutListenersIsNoProblem(t *testing.T) {
	for _, c := range []struct {
		protocol, exchange, kind string
		deliveryMode             uint8
		severity                 string
	}{
		{"", "celeryev", "topic", 1, "note"},
		{"", "celery.pidbox", "fanout", 1, "note"},
		{"", "reply.celery.pidbox", "direct", 1, "note"},
		{"", "celery.pidbox", "fanout", 2, "note"},
		{"", "events", "fanout", 1, "note"},
		{"", "commands", "fanout", 2, "warn"},
		{"MQTT 5.0", "wills", "topic", 2, "note"},
		{"", "tasks", "topic", 2, "warn"},
		{"", "tasks", "direct", 1, "warn"},
	} {
		withTestServer(t, func(ts *testServer) {
			ts.do("PUT", "/api/exchanges/%2F/"+c.exchange, `{"type":"`+c.kind+`"}`)
			ts.drop(c.protocol, c.exchange, "k", c.deliveryMode)
			ts.wantFindings("["+c.severity+" unroutable "+c.exchange+"]", "")
		})
	}
}

func TestBroadcastsDoNotHideDroppedTask(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.drop("", "amq.topic", "task", 2)
		ts.drop("", "amq.topic", "task", 1)
		for n := range 200 {
			ts.drop("", "amq.topic", fmt.Sprint("sensor.", n), 1)
		}
		ts.wantFindings("[warn unroutable amq.topic]", `routing key "task" in`)
	})
}

func TestBacklogIsJudgedByItsClient(t *testing.T) {
	const delayTo = `"x-message-ttl":600000,"x-dead-letter-exchange":"","x-dead-letter-routing-key":`
	for _, c := range []struct{ queue, arguments, want, phrase string }{
		{"mqtt-subscription-aqos1", "", "note subscriber_offline", "no action"},
		{"stomp-subscription-a", "", "note subscriber_offline", "no action"},
		{"mqtt-subscription-aqos1", `"x-max-length":1000`, "warn overflow_dropping", "MQTT client is offline"},
		{"mqtt-share-g-0", "", "bad no_consumers", "connect a member"},
		{"wait", delayTo + `"consumed"`, "note delay_queue", "no action"},
		{"celery_delayed_9", delayTo + `"dead"`, "note delay_queue", "no action"},
		{"tasks", delayTo + `"dead"`, "bad no_consumers", "start a consumer"},
	} {
		withTestServer(t, func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/dead", "")
			ts.do("PUT", "/api/queues/%2F/consumed", "")
			defer ts.consume("consumed", queue.ConsumerOptions{Tag: "k"})()
			ts.do("PUT", "/api/queues/%2F/"+c.queue, `{"arguments":{`+c.arguments+`}}`)
			ts.publish(c.queue, 1000)
			ts.wantFindings("["+c.want+" "+c.queue+"]", c.phrase)
		})
	}
}

func TestOldDeadLettersInStreamAreNoProblem(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/log", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		ts.do("PUT", "/api/queues/%2F/q", `{"arguments":{"x-dead-letter-exchange":"","x-dead-letter-routing-key":"log"}}`)
		ts.publish("log", 1)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		ts.wantFindings("[note dead_letters log]", "")
	})
}
