package mgmt

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// described adds the texts of node "n" to the results of a check.
func described(t *testing.T, all []diagnose.Finding) []diagnose.Finding {
	for i := range all {
		all[i].Node = "n"
		all[i] = all[i].Describe()
		expectRendered(t, all[i].Text+all[i].Fix)
	}
	return all
}

// expectRendered fails if a template of the catalogue needs evidence that the check has not given.
func expectRendered(t *testing.T, text string) {
	if t.Helper(); text == "" || strings.Contains(text, "<no value>") || strings.Contains(text, "template:") {
		t.Errorf("a finding has the text %q", text)
	}
}

// summarizeFindings returns the severity, code and subject of each finding.
func summarizeFindings(all []findingJSON) (list []string) {
	for _, f := range all {
		list = append(list, strings.Trim(f.Severity+" "+f.Code+" "+f.Queue+f.Exchange, " "))
	}
	return list
}

// findings returns the response of the attention endpoint.
func (ts *testServer) findings() (all []findingJSON) {
	ts.t.Helper()
	if err := json.Unmarshal(ts.do("GET", "/api/leveret/attention", "").Body.Bytes(), &all); err != nil {
		ts.t.Fatal(err)
	}
	for _, f := range all {
		expectRendered(ts.t, f.Text+f.Fix)
	}
	return all
}

// silentSink accepts all deliveries and never acknowledges them.
type silentSink struct{}

func (silentSink) Deliver(ds []queue.Delivery) int { return len(ds) }
func (silentSink) Cancelled()                      {}
func (silentSink) Admit() bool                     { return true }

// consume starts a consumer that never acknowledges.
func (ts *testServer) consume(name string, o queue.ConsumerOptions) (end func()) {
	ts.t.Helper()
	_, end = ts.attach(name, o)
	return end
}

// attach starts a consumer whose deliveries the test settles itself.
func (ts *testServer) attach(name string, o queue.ConsumerOptions) (k *queue.Consumer, end func()) {
	ts.t.Helper()
	s, err := ts.opt.Broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/", Name: "test"})
	if err != nil {
		ts.t.Fatal(err)
	}
	o.Sink = silentSink{}
	if k, err = s.Consume(name, o); err != nil {
		ts.t.Fatal(err)
	}
	k.Start()
	return k, func() { k.Release(); s.Close() }
}

// settle publishes n messages to the queue q, and settles each with the given method.
func (ts *testServer) settle(n int, settle func(_ *queue.Batch, _ *queue.Consumer, from, to uint64)) {
	ts.t.Helper()
	if ts.settler == nil {
		ts.settler, _ = ts.attach("q", queue.ConsumerOptions{Tag: "k"})
	}
	for range n {
		ts.publish("q", 1)
		ts.settled++
		batch := queue.NewBatch()
		settle(batch, ts.settler, ts.settled, ts.settled)
		batch.Commit(nil)
	}
}

