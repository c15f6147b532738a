package management

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func startForMemory(t *testing.T) *kafkaNode {
	const free = "127.0.0.1:0"
	return &kafkaNode{t: t, Server: servertest.Start(t,
		servertest.Options{Dir: t.TempDir(), HTTP: free, Metrics: free, MQTT: free, Kafka: free})}
}

// liveMemory returns the memory breakdown without garbage.
func (n *kafkaNode) liveMemory() map[string]any {
	runtime.GC()
	runtime.GC() // empties the pools
	var nodes []struct{ Name string }
	n.must(json.Unmarshal([]byte(n.send("guest", "GET", "/api/nodes?columns=name", "")[4:]), &nodes))
	var body struct{ Memory map[string]any }
	n.must(json.Unmarshal([]byte(n.send("guest", "GET", "/api/nodes/"+nodes[0].Name+"/memory", "")[4:]), &body))
	return body.Memory
}

// withChannel closes the channel's connection afterwards, because the client shares the node's heap.
func (n *kafkaNode) withChannel(f func(*amqp.Channel)) {
	c, err := amqp.Dial("amqp://guest:guest@" + n.Addr())
	n.must(err)
	ch, err := c.Channel()
	n.must(err)
	f(ch)
	n.must(ch.Qos(1, 0, false)) // a round trip
	n.must(c.Close())
}

// publishEach publishes small persistent messages with the key "q", and a header whose value is a function's.
func (n *kafkaNode) publishEach(ch *amqp.Channel, count int, exchange, header string, value func(int) any) {
	for i := range count {
		n.must(ch.Publish(exchange, "q", false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Headers: amqp.Table{header: value(i)}}))
	}
}

func uniqueKey(i int) any { return fmt.Sprintf("order-%026d", i) }

func fillQueue(count int, args amqp.Table, header string) func(*kafkaNode) {
	return func(n *kafkaNode) {
		n.withChannel(func(ch *amqp.Channel) {
			_, err := ch.QueueDeclare("q", true, false, false, false, args)
			n.must(err)
			n.publishEach(ch, count, "", header, uniqueKey)
		})
	}
}

func fillExchange(kind string, args amqp.Table, header string, value func(int) any) func(*kafkaNode) {
	return func(n *kafkaNode) {
		n.withChannel(func(ch *amqp.Channel) {
			n.must(ch.ExchangeDeclare("x", kind, true, false, false, false, args))
			_, err := ch.QueueDeclare("q", true, false, false, false, amqp.Table{"x-max-length": 1})
			n.must(err)
			n.must(ch.QueueBind("q", "q", "x", false, nil))
			n.publishEach(ch, 100_000, "x", header, value)
		})
	}
}

func declareTopology(n *kafkaNode) {
	n.withChannel(func(ch *amqp.Channel) {
		for i := range 3000 {
			name := fmt.Sprint("queue-", i)
			_, err := ch.QueueDeclare(name, false, false, false, true, nil)
			n.must(err)
			for j := range 3 {
				n.must(ch.QueueBind(name, fmt.Sprint("orders.", i, ".", j), "amq.topic", true, nil))
			}
		}
	})
}

func retainMessages(n *kafkaNode) {
	c := mqtttest.Dial(n.t, n.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{CleanStart: true})
	for i := range 50_000 {
		c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: fmt.Sprint("devices/", i, "/state"), Payload: "on", Retain: true})
	}
	c.Publish(mqtttest.Packet{Topic: "last", Payload: "on", QoS: 1, Retain: true})
	c.Disconnect()
}

func subscribeOffline(n *kafkaNode) {
	for i := range 50 {
		c := mqtttest.Dial(n.t, n.MQTTAddr(), mqtttest.V311).Connect(mqtttest.Packet{ClientID: fmt.Sprint("device-", i)})
		filters := make([]mqtttest.Filter, 200)
		for j := range filters {
			filters[j] = mqtttest.Filter{Topic: fmt.Sprint("devices/", i, "/", j), QoS: 1}
		}
		c.TrySubscribe(nil, filters...)
		c.Disconnect()
	}
}

func commitOffsets(n *kafkaNode) {
	c := n.client()
	defer c.Close()
	admin, offsets := kadm.NewClient(c), kadm.Offsets{}
	_, err := admin.CreateTopic(n.t.Context(), 100, 1, nil, "t")
	n.must(err)
	for p := range int32(100) {
		offsets.AddOffset("t", p, 0, -1)
	}
	for i := range 200 {
		n.must(admin.CommitAllOffsets(n.t.Context(), fmt.Sprint("console-consumer-", i), offsets))
	}
}

