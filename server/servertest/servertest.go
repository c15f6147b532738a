// Package servertest starts a Leveret broker inside a Go test, much as net/http/httptest starts a
// web server:
//
//	func TestOrders(t *testing.T) {
//		s := servertest.Start(t)
//		conn, err := amqp.Dial(s.URL()) // any AMQP 0-9-1 client
//		...
//	}
//
// A [Clock] lets a test skip over TTLs and delays, and an [Authority] issues certificates for TLS.
// For options that [Options] lacks, call [server.Start] directly.
//
// This package is part of Leveret's Go API; see package server.
package servertest

import (
	"context"
	"testing"

	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/server"
)

// Options configures a test broker. The zero value is an in-memory broker.
type Options struct {
	// Dir is the data directory. If it is empty, the broker keeps everything in memory. To test a
	// restart, shut the broker down and start another one on the same directory.
	Dir string
	// Compatibility is the compatibility level: the RabbitMQ version whose behaviour the broker
	// reproduces. It is "3.10", "3.13" or "4.3". Empty means "3.13".
	Compatibility string
	// NodeName is the name of the node. Empty means leveret@<hostname>.
	NodeName string
	// HTTP is the address of the management API and UI, such as "127.0.0.1:0". Empty disables the
	// listener.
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
	// Links enables shovels and federation, which are set through the HTTP API as in RabbitMQ.
	Links server.Links
	// Clock is a fake clock for the broker. Nil means the system clock.
	Clock *Clock
	// Testing turns testing mode on, so that fault rules and the header x-fault take effect. Rules are set through
	// the HTTP API.
	Testing bool
	// Trial holds hooks for Leveret's own tests. Leave it unset.
	Trial trial.Options
}

// Start starts a broker on a free port of the loopback interface and shuts it down when the test
// ends. It fails the test if the broker cannot start. Only the first Options value is used.
func Start(t testing.TB, o ...Options) *server.Server {
	t.Helper()
	var opt Options
	if len(o) > 0 {
		opt = o[0]
	}
	so := server.Options{DataDir: opt.Dir, Compatibility: opt.Compatibility, HTTP: opt.HTTP, Metrics: opt.Metrics,
		NodeName: opt.NodeName, Links: opt.Links, Testing: opt.Testing, Trial: opt.Trial}
	so.Stream.Listeners = listeners(opt.Stream)
	graceful := server.Sockets{Linger: -1} // a reset could discard the last packet, which has the error
	so.MQTT = server.MQTT{Listeners: listeners(opt.MQTT), Sockets: graceful}
	so.WebMQTT = server.WebSocket{Listeners: listeners(opt.WebMQTT), Sockets: graceful}
	so.STOMP = server.STOMP{Listeners: listeners(opt.STOMP), Sockets: graceful}
	so.WebSTOMP = server.WebSocket{Listeners: listeners(opt.WebSTOMP), Sockets: graceful}
	if opt.Kafka != "" {
		so.Kafka = server.Kafka{Listeners: listeners(opt.Kafka), AllowAnonymous: new(true),
			AutoCreateTopics: true, InitialRebalanceDelay: -1}
	}
	if opt.Clock != nil {
		so.Clock = opt.Clock
	}
	s, err := server.Start(t.Context(), so)
	if err != nil {
		t.Fatalf("start broker: %v", err)
	}
	if opt.Clock != nil {
		opt.Clock.register(s)
		t.Cleanup(func() { opt.Clock.unregister(s) })
	}
	t.Cleanup(func() {
		// t.Context() is already cancelled when cleanup functions run.
		if err := s.Shutdown(context.Background()); err != nil {
			t.Errorf("shut down broker: %v", err)
		}
	})
	return s
}

// listeners returns a listener on addr, or none if addr is empty.
func listeners(addr string) []server.Listener {
	if addr == "" {
		return nil
	}
	return []server.Listener{{Addr: addr}}
}
