package server_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/server"
)

// These tests follow the envelope of an AMQP 1.0 message along each path that copies or stores a message.

// bindNewExchange declares a durable exchange, and binds a queue with the same name to it.
func bindNewExchange(t *testing.T, c *server.NativeClient, name, kind string, args message.Table, beforeBind func()) {
	t.Helper()
	done := make(chan error, 1)
	reply := func(err error) { done <- err }
	c.DeclareExchange(&broker.ExchangeDeclare{Exchange: name, Type: kind, Durable: true, Arguments: args}, reply)
	testkit.Check(t, <-done)
	c.Declare(name)
	beforeBind()
	c.BindQueue(&broker.QueueBind{Queue: name, Exchange: name}, reply)
	testkit.Check(t, <-done)
}

// checkEnvelopePaths declares through owner, publishes through from and consumes through to.
func checkEnvelopePaths(t *testing.T, owner, from, to *server.NativeClient) {
	plain := server.EncodeNative()
	for _, kind := range []string{"classic", "quorum"} {
		dead, history := kind+".dead", kind+".history"
		owner.Declare(dead, "x-queue-type", kind)
		owner.Declare(history, "x-queue-type", "stream")
		owner.Declare(kind, "x-queue-type", kind, "x-dead-letter-exchange", "", "x-dead-letter-routing-key", dead,
			"x-history-stream", history)
		from.Publish("", kind, plain)
		to.CheckOriginal(kind+", delivered", to.Receive(kind, (*queue.Batch).Reject))
		to.CheckOriginal(kind+", redelivered", to.Receive(kind, (*queue.Batch).Discard))
		to.ExpectOriginal(dead)
		to.ExpectOriginal(history, server.FromFirst)
	}

	owner.Declare("source")
	to.Declare("target")
	from.Publish("", "source", plain)
	_, err := owner.Redrive("source", broker.RedriveOptions{Exchange: new(""), RoutingKey: new("target")})
	testkit.Check(t, err)
	to.ExpectOriginal("target")

	bindNewExchange(t, owner, "delayed", "x-delayed-message", message.Table{{Name: "x-delayed-type", Value: "fanout"}},
		func() {})
	from.Publish("delayed", "", server.EncodeNative("x-delay", "1"))
	to.ExpectOriginal("delayed")

	bindNewExchange(t, owner, "recent", "x-recent-history", nil, func() { from.Publish("recent", "", plain) })
	to.ExpectOriginal("recent")

	replies := make(chan queue.Content, 1)
	address, unregister := to.RegisterReplyTo(func(c queue.Content) bool { replies <- c.Clone(); return true })
	defer unregister()
	from.Publish("", address, plain)
	to.CheckOriginal("direct reply", <-replies)

	p, committed := from.NewPublisher(1, nil), make(chan error, 1)
	defer p.Close()
	p.SelectTx()
	clear(from.Add(p, "", "target", plain))
	p.Commit(func(*queue.Batch) {}, func(err error) { committed <- err })
	testkit.Check(t, <-committed)
	to.ExpectOriginal("target")
}

func TestEnvelopeOnStandaloneNode(t *testing.T) {
	c := server.NewNativeClient(t, start(t, server.Options{}))
	checkEnvelopePaths(t, c, c, c)
}

func TestEnvelopeInCluster(t *testing.T) { testkit.RunVirtual(t, testEnvelopeInCluster) }

func testEnvelopeInCluster(t *testing.T) {
	nodes := startCluster(t, 3)
	owner, from, to := server.NewNativeClient(t, nodes[0]), server.NewNativeClient(t, nodes[1]),
		server.NewNativeClient(t, nodes[2])
	checkEnvelopePaths(t, owner, from, to)

	for _, kind := range []string{"quorum", "stream"} {
		owner.Declare("failover."+kind, "x-queue-type", kind, "x-queue-leader-locator", "client-local")
		from.Publish("", "failover."+kind, server.EncodeNative())
	}
	testkit.Check(t, nodes[0].Shutdown(t.Context()))
	to.ExpectOriginal("failover.quorum")
	to.ExpectOriginal("failover.stream", server.FromFirst)
}