// runsAlone reports whether the test has its process to itself. If not, it runs the test in a new process, because the
// timers of earlier tests release their memory at any time.
func runsAlone(t *testing.T) bool {
	const variable = "LEVERET_TEST_ALONE"
	if os.Getenv(variable) != "" {
		return true
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.gocoverdir="+os.Getenv("GOCOVERDIR"),
		"-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	child.Env = append(os.Environ(), variable+"=1")
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("%v: %s", err, out)
	}
	return false
}

func TestMemoryBreakdownExplainsTheHeap(t *testing.T) {
	for _, c := range []struct {
		name, largest string
		load          func(*kafkaNode)
		free          string // a path to DELETE, after which the memory must be back
	}{
		{"backlog", "queue_procs", fillQueue(400_000, nil, "h"), "/api/queues/%2F/q/contents"},
		{"groups", "queue_procs", fillQueue(100_000, amqp.Table{"x-group-by": "header:g"}, "g"), "/api/queues/%2F/q/contents"},
		{"queue keys", "deduplication_keys", fillQueue(100_000, amqp.Table{"x-message-deduplication": true},
			"x-deduplication-header"), "/api/queues/%2F/q/contents"},
		{"exchange keys", "deduplication_keys", fillExchange("x-message-deduplication",
			amqp.Table{"x-cache-size": 1_000_000}, "x-deduplication-header", uniqueKey), "/api/exchanges/%2F/x"},
		{"delayed", "exchange_state", fillExchange("x-delayed-message", amqp.Table{"x-delayed-type": "direct"},
			"x-delay", func(int) any { return 3_600_000 }), "/api/exchanges/%2F/x"},
		{"topology", "metadata_store", declareTopology, "/api/vhosts/%2F"},
		{"retained", "mqtt_retained", retainMessages, "/api/vhosts/%2F"},
		{"subscriptions", "mqtt_subscriptions", subscribeOffline, "/api/vhosts/%2F"},
		{"offsets", "kafka_group_offsets", commitOffsets, ""}, // freed only by the next sweep, after up to a minute
	} {
		t.Run(c.name, func(t *testing.T) {
			if !runsAlone(t) {
				return
			}
			n := startForMemory(t)
			before := n.liveMemory()
			growth := func(now map[string]any, key string) float64 { return now[key].(float64) - before[key].(float64) }
			// The message store's cache grows with any load, up to its limit.
			heapGrowth := func(now map[string]any) float64 { return growth(now, "heap") - growth(now, "msg_index") }
			c.load(n)
			after, named := n.liveMemory(), 0.0
			for key, value := range after {
				if _, isNumber := value.(float64); isNumber && !strings.Contains(unnamedMemory, " "+key+" ") {
					if named += growth(after, key); growth(after, key) > growth(after, c.largest) {
						t.Errorf("%s has grown more than %s", key, c.largest)
					}
				}
			}
			heap := heapGrowth(after)
			t.Logf("the heap has grown by %.0f bytes, and the named categories by %.0f", heap, named)
			if named < heap*0.6 || named > heap*1.5 {
				t.Error("the named categories do not explain the heap")
			}
			if c.free == "" {
				return
			}
			n.expect("DELETE", c.free, "", "204")
			testkit.Await(t, "the memory to be freed", func() float64 { return heapGrowth(n.liveMemory()) / heap },
				func(left float64) bool { return left < 0.35 })
		})
	}
}

const unnamedMemory = " heap stacks msg_index other_proc allocated_unused other_system "

func TestFindingsNameTheUsersOfMemory(t *testing.T) {
	n := startForMemory(t)
	subscribeOffline(n)
	n.SetWatermarks(server.Watermarks{Memory: 16 << 20})
	debug.FreeOSMemory()
	n.expect("PUT", "/api/leveret/alarms/memory", "", "204")
	n.await("/api/leveret/attention", `"code":"state_limit"`)
	n.await("/api/leveret/attention", `"name":"mqtt_subscriptions"}`)
	n.expect("GET", "/metrics", "", "\nrabbitmq_state_memory_limit_bytes{kind=\"mqtt_subscriptions\"} 8388608\n")
	n.SetWatermarks(server.Watermarks{Memory: 1}) // only blocks publishers
	n.expect("GET", "/metrics", "", "\nrabbitmq_state_memory_limit_bytes{kind=\"mqtt_subscriptions\"} 8388608\n")
}