// TestFindingsAppearAfterTheirDelay checks when each kind of queue finding appears.
func TestFindingsAppearAfterTheirDelay(t *testing.T) {
	deadLetterArgs := `{"arguments":{"x-dead-letter-exchange":"","x-dead-letter-routing-key":"dead"}}`
	for _, c := range []struct {
		name  string
		set   func(ts *testServer) // runs before the first diagnosis
		after time.Duration
		want  string
	}{
		{"no consumers for 30 s", func(ts *testServer) { ts.publish("q", 1) }, 30 * time.Second, "[]"},
		{"no consumers for a minute", func(ts *testServer) { ts.publish("q", 1) }, 66 * time.Second, "[note no_consumers q]"},
		{"a long job", func(ts *testServer) {
			ts.consume("q", queue.ConsumerOptions{Prefetch: 1, Tag: "k"})
			ts.publish("q", 1)
		}, 14 * time.Minute, "[]"},
		{"no ack for half of the consumer timeout", func(ts *testServer) {
			ts.do("PUT", "/api/policies/%2F/p", `{"pattern":"q","definition":{"consumer-timeout":120000}}`)
			ts.consume("q", queue.ConsumerOptions{Prefetch: 1, Tag: "k"})
			ts.publish("q", 1)
		}, 66 * time.Second, "[warn slow_consumer q]"},
		{"prefetch limit reached", func(ts *testServer) {
			ts.consume("q", queue.ConsumerOptions{Prefetch: 1, Tag: "k"})
			ts.publish("q", 2)
		}, 30 * time.Second, "[warn prefetch_full q]"},
		{"requeue loop", func(ts *testServer) {
			k, _ := ts.attach("q", queue.ConsumerOptions{Prefetch: 1, Tag: "k"})
			ts.publish("q", 1)
			for id := range uint64(110) {
				time.Sleep(2 * time.Second)
				batch := queue.NewBatch()
				batch.Requeue(k, id+1, id+1)
				batch.Commit(nil)
			}
		}, 0, "[bad requeue_loop q]"},
		{"dead letters", func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/work", deadLetterArgs)
			ts.do("PUT", "/api/queues/%2F/dead", "")
			ts.publish("dead", 1)
		},
			10 * time.Second, "[warn dead_letters dead]"},
		{"unroutable dead letters", func(ts *testServer) { ts.do("PUT", "/api/queues/%2F/work", deadLetterArgs) }, 10 * time.Second, "[bad dead_letter_undeliverable work]"},
		{"no consumers, next to a delay queue", func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/wait", `{"arguments":{"x-message-ttl":60000,"x-dead-letter-exchange":"","x-dead-letter-routing-key":"q"}}`)
			ts.publish("q", 1)
		}, 66 * time.Second, "[note no_consumers q]"},
		{"a full queue", func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/full", `{"arguments":{"x-max-length":1}}`)
			ts.publish("full", 2)
		}, 10 * time.Second, "[warn overflow_dropping full]"},
		{"a full queue with reject-publish", func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/full", `{"arguments":{"x-max-length":1,"x-overflow":"reject-publish"}}`)
			ts.publish("full", 1)
		}, 10 * time.Second, "[bad overflow_rejecting full]"},
		{"a full queue without consumers", func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/full", `{"arguments":{"x-max-length":1000}}`)
			ts.publish("full", 1001)
		}, 10 * time.Second, "[bad no_consumers full]"},
		{"a consumer that rejects everything", func(ts *testServer) { ts.settle(20, (*queue.Batch).Discard) }, 10 * time.Second, "[warn rejects_all q]"},
		{"too few rejections", func(ts *testServer) { ts.settle(19, (*queue.Batch).Discard) }, 10 * time.Second, "[]"},
		{"rejections followed by an ack", func(ts *testServer) { ts.settle(20, (*queue.Batch).Discard); ts.settle(1, (*queue.Batch).Settle) }, 10 * time.Second, "[]"},
		{"an alarm", func(ts *testServer) { ts.do("PUT", "/api/leveret/alarms/disk", "") }, 0, "[bad alarm]"},
		{"an alarm ranks above a backlog", func(ts *testServer) { ts.publish("q", 1000); ts.do("PUT", "/api/leveret/alarms/disk", "") }, 10 * time.Second, "[bad alarm bad no_consumers q]"},
		{"a paused queue with a backlog", func(ts *testServer) { ts.publish("q", 1000); ts.do("PUT", "/api/leveret/queues/%2F/q/pause", "") }, 66 * time.Second, "[note paused q]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withTestServer(t, func(ts *testServer) {
				ts.do("PUT", "/api/queues/%2F/q", "")
				c.set(ts)
				time.Sleep(c.after)
				all := ts.findings()
				if got := fmt.Sprint(summarizeFindings(all)); got != c.want {
					ts.t.Errorf("%s, want %s", got, c.want)
				}
				for _, f := range all {
					if f.Text == "" || f.Fix == "" || f.Since > time.Now().UnixMilli() ||
						f.Since < time.Now().Add(-2*time.Minute).UnixMilli() ||
						f.Queue != "" && f.Evidence["ready"] == nil ||
						strings.HasPrefix(f.Code, "overflow") && f.Evidence["limit"] != 1.0 {
						ts.t.Errorf("%+v", f)
					}
				}
			})
		})
	}
}

// TestQueueCountsAsOneProblem checks that a queue with several findings counts as one problem, and
// that explain lists all of them.
func TestQueueCountsAsOneProblem(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/q", `{"arguments":{"x-max-length":1000}}`)
		ts.publish("q", 1001)
		time.Sleep(findingDelay)
		if w := ts.openWatch("guest", "")(); w.Problems != 1 || len(w.Findings) != 1 ||
			w.Rows[0].Code != "no_consumers" {
			ts.t.Errorf("%+v", w)
		}
		if all := ts.do("GET", "/api/leveret/queues/%2F/q/explain", "").Body.String(); !strings.Contains(all,
			`"no_consumers"`) || !strings.Contains(all, `"overflow_dropping"`) {
			ts.t.Error(all)
		}
	})
}

