// Package olddata is the data set of the upgrade tests: durable state of every protocol and work queue feature. A
// release writes it, any versions extend it, and the current version must read all of it back. It needs
// harness.Release3 or later, and works on a standalone node and in a cluster.
package olddata

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// Plugins is the value of enabled_plugins that the data set needs.
const Plugins = "rabbitmq_stream,leveret_kafka,rabbitmq_mqtt,rabbitmq_stomp,rabbitmq_shovel,rabbitmq_federation"

// Node holds the addresses of a node's listeners, as host:port. Kafka must allow anonymous clients.
type Node struct {
	AMQP, HTTP, Stream, Kafka, MQTT, STOMP string

	Clustered bool
	Restored  bool // from a backup of the first round
}

// Set remembers what has been written.
type Set struct {
	features []feature
	prefix   string // of the names of its queues, exchanges and topics
	rounds   int    // completed calls of Extend
}

// feature is one part of the data set. What add writes must be durable when it returns.
type feature struct {
	name                string
	create, add, verify func(s *session)
}

// Write creates the data set with a first round of messages. n runs the release, and gets the unreplicated queues.
func Write(t *testing.T, n Node, release string) *Set {
	t.Helper()
	d := &Set{prefix: "old", features: slices.Concat(protocolFeatures(), exchangeFeatures(), queueFeatures())}
	if n.Clustered { // a standalone node keeps recent history only in memory
		d.features = append(d.features, recentHistoryExchange())
	}
	if release != harness.Release3 {
		d.features = append(d.features, format8Features()...)
	}
	return d.create(t, n)
}

// WriteSample is like Write for a smaller set: plain classic queues, work settings as arguments and as policies, links,
// compaction, Kafka transactions and a schedule. Sets with different prefixes can share a cluster.
func WriteSample(t *testing.T, n Node, prefix string) *Set {
	t.Helper()
	classic, mirrored, quorum := queueKind("classic"), queueKind("mirrored"), queueKind("quorum")
	d := &Set{prefix: prefix, features: append(format8Features(), shovel(), federatedQueue(), federatedExchange(),
		classic.amqp091(), classic.orderedGroups(), mirrored.fairGroups(), mirrored.rateLimit(), quorum.retry(),
		quorum.scheduled())}
	return d.create(t, n)
}

func (d *Set) create(t *testing.T, n Node) *Set {
	t.Helper()
	d.each(t, n, "create", func(f feature, s *session) { f.create(s) })
	d.Extend(t, n)
	return d
}

// Extend adds a round of messages to every part, and repeats earlier messages that must be dropped as duplicates.
func (d *Set) Extend(t *testing.T, n Node) {
	t.Helper()
	d.each(t, n, fmt.Sprint("add", d.rounds), func(f feature, s *session) { f.add(s) })
	d.rounds++
}

// Verify extends the data set once more, and then checks and consumes all of it.
func (d *Set) Verify(t *testing.T, n Node) {
	t.Helper()
	d.Extend(t, n)
	d.each(t, n, "verify", func(f feature, s *session) { f.verify(s) })
}

// each runs a phase in one subtest for each feature, whose end closes the feature's connections.
func (d *Set) each(t *testing.T, n Node, phase string, run func(feature, *session)) {
	t.Helper()
	for _, f := range d.features {
		ran := false
		t.Run(phase+"-"+d.prefix+"."+f.name, func(t *testing.T) {
			ran = true
			c := client.Open(t, "amqp://guest:guest@"+n.AMQP)
			run(f, &session{Channel: c, t: t, node: n, name: d.prefix + "." + f.name, round: d.rounds})
		})
		if !ran {
			t.Fatalf("the phases depend on each other; select all of them with -run %s", t.Name())
		}
	}
	if t.Failed() {
		t.FailNow()
	}
}

// session is one phase of one feature. Its methods fail the test on any error.
type session struct {
	*client.Channel
	t     *testing.T
	node  Node
	name  string // of the feature's queue, exchange or topic, and the prefix of its other names
	round int    // the number of completed rounds
}

// object is a JSON object.
type object = map[string]any

// body returns the body of this round's message.
func (s *session) body(prefix string) string { return fmt.Sprint(prefix, s.round) }

// bodies returns the bodies of all completed rounds, for one prefix after the other.
func (s *session) bodies(prefixes ...string) (all []string) {
	for _, prefix := range prefixes {
		for round := range s.round {
			all = append(all, fmt.Sprint(prefix, round))
		}
	}
	return all
}

func (s *session) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *session) equal(what string, got, want any) {
	s.t.Helper()
	if !reflect.DeepEqual(got, want) {
		s.t.Fatalf("%s: got %#v, want %#v", what, got, want)
	}
}

func (s *session) await(what string, done func() bool) {
	s.t.Helper()
	testkit.Eventually(s.t, what, done)
}

// api calls the HTTP API, and returns the body of the response.
func (s *session) api(method, path string, body object) []byte {
	s.t.Helper()
	var encoded bytes.Buffer
	if body != nil {
		s.must(json.NewEncoder(&encoded).Encode(body))
	}
	return []byte(apitest.Guest(s.node.HTTP).Call(s.t, method, path, encoded.String()))
}

func (s *session) get(path string, into any) {
	s.t.Helper()
	s.must(json.Unmarshal(s.api(http.MethodGet, path, nil), into))
}

// setPolicy sets a policy for the feature's queue or exchange.
func (s *session) setPolicy(applyTo string, definition object) {
	s.t.Helper()
	s.api(http.MethodPut, "policies/%2F/"+s.name,
		object{"pattern": "^" + s.name + "$", "apply-to": applyTo, "priority": 1, "definition": definition})
}

// publish sends a persistent message with the feature's name as the routing key, and waits for its confirm.
func (s *session) publish(exchange, body string, m amqp.Publishing) {
	s.t.Helper()
	s.must(s.Confirm(false))
	m.DeliveryMode, m.Body = amqp.Persistent, []byte(body)
	confirm, err := s.PublishWithDeferredConfirm(exchange, s.name, false, false, m)
	s.must(err)
	select {
	case <-confirm.Done():
	case <-time.After(client.Timeout):
	}
	s.equal("confirm of "+body, confirm.Acked(), true)
}

// take waits for the next message of a queue, and leaves it unacknowledged.
func (s *session) take(queue string) (d amqp.Delivery) {
	s.t.Helper()
	s.await(queue+" delivers a message", func() (ok bool) {
		var err error
		d, ok, err = s.Get(queue, false)
		s.must(err)
		return ok
	})
	return d
}

// expect requires that a queue delivers exactly these bodies while none is acknowledged.
func (s *session) expect(queue string, bodies ...string) (all []amqp.Delivery) {
	s.t.Helper()
	for i, body := range bodies {
		all = append(all, s.take(queue))
		s.equal(fmt.Sprint("message ", i, " of ", queue), string(all[i].Body), body)
	}
	s.equal("further messages of "+queue, client.Bodies(s.Drain(queue)), "")
	return all
}

func header(name string, value any) amqp.Publishing {
	return amqp.Publishing{Headers: amqp.Table{name: value}}
}