func TestEnvelopeSurvivesRestartAndBackup(t *testing.T) {
	dir, restored, kinds := t.TempDir(), t.TempDir(), []string{"classic", "quorum", "stream"}
	s := start(t, server.Options{DataDir: dir})
	c := server.NewNativeClient(t, s)
	for _, kind := range kinds {
		c.Declare(kind, "x-queue-type", kind)
		c.Publish("", kind, server.EncodeNative())
	}
	var backup bytes.Buffer
	testkit.Check(t, cmp.Or(s.Backup(t.Context(), &backup), s.Shutdown(t.Context()),
		persistence.Restore(restored, &backup)))
	for _, dir := range []string{dir, restored} {
		c := server.NewNativeClient(t, start(t, server.Options{DataDir: dir}))
		c.ExpectOriginal("classic")
		c.ExpectOriginal("quorum")
		c.ExpectOriginal("stream", server.FromFirst)
	}
}

func TestEnvelopeAndStreamProtocol(t *testing.T) {
	s := start(t, server.Options{Stream: server.Stream{Listeners: anyLoopbackPort}})
	c, client := server.NewNativeClient(t, s), mustOpenStream(t, s.StreamAddr())
	defer client.Close()
	c.Declare("out", "x-queue-type", "stream")
	c.Declare("in", "x-queue-type", "stream")
	c.Publish("", "out", server.EncodeNative("x-stream-filter-value", "other", "x-order", "first"))
	c.Publish("", "out", server.EncodeNative("x-stream-filter-value", "wanted", "x-order", "second"))
	testkit.Check(t, cmp.Or(client.Call(streamtest.DeclarePublisher, uint8(0), "", "in"),
		client.Publish(string(server.EncodeNative())), client.Subscribe("out")))
	if chunk, err := client.Chunk(); !strings.HasSuffix(chunk, server.BareMessage) {
		t.Errorf("a stream protocol consumer got %q, %v", chunk, err)
	}
	c.ExpectOriginal("in", server.FromFirst)
	got := c.Receive("out", (*queue.Batch).Settle, server.FromFirst,
		message.Field{Name: "x-stream-filter", Value: "wanted"})
	if !bytes.Contains(got.Native, []byte("second")) {
		t.Errorf("the filter selected the message with the envelope %q", got.Native)
	}
}

func TestLocalShovelKeepsEnvelope(t *testing.T) {
	shovel := func(name, keys string) server.StaticShovel {
		return server.StaticShovel{Name: name, Definition: json.RawMessage(`{"src-uri":"amqp://","dest-uri":"amqp://",
			"src-queue":"` + name + `","dest-queue":"to","src-declarations":[{"method":"queue.declare","queue":"` +
			name + `","durable":true}],"dest-declarations":[{"method":"queue.declare","queue":"to","durable":true}],` +
			keys + `}`)}
	}
	c := server.NewNativeClient(t, start(t, server.Options{Links: server.Links{Shovel: true,
		StaticShovels: []server.StaticShovel{
			shovel("keeps", `"dest-add-forward-headers":true,"dest-publish-properties":{"delivery_mode":1}`),
			shovel("edits", `"dest-publish-properties":{"message_id":"new"}`),
		}}}))
	for _, name := range []string{"keeps", "edits", "to"} {
		c.Declare(name)
	}
	c.Publish("", "keeps", server.EncodeNative())
	c.ExpectOriginal("to")
	c.Publish("", "edits", server.EncodeNative())
	if got := c.Receive("to", (*queue.Batch).Settle); len(got.Native) > 0 {
		t.Error("the envelope hides the new message-id from AMQP 1.0 consumers")
	}
}

func TestEnvelopeInHTTPAPI(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0"})
	c := server.NewNativeClient(t, s)
	c.Declare("q")
	c.Publish("", "q", server.EncodeNative())
	edits := []struct {
		members string
		keeps   bool
	}{
		{`"headers":{"x-death":null},"properties":{"priority":3}`, true},
		{`"payload":"body","payload_encoding":"string"`, true},
		{`"payload":"edit","payload_encoding":"string"`, false},
		{`"headers":{"k":null}`, false},
		{`"properties":{"message_id":"new"}`, false},
	}
	for _, edit := range edits {
		apitest.Guest(s.HTTPAddr()).Expect(t, http.StatusOK, "POST", "leveret/queues/%2F/q/republish",
			`{"seq":1,`+edit.members+`}`)
	}
	items := getJSON[struct {
		Items []struct {
			Protocol string
			Native   []byte
		}
	}](t, s, "/api/leveret/queues/%2F/q/messages?truncate=1").Items
	original := c.Receive("q", (*queue.Batch).Settle)
	if len(items) != 1+len(edits) || items[0].Protocol != "AMQP 1-0" || !bytes.Equal(items[0].Native, original.Native) {
		t.Fatalf("browsed %+v, want the envelope %v first", items, original.Native)
	}
	for i, edit := range edits {
		if got := items[1+i]; bytes.Equal(got.Native, original.Native) != edit.keeps ||
			(got.Protocol != "") != edit.keeps {
			t.Errorf("%s: got %+v", edit.members, got)
		}
	}
}