// TestFindingsDoNotFlicker checks that a watching client sees a finding only after its cause has
// lasted, and for a while after the cause has cleared.
func TestFindingsDoNotFlicker(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		ts.do("PUT", "/api/queues/%2F/q", "")
		next := ts.openWatch("guest", "")
		next()
		seconds := func(shown bool, limit int) (n int) {
			t.Helper()
			for w := next(); (len(w.Findings) > 0) != shown; w = next() {
				if ts.publish("q", 10); len(w.Rows) > 0 && (w.Rows[0].Code == "") != (len(w.Findings) == 0) {
					t.Errorf("%+v", w)
				}
				if n++; n > limit {
					t.Fatalf("no change after %d s: %+v", n, w)
				}
			}
			return n
		}
		if n := seconds(true, 20); n < 10 {
			t.Errorf("finding appeared after only %d s", n)
		}
		end := ts.consume("q", queue.ConsumerOptions{NoAck: true})
		if n := seconds(false, 40); n < 24 {
			t.Errorf("finding cleared after only %d s", n)
		}
		end()
		synctest.Wait()
		ts.do("PUT", "/api/leveret/queues/%2F/q/pause", "")
		if n := seconds(true, 3); n > 2 {
			t.Errorf("pause finding took %d s to appear", n)
		}
		ts.do("PUT", "/api/leveret/queues/%2F/q/resume", "")
		seconds(false, 3)
	})
}

// TestFindingsSurviveReconnects checks that a finding keeps its start time while the UI reconnects,
// and that the feed frees its state when no client uses it.
func TestFindingsSurviveReconnects(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		ts.do("PUT", "/api/queues/%2F/q", "")
		ts.do("PUT", "/api/leveret/queues/%2F/q/pause", "")
		started := time.Now().UnixMilli()
		for range 4 {
			ctx, cancel := context.WithCancel(t.Context())
			r := httptest.NewRequestWithContext(ctx, "GET", "/api/leveret/watch", nil)
			r.SetBasicAuth("guest", "guest")
			w := httptest.NewRecorder()
			time.AfterFunc(time.Millisecond, cancel)
			ts.control.Handler.ServeHTTP(w, r)
			if !strings.Contains(w.Body.String(), fmt.Sprintf(`"since":%d,`, started)) {
				t.Errorf("after %d s: %s", (time.Now().UnixMilli()-started)/1000, w.Body)
			}
			time.Sleep(20 * time.Second)
		}
		time.Sleep(time.Minute)
		ts.feed.mu.Lock()
		defer ts.feed.mu.Unlock()
		if ts.feed.latest != nil || ts.feed.rows != nil || ts.feed.findings.tracked != nil {
			t.Error("the idle feed did not free its state")
		}
	})
}

// TestFindingsWithOneCauseAreGrouped checks that many queues with one cause become one finding,
// which names the queue with the most messages.
func TestFindingsWithOneCauseAreGrouped(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		for n := range 5 {
			ts.do("PUT", fmt.Sprintf("/api/queues/%%2F/q%d", n), "")
			ts.do("PUT", fmt.Sprintf("/api/leveret/queues/%%2F/q%d/pause", n), "")
			ts.publish(fmt.Sprint("q", n), 10-(n-2)*(n-2))
			all := ts.findings()
			one := n >= diagnose.MinGrouped-1
			if one != (len(all) == 1 && n > 0) ||
				one && (all[0].Queues != n+1 || all[0].Queue != "q2" ||
					!strings.HasPrefix(all[0].Text, fmt.Sprint(n+1, " queues"))) {
				t.Errorf("%d queues: %+v", n+1, all)
			}
		}
	})
}

// TestUnroutableMessagesAreReported checks that messages that match no binding produce one finding
// per exchange.
func TestUnroutableMessagesAreReported(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		s, err := ts.opt.Broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/", Name: "test"})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		p := s.NewPublisher(1, nil)
		for _, key := range []string{"a", "b", "b"} {
			if err := p.Publish(&message.Publish{Exchange: []byte("amq.direct"), RoutingKey: []byte(key),
				Route: message.AppendRoute(nil, "amq.direct",
					key)}, nil, &message.PropertyView{}, nil, nil); err != nil {
				t.Fatal(err)
			}
		}
		p.Flush()
		all := ts.findings()
		if !slices.Equal(summarizeFindings(all), []string{"warn unroutable amq.direct"}) ||
			all[0].Evidence["count"] != 3.0 || all[0].Evidence["routing_key"] != "b" ||
			!strings.Contains(all[0].Text, `"b" and 1 more`) {
			t.Errorf("%+v", all)
		}
		time.Sleep(unroutableWindow + time.Second)
		if all := ts.findings(); len(all) > 0 {
			t.Errorf("after an hour: %+v", all)
		}
	})
}

