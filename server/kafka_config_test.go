package server_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// declareLegacyTopic declares a compacted topic as earlier releases have stored it.
func declareLegacyTopic(t *testing.T, s *server.Server, name string) {
	t.Helper()
	changeByAPI(t, s, "POST", "/api/definitions/%2F", fmt.Sprintf(`{
		"exchanges":[{"name":"%[1]s","type":"direct","durable":true,
			"arguments":{"x-super-stream":true,"x-kafka-config":{"cleanup.policy":"compact","flush.ms":"1"}}}],
		"queues":[{"name":"%[1]s-0","durable":true,"arguments":{"x-queue-type":"stream"}}],
		"bindings":[{"source":"%[1]s","destination":"%[1]s-0","destination_type":"queue","routing_key":"0",
			"arguments":{"x-stream-partition-order":0}}]}`, name))
}

func TestTopicConfigurationInCluster(t *testing.T) {
	testkit.RunVirtual(t, testTopicConfigurationInCluster)
}

func testTopicConfigurationInCluster(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{})
	for i := range options {
		options[i].Kafka = server.Kafka{Listeners: anyLoopbackPort, AllowAnonymous: new(true), AutoCreateTopics: true}
	}
	nodes := startTogether(t, options)
	nc := dialKafka(t, nodes[0].KafkaAddr())
	await(t, "Metadata lists all nodes", func() bool { return len(kafkaBrokers(nc)) == 3 })
	for _, n := range nodes {
		awaitVoter(t, n)
	}
	resp, err := askKafka(nc, &kmsg.CreateTopicsRequest{Version: 4,
		Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 3, ReplicationFactor: 2}}})
	if err != nil || resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode != 0 {
		t.Fatalf("create: %+v, %v", resp, err)
	}
	resp, err = askKafka(nc, &kmsg.MetadataRequest{Version: 8, AllowAutoTopicCreation: true,
		Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}, {Topic: new("automatic")}}})
	if err != nil {
		t.Fatal(err)
	}
	listed := resp.(*kmsg.MetadataResponse).Topics
	for _, p := range append(listed[0].Partitions, listed[1].Partitions[0]) {
		if p.Leader < 0 || len(p.Replicas) != 3 {
			t.Errorf("a new partition: %+v", p)
		}
	}

	const topic = "/api/leveret/streams/%2F/t"
	publish := func(n *server.Server) {
		for key := range 3 {
			changeByAPI(t, n, "POST", "/api/exchanges/%2F/t/publish",
				fmt.Sprintf(`{"routing_key":"%d","payload":"m","payload_encoding":"string","properties":{}}`, key))
		}
	}
	awaitOffsets := func(n *server.Server, want string) {
		t.Helper()
		await(t, "all partitions have the offsets "+want, func() bool {
			return partitionOffsets(t, n, topic) == fmt.Sprint([]string{want, want, want})
		})
	}
	stop(t, nodes[2]) // it misses the records, the change and the removal
	publish(nodes[0])
	awaitOffsets(nodes[0], "{0 1}")
	changeByAPI(t, nodes[0], "PUT", topic+"/config", `{"config":{"retention.ms":"2000"}}`)
	awaitOffsets(nodes[0], "{1 1}")
	nodes[2] = start(t, options[2])
	awaitOffsets(nodes[2], "{1 1}")
	stop(t, nodes[0])
	awaitOffsets(nodes[2], "{1 1}")
	publish(nodes[2])
	awaitOffsets(nodes[2], "{2 2}")
	stop(t, nodes[1])
	stop(t, nodes[2])
	nodes = startTogether(t, options)
	awaitOffsets(nodes[0], "{2 2}")

	// An empty configuration must also survive an export, because it hides that of a legacy exchange.
	declareLegacyTopic(t, nodes[0], "old")
	changeByAPI(t, nodes[0], "PUT", "/api/leveret/streams/%2F/old/config", `{"config":{"flush.ms":null}}`)
	changeByAPI(t, nodes[0], "PUT", "/api/vhosts/copy", "{}")
	changeByAPI(t, nodes[0], "POST", "/api/definitions/copy",
		string(getJSON[json.RawMessage](t, nodes[2], "/api/definitions/%2F")))
	for name, want := range map[string]string{"t": "map[retention.ms:2000]", "old": "map[]"} {
		got := getJSON[map[string]any](t, nodes[1], "/api/leveret/streams/copy/"+name+"/config")
		if fmt.Sprint(got["config"]) != want {
			t.Errorf("the imported topic %s has %v", name, got)
		}
	}
}