// checkConverted checks that m is the AMQP 0-9-1 form of BareMessage, without an envelope.
func checkConverted(t *testing.T, m queue.Content) {
	t.Helper()
	p, err := message.ParseProperties(m.Props)
	if k, _ := p.Headers.Get("k"); err != nil || p.MessageID != "id" || k != int32(7) || string(m.Body) != "body" ||
		len(m.Native) > 0 {
		t.Errorf("got the properties %+v, the body %q and the envelope %q: %v", p, m.Body, m.Native, err)
	}
}

func TestFederationAndEnvelope(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0", Links: server.Links{Federation: true}})
	c := server.NewNativeClient(t, s)
	for name, uri := range map[string]string{"local": "amqp://", "remote": "amqp://guest:guest@" + s.Addr()} {
		c.Declare(name)
		c.Declare(name + ".upstream")
		c.Publish("", name+".upstream", server.EncodeNative())
		apitest.Guest(s.HTTPAddr()).Call(t, "PUT", "parameters/federation-upstream/%2F/"+name,
			`{"value":{"uri":"`+uri+`","queue":"`+name+`.upstream"}}`)
		apitest.Guest(s.HTTPAddr()).Call(t, "PUT", "policies/%2F/"+name, `{"pattern":"^`+name+`$","definition":{"federation-upstream":"`+name+`"}}`)
	}
	c.ExpectOriginal("local")
	checkConverted(t, c.Receive("remote", (*queue.Batch).Settle))
}

func TestTraceHasTheConvertedMessage(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0"})
	c := server.NewNativeClient(t, s)
	c.Declare("q")
	c.Declare("trace")
	done := make(chan error, 1)
	c.BindQueue(&broker.QueueBind{Queue: "trace", Exchange: "amq.rabbitmq.trace", RoutingKey: "publish.#"},
		func(err error) { done <- err })
	testkit.Check(t, <-done)
	apitest.Guest(s.HTTPAddr()).Call(t, "PUT", "vhosts/%2F", `{"tracing":true}`)
	c.Publish("", "q", server.EncodeNative())
	c.ExpectOriginal("q")
	trace := c.Receive("trace", (*queue.Batch).Settle)
	p, err := message.ParseProperties(trace.Props)
	testkit.Check(t, err)
	traced, _ := p.Headers.Get("properties")
	table, _ := traced.(message.Table)
	if id, _ := table.Get("message_id"); id != "id" || string(trace.Body) != "body" || len(trace.Native) > 0 {
		t.Errorf("got the properties %v, the body %q and the envelope %q", traced, trace.Body, trace.Native)
	}
}

func TestKafkaConsumerGetsTheConvertedMessage(t *testing.T) {
	s := start(t, server.Options{Kafka: server.Kafka{Listeners: anyLoopbackPort, AllowAnonymous: new(true)}})
	c := server.NewNativeClient(t, s)
	c.Declare("topic", "x-queue-type", "stream")
	c.Publish("", "topic", server.EncodeNative("x-kafka-key", "key"))
	resp, err := askKafka(dialKafka(t, s.KafkaAddr()), &kmsg.FetchRequest{Version: 4, ReplicaID: -1,
		MaxWaitMillis: 30_000, MinBytes: 1, MaxBytes: 1 << 20, Topics: []kmsg.FetchRequestTopic{{Topic: "topic",
			Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}}}})
	testkit.Check(t, err)
	var batch kmsg.RecordBatch
	var r kmsg.Record
	testkit.Check(t, batch.ReadFrom(resp.(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches))
	testkit.Check(t, r.ReadFrom(batch.Records))
	if string(r.Key) != "key" || string(r.Value) != "body" ||
		!slices.ContainsFunc(r.Headers, func(h kmsg.Header) bool { return h.Key == "k" && string(h.Value) == "7" }) {
		t.Errorf("got the record %+v", r)
	}
}
