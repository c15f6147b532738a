// Package conversion_test publishes messages in each protocol, and receives them in every protocol.
//
// testdata/rabbitmq.txt has what the consumers of RabbitMQ 4.2.5 got. Those of Leveret must get the same, apart from
// the changes that testdata/differences.txt lists with their reasons. RabbitMQ has no Kafka clients, so
// testdata/kafka.txt has the expected results for them. To record again, run as root in the directory test:
//
//	go test -exec $PWD/loopback-only.sh ./conversion -record
package conversion_test

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

var record = flag.Bool("record", false, "record the results of RabbitMQ 4.2.5 instead of testing Leveret")

const recording = "testdata/rabbitmq.txt"

// listeners holds the addresses of a broker. kafka is empty for RabbitMQ.
type listeners struct{ amqp, http, mqtt, stomp, stream, kafka string }

// A run takes one message from its publisher to all consumers.
type run struct {
	listeners
	t  *testing.T
	ch *client.Channel
	// The publisher sends to amq.topic with key. The consumers are bound with "out." and the sample's name.
	name, key string
}

func (r *run) must(err error) {
	if r.t.Helper(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *run) topic() string { return strings.ReplaceAll(r.key, ".", "/") }

// queue declares a queue that gets the message, and returns its name.
func (r *run) queue(suffix string, arguments amqp.Table) string {
	name := r.name + "." + suffix
	r.ch.Declare(name, true, arguments)
	r.ch.Bind(name, "out."+r.name, "amq.topic")
	return name
}

// A receiver waits for the message and describes it. RabbitMQ ends the connection of some consumers instead.
type receiver func() (string, error)

// A sample is a message with the function that publishes it. Its name has the protocol, a hyphen, and a word.
type sample struct {
	name    string
	publish func(*run)
	path    path
}

type path int

const (
	throughExchange   path = iota
	throughDeadLetter      // it expires in a queue first
	throughStream          // all consumers read one stream; MQTT subscribers get it through a shovel
)

func TestEveryProtocolPair(t *testing.T) {
	var broker listeners
	if *record {
		broker = startRabbitMQ(t)
	} else {
		s := servertest.Start(t, servertest.Options{Dir: t.TempDir(), Compatibility: "4.3", HTTP: anyPort,
			MQTT: anyPort, STOMP: anyPort, Stream: anyPort, Kafka: anyPort, Links: server.Links{Shovel: true}})
		broker = listeners{s.Addr(), s.HTTPAddr(), s.MQTTAddr(), s.STOMPAddr(), s.StreamAddr(), s.KafkaAddr()}
	}
	got := map[string]string{}
	for _, s := range samples() {
		if broker.kafka != "" || !strings.HasPrefix(s.name, "kafka-") {
			t.Run(s.name, func(t *testing.T) { maps.Copy(got, runSample(t, broker, s)) })
		}
	}
	if *record {
		writeResults(t, got)
		return
	}
	want := readResults(t, recording)
	applyDifferences(t, want)
	maps.Copy(want, readResults(t, "testdata/kafka.txt"))
	all := maps.Clone(want)
	maps.Copy(all, got)
	for _, pair := range slices.Sorted(maps.Keys(all)) {
		if got[pair] != want[pair] {
			t.Errorf("%s:\n got %s\nwant %s", pair, got[pair], want[pair])
		}
	}
}

const anyPort = "127.0.0.1:0"

func startRabbitMQ(t *testing.T) (l listeners) {
	port := testkit.ReservePort(t)
	l.http = "127.0.0.1:" + port
	text := "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = " + port + "\n"
	for plugin, address := range map[string]*string{"mqtt": &l.mqtt, "stomp": &l.stomp, "stream": &l.stream} {
		*address = "127.0.0.1:" + testkit.ReservePort(t)
		text += plugin + ".listeners.tcp.1 = " + *address + "\n"
	}
	config := filepath.Join(t.TempDir(), "rabbitmq.conf")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	l.amqp = harness.StartRabbitMQ(t, harness.RabbitOptions{ConfigFile: config, Version4: true,
		Plugins: "rabbitmq_management,rabbitmq_mqtt,rabbitmq_stomp,rabbitmq_stream,rabbitmq_shovel"}).Address
	return l
}

// timeout limits each wait. Only RabbitMQ lets it pass, if it has failed to convert a message.
func timeout() time.Duration {
	if *record {
		return 10 * time.Second
	}
	return time.Minute
}

// runSample returns what each consumer got, by the names of the sample and the consumer.
func runSample(t *testing.T, broker listeners, s sample) map[string]string {
	r := &run{listeners: broker, t: t, name: s.name, key: "out." + s.name}
	r.ch = client.Open(t, "amqp://guest:guest@"+r.amqp)
	stream := r.name + ".stream"
	queue := func(suffix string) string { return r.queue(suffix, nil) }
	if s.path == throughStream {
		r.ch.Declare(stream, true, amqp.Table{"x-queue-type": "stream"})
		queue = func(string) string { return stream }
	} else {
		r.queue("stream", amqp.Table{"x-queue-type": "stream"})
	}
	if s.path == throughDeadLetter {
		r.ch.Declare(r.name, true, amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": "amq.topic",
			"x-dead-letter-routing-key": r.key})
		r.key = "in." + r.name
		r.ch.Bind(r.name, r.key, "amq.topic")
	}
	receivers := map[string]receiver{
		"amqp091": r.consumeAMQP091(queue("amqp091")), "amqp10": r.consumeAMQP10(queue("amqp10")),
		"stomp": r.consumeSTOMP(queue("stomp")), "mqtt311": r.consumeMQTT(mqtttest.V311),
		"mqtt5": r.consumeMQTT(mqtttest.V5), "stream": r.consumeStream(stream),
	}
	if r.kafka != "" {
		receivers["kafka"] = r.consumeKafka(stream)
	}
	if s.publish(r); s.path == throughStream {
		r.shovel(stream)
	}

	var wg sync.WaitGroup
	var mu sync.Mutex // guards results
	results := map[string]string{}
	for consumer, receive := range receivers {
		wg.Go(func() {
			text, err := receive()
			if err != nil {
				t.Logf("%s: %v", consumer, err)
				text = "nothing"
			}
			mu.Lock()
			defer mu.Unlock()
			results[s.name+" > "+consumer] = maskTimes(strings.ReplaceAll(text, s.name, "NAME"))
		})
	}
	wg.Wait()
	return results
}

