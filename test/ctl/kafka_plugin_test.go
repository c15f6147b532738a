package ctl

import (
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestKafkaPluginCanBeSwitched(t *testing.T) {
	port := testkit.ReservePort(t)
	listener := "port: " + port + ", protocol: kafka, purpose: Kafka"
	startNode(t, "kafka.listeners.tcp.1 = 127.0.0.1:"+port).expect(t, []toolCase{
		{"rabbitmq-plugins -q list -m kafka", "leveret_kafka\n", "", 0},
		{"rabbitmq-diagnostics -q check_protocol_listener kafka", "", "Error:", 69},
		{"rabbitmq-plugins -q enable leveret_kafka", "been enabled:\n  leveret_kafka\n", "", 0},
		{"rabbitmq-plugins -q is_enabled leveret_kafka", "is enabled", "", 0},
		{"rabbitmq-diagnostics -q listeners", listener, "", 0},
		{"rabbitmqctl -q status", listener, "", 0},
		{"rabbitmq-diagnostics -q check_protocol_listener kafka", "is running", "", 0},
		{"rabbitmq-plugins -q disable leveret_kafka", "been disabled", "", 0},
		{"rabbitmq-diagnostics -q check_port_listener " + port, "", "No listener for port", 69},
	})
}
