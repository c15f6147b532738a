// Package servertest starts a Leveret broker inside a Go test, much as net/http/httptest starts a
// web server:
//
//	func TestOrders(t *testing.T) {
//		vhost := servertest.NewBroker(t).NewVHost(t)
//		conn, err := amqp.Dial(vhost.URL()) // any AMQP 0-9-1 client
//		...
//	}
//
// [NewBroker] starts a broker for one test, [OpenBroker] one that the tests of a package share, and [NewCluster] three
// nodes. A [VHost] has the URLs, loads definitions, reads queue lengths and injects faults.
//
// A [Clock] lets a test skip over TTLs and delays, and an [Authority] issues certificates for TLS.
// For options that [Options] lacks, call [server.Start] directly.
//
// This package is part of Leveret's Go API; see package server.
package servertest

import (
	"cmp"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/server"
)

// FreePort is the address that makes a listener in [Options] use a free port of the loopback interface.
const FreePort = "127.0.0.1:0"

// Options configures a test broker. The zero value is an in-memory broker.
type Options struct {
	// Dir is the data directory. If it is empty, the broker keeps everything in memory.
	// [Broker.Restart] needs a directory.
	Dir string
	// Compatibility is the compatibility level: the RabbitMQ version whose behaviour the broker
	// reproduces. It is "3.10", "3.13" or "4.3". Empty means "3.13".
	Compatibility string
	// NodeName is the name of the node. Empty means leveret@<hostname>.
	NodeName string
	// HTTP is the address of the management API and UI, such as [FreePort]. Empty means a free port, but
	// disables the listener of a broker that [Start] starts without definitions.
	HTTP string
	// Metrics is the address of the Prometheus endpoint. Empty disables the listener.
	Metrics string
	// Stream is the address for the RabbitMQ stream protocol, such as "127.0.0.1:0". Empty disables the
	// listener. Clients connect to [server.Server.StreamURL].
	Stream string
	// Kafka is the address for Kafka clients, such as "127.0.0.1:0". Empty disables the listener. Clients
	// use [server.Server.KafkaAddr] as their bootstrap server and need no SASL. Topics are created on
	// first use, with one partition, and a new consumer group starts without a delay.
	Kafka string
	// MQTT and STOMP are the addresses for these protocols, such as "127.0.0.1:0". Empty disables the listener.
	// Clients connect to [server.Server.MQTTAddr] or [server.Server.STOMPAddr], and need no credentials.
	MQTT, STOMP string
	// WebMQTT and WebSTOMP are the addresses for these protocols over WebSocket. Empty disables the listener.
	// Clients connect to [server.Server.WebMQTTURL] or [server.Server.WebSTOMPURL].
	WebMQTT, WebSTOMP string
	// DefinitionsFile is the path of a definitions file, and Definitions is the JSON text of one. The broker imports
	// both, in this order, at its first start. They add to the virtual host /, and leave the user guest unchanged.
	// They turn on Testing and HTTP.
	DefinitionsFile, Definitions string
	// ConsumerTimeout is how long a consumer may leave a delivery unacknowledged. 0 means 30 minutes, and a negative
	// value means no limit.
	ConsumerTimeout time.Duration
	// Links enables shovels and federation, which are set in definitions or through the HTTP API.
	Links server.Links
	// Clock is a fake clock for the broker. Nil means the system clock.
	Clock *Clock
	// Testing turns testing mode on, so that fault rules and the header x-fault take effect. Only [Start] needs it,
	// because a [Broker] is always in testing mode.
	Testing bool
	// Trial holds hooks for Leveret's own tests. Leave it unset.
	Trial trial.Options
}

// Start starts a broker on a free port of the loopback interface and shuts it down when the test
// ends. It fails the test if the broker cannot start. Only the first Options value is used.
//
// Start is enough for a test that only connects to the broker. For virtual hosts, queue lengths and faults, use
// [NewBroker].
func Start(t testing.TB, o ...Options) *server.Server {
	t.Helper()
	options, b := first(o), new(Broker)
	if options.Definitions != "" || options.DefinitionsFile != "" {
		options.HTTP, options.Testing = cmp.Or(options.HTTP, FreePort), true
	}
	b.configure(options)
	b.closeWith(t)
	check(t, "start broker", b.start(t.Context()))
	check(t, "start broker", b.loadDefinitions())
	return b.Server()
}

func first(o []Options) Options {
	if len(o) == 0 {
		return Options{}
	}
	return o[0]
}

func (o Options) serverOptions() server.Options {
	so := server.Options{DataDir: o.Dir, Compatibility: o.Compatibility, HTTP: o.HTTP, Metrics: o.Metrics,
		NodeName: o.NodeName, Links: o.Links, ConsumerTimeout: o.ConsumerTimeout, Testing: o.Testing, Trial: o.Trial}
	so.Stream.Listeners = listeners(o.Stream)
	graceful := server.Sockets{Linger: -1} // a reset could discard the last packet, which has the error
	so.MQTT = server.MQTT{Listeners: listeners(o.MQTT), Sockets: graceful}
	so.WebMQTT = server.WebSocket{Listeners: listeners(o.WebMQTT), Sockets: graceful}
	so.STOMP = server.STOMP{Listeners: listeners(o.STOMP), Sockets: graceful}
	so.WebSTOMP = server.WebSocket{Listeners: listeners(o.WebSTOMP), Sockets: graceful}
	if o.Kafka != "" {
		so.Kafka = server.Kafka{Listeners: listeners(o.Kafka), AllowAnonymous: new(true),
			AutoCreateTopics: true, InitialRebalanceDelay: -1}
	}
	if o.Clock != nil {
		so.Clock = o.Clock
	}
	return so
}

// listeners returns a listener on addr, or none if addr is empty.
func listeners(addr string) []server.Listener {
	if addr == "" {
		return nil
	}
	return []server.Listener{{Addr: addr}}
}