// TestNodeFindingsRequireTags checks that unprivileged users do not see security findings.
func TestNodeFindingsRequireTags(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		ts.opt.Node.Listeners = func() []Listener {
			return []Listener{{Protocol: "amqp", Addr: &net.TCPAddr{IP: net.IPv4zero, Port: 5672}},
				{Protocol: "https", Addr: &net.TCPAddr{IP: net.IPv4zero, Port: 15671}, NotAfter: time.Now().Add(time.Hour)}}
		}
		for name, want := range map[string]string{"guest": "[certificate guest]", "monitoring": "[certificate]",
			"management": "[]"} {
			if name != "guest" {
				if _, err := ts.opt.Broker.Users.Put(t.Context(),
					broker.UserOptions{Name: name, Password: &name, Tags: []string{name}}); err != nil {
					t.Fatal(err)
				}
			}
			var codes []string
			for _, f := range ts.openWatch(name, "")().Findings {
				codes = append(codes, f.Code)
			}
			if got := fmt.Sprint(codes); got != want {
				t.Errorf("%s sees findings %s, want %s", name, got, want)
			}
		}
	})
}

// expectAdvice requires one finding whose fix contains advice, or none if advice is "".
func (ts *testServer) expectAdvice(t *testing.T, advice string) {
	t.Helper()
	time.Sleep(2 * diagnoseInterval)
	synctest.Wait()
	if all := ts.findings(); len(all) != min(len(advice), 1) || advice != "" && !strings.Contains(all[0].Fix, advice) {
		t.Errorf("got %+v, want the advice %q", all, advice)
	}
}

func TestIgnoredDeadLetterStrategyIsReported(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/policies/%2F/p", `{"pattern":"^q","definition":{"dead-letter-strategy":"at-least-once"}}`)
		ts.do("PUT", "/api/queues/%2F/other", `{"durable":true}`)
		ts.expectAdvice(t, "")
		ts.do("PUT", "/api/queues/%2F/q", `{"durable":true}`)
		ts.expectAdvice(t, "dead-letter-at-least-once")
		ts.do("PUT", "/api/policies/%2F/higher", `{"pattern":"^q","priority":1,"definition":{"max-length":9}}`)
		ts.expectAdvice(t, "")
	})
}

func TestMissedCancellationIsReported(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const cancel = "/api/leveret/queues/%2F/q/messages?id=q"
		ts.do("PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-id-by":"routing-key"}}`)
		ts.publish("q", 1)
		end := ts.consume("q", queue.ConsumerOptions{Tag: "k"})
		ts.do("DELETE", cancel+"&held=cancel", "")
		ts.expectAdvice(t, "")
		ts.do("DELETE", cancel, "")
		ts.expectAdvice(t, "--held")
		end()
		time.Sleep(unroutableWindow)
		ts.expectAdvice(t, "")
		ts.do("PUT", "/api/exchanges/%2F/"+celeryDelayExchange, `{"type":"topic"}`)
		ts.do("POST", "/api/bindings/%2F/e/"+celeryDelayExchange+"/q/q", `{}`)
		ts.do("DELETE", cancel, "")
		ts.expectAdvice(t, "revoke")
	})
}

func TestFindingNamesItsOwnClients(t *testing.T) {
	consumer := func(name, protocol string, p broker.Protocol) *frontend.ConsumerView {
		return &frontend.ConsumerView{Channel: &frontend.ChannelView{Protocol: p,
			Connection: &frontend.ConnectionView{Name: name, Protocol: protocol}}}
	}
	for want, consumers := range map[string][]*frontend.ConsumerView{
		`["slow"] "slow"`: {consumer("a", frontend.KafkaProtocol, broker.ProtocolKafka),
			consumer("slow", "AMQP 0-9-1", broker.ProtocolAMQP091),
			consumer("z", frontend.StreamProtocol, broker.ProtocolStream)},
		`["Shovel s"] ""`: {consumer("Shovel s", frontend.DirectProtocol, broker.ProtocolAMQP091)},
	} {
		d := diagnosis{consumers: map[resourceName][]*frontend.ConsumerView{{}: consumers}}
		names, connection, _ := d.clientNames(&diagnose.Finding{Consumers: []queue.ConsumerStatus{{Slot: 0}}},
			&feedRow{})
		if got := fmt.Sprintf("%q %q", names, connection); got != want {
			t.Errorf("the clients and the connection are %s, want %s", got, want)
		}
	}
}
