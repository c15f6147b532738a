package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
)

const kafkaEnabled = "enabled_plugins = leveret_kafka\n"

func TestKafkaSettings(t *testing.T) {
	o, err := load(t, kafkaEnabled+`kafka.listeners.tcp.1 = 127.0.0.1:9094
kafka.advertised_host = a.example.com
kafka.advertised_tls_port = 2
kafka.max_connections = 9
kafka.proxy_protocol = true
proxy_protocol_trusted.1 = 192.0.2.1
kafka.allow_anonymous = false
kafka.auto_create_topics = false
kafka.default_partitions = 6
kafka.initial_rebalance_delay = 0`)
	want := server.Kafka{Listeners: []server.Listener{{Addr: "127.0.0.1:9094"}}, Optional: true,
		Sockets: server.Sockets{Proxy: true, Linger: -1}, AllowAnonymous: new(false), DefaultPartitions: 6,
		AdvertisedHost: "a.example.com", AdvertisedTLSPort: 2, MaxConnections: 9, InitialRebalanceDelay: -1,
		TransactionMaxTimeout: time.Hour}
	if err != nil || len(o.Warnings) > 0 || !reflect.DeepEqual(o.ServerOptions().Kafka, want) {
		t.Errorf("got %+v, warnings %q, error %v", o.Kafka, o.Warnings, err)
	}
	o, err = load(t, kafkaEnabled)
	if err != nil || len(o.Warnings) > 0 || !slices.Equal(o.Listen.Kafka.TCP, []string{"[::]:9092"}) ||
		!o.Kafka.AutoCreateTopics {
		t.Errorf("defaults: %+v, warnings %q, error %v", o.Kafka, o.Warnings, err)
	}
}

func TestKafkaErrorsAndWarnings(t *testing.T) {
	for text, want := range map[string]string{
		"kafka.listeners.ssl.1 = 9093":    "ssl_options.certfile is missing",
		"kafka.advertised_host = a:9092":  "without a port",
		"kafka.default_partitions = 1001": "1000",
		"kafka.listeners.tpc.1 = 9092":    "unknown key",
	} {
		if _, err := load(t, kafkaEnabled+text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", text, err, want)
		}
	}
	for text, want := range map[string]string{
		"kafka.listeners.tcp.1 = 9092":                              "until the plugin leveret_kafka is enabled",
		kafkaEnabled + "listeners.tcp.1 = 127.0.0.1:5672":           "opens port 9092 without TLS on all interfaces",
		"kafka.allow_anonymous = true\nanonymous_login_user = none": "kafka.allow_anonymous has no effect",
	} {
		if o, err := load(t, text); err != nil || !strings.Contains(strings.Join(o.Warnings, "\n"), want) {
			t.Errorf("%s: warnings %q, error %v; want a warning with %q", text, o.Warnings, err, want)
		}
	}
}