// shovel forwards a stream to the MQTT subscribers.
func (r *run) shovel(stream string) {
	definition := fmt.Sprintf(`{"value":{"src-uri":"amqp://","src-queue":%q,"src-predeclared":true,
		"src-consumer-args":{"x-stream-offset":"first"},
		"dest-uri":"amqp://","dest-exchange":"amq.topic","dest-exchange-key":%q}}`, stream, r.key)
	apitest.Guest(r.http).Expect(r.t, http.StatusCreated, "PUT", "parameters/shovel/%2F/"+r.name, definition)
}

// The times in the samples are before 2020, and start with 15. The others are the broker's, in seconds or milliseconds.
var brokerTime = regexp.MustCompile(`\b(1[7-9]|2\d)\d{8}(\d{3})?\b`)

func maskTimes(text string) string { return brokerTime.ReplaceAllString(text, "NOW") }

// readResults reads lines of the form "sample > consumer: result".
func readResults(t *testing.T, path string) map[string]string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	results := map[string]string{}
	for line := range strings.SplitSeq(string(text), "\n") {
		if pair, result, ok := strings.Cut(line, ": "); ok && line[0] != '#' {
			results[pair] = result
		}
	}
	return results
}

func writeResults(t *testing.T, results map[string]string) {
	text := []byte("# Recorded from RabbitMQ 4.2.5 by conversion_test.go. Do not edit.\n")
	for _, pair := range slices.Sorted(maps.Keys(results)) {
		text = fmt.Appendf(text, "%s: %s\n", pair, results[pair])
	}
	if err := os.WriteFile(recording, text, 0o644); err != nil {
		t.Error(err)
	}
}

// applyDifferences changes RabbitMQ's results as the head of testdata/differences.txt describes.
func applyDifferences(t *testing.T, results map[string]string) {
	text, err := os.ReadFile("testdata/differences.txt")
	if err != nil {
		t.Fatal(err)
	}
	entries := regexp.MustCompile(`(?m)^@ (.*)\n- (.*)\n\+ ?(.*)$`).FindAllStringSubmatch(string(text), -1)
	if n := strings.Count(string(text), "\n@ "); n != len(entries) {
		t.Fatalf("testdata/differences.txt: %d of %d entries are malformed", n-len(entries), n)
	}
	for _, entry := range entries {
		pairs, rabbitMQ, leveret, used := regexp.MustCompile("^(?:"+entry[1]+")$"), entry[2], entry[3], false
		for pair, result := range results {
			if pairs.MatchString(pair) && strings.Contains(result, rabbitMQ) {
				results[pair], used = strings.Replace(result, rabbitMQ, leveret, 1), true
			}
		}
		if !used {
			t.Errorf("testdata/differences.txt: no result of %s contains %s", entry[1], rabbitMQ)
		}
	}
}