func TestNodeMissesALongerRetention(t *testing.T) {
	testkit.RunVirtual(t, testNodeMissesALongerRetention)
}

func testNodeMissesALongerRetention(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{})
	nodes := startTogether(t, options)
	for _, n := range nodes {
		awaitVoter(t, n)
	}
	const streams = "/api/leveret/streams/%2F/"
	// The stream "clock" shows when the old limit has passed.
	for i, name := range []string{"kept", "clock"} {
		n := nodes[2-i]
		changeByAPI(t, n, "PUT", "/api/queues/%2F/"+name, `{"durable":true,"arguments":{"x-queue-type":"stream",
			"x-initial-cluster-size":1,"x-queue-leader-locator":"client-local"}}`)
		changeByAPI(t, n, "PUT", streams+name+"/config", `{"config":{"retention.ms":"5000","segment.bytes":"14"}}`)
		for range 2 {
			changeByAPI(t, n, "POST", "/api/exchanges/%2F/amq.default/publish",
				`{"routing_key":"`+name+`","payload":"fills a segment","payload_encoding":"string","properties":{}}`)
		}
	}
	stop(t, nodes[2])
	changeByAPI(t, nodes[0], "PUT", streams+"kept/config", `{"config":{"retention.ms":"3600000"}}`)
	await(t, "the old limit has passed",
		func() bool { return partitionOffsets(t, nodes[1], streams+"clock") == "[{2 2}]" })
	stop(t, nodes[0])
	stop(t, nodes[1])
	alone := start(t, options[2]) // it gives up waiting for the metadata
	await(t, "the stream runs",
		func() bool { return strings.HasSuffix(partitionOffsets(t, alone, streams+"kept"), "2}]") })
	start(t, options[0])
	if got := partitionOffsets(t, alone, streams+"kept"); got != "[{0 2}]" {
		t.Errorf("the stream has the offsets %s", got)
	}
}

func partitionOffsets(t *testing.T, n *server.Server, path string) string {
	t.Helper()
	type partition struct {
		Start int `json:"start_offset"`
		End   int `json:"end_offset"`
	}
	return fmt.Sprint(getJSON[struct{ Partitions []partition }](t, n, path).Partitions)
}

func TestTopicConfigurationSurvivesABackup(t *testing.T) {
	const path = "/api/leveret/streams/%2F/t/config"
	o := servertest.Options{Dir: t.TempDir(), HTTP: "127.0.0.1:0"}
	s := servertest.Start(t, o)
	declareLegacyTopic(t, s, "t")
	if got := fmt.Sprint(getJSON[map[string]any](t, s, path)["config"]); got != "map[flush.ms:1]" {
		t.Errorf("the imported topic has %s", got)
	}
	changeByAPI(t, s, "PUT", path, `{"config":{"cleanup.policy":"compact,delete","retention.ms":"5000"}}`)
	var backup bytes.Buffer
	o.Dir = t.TempDir()
	testkit.Check(t, cmp.Or(s.Backup(t.Context(), &backup), s.Shutdown(t.Context()),
		persistence.Restore(o.Dir, &backup)))
	const want = "map[awaits_compaction:false config:map[cleanup.policy:compact,delete flush.ms:1 " +
		"retention.ms:5000] legacy:false]"
	if got := fmt.Sprint(getJSON[map[string]any](t, servertest.Start(t, o), path)); got != want {
		t.Errorf("the restored topic has %s", got)
	}
}
