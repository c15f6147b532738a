package harness

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// KafkaConfig returns the configuration that serves Kafka clients at address, with or without SASL, and
// without a delay for new consumer groups.
func KafkaConfig(address string) string {
	return "enabled_plugins = leveret_kafka\nkafka.listeners.tcp.default = " + address +
		"\nkafka.allow_anonymous = true\nkafka.initial_rebalance_delay = 0\n"
}

// KafkaArguments returns the Options.Arguments that apply KafkaConfig, and the address on which the broker
// then serves Kafka clients. extraConfig is appended to the configuration.
func KafkaArguments(t testing.TB, extraConfig string) (arguments []string, address string) {
	t.Helper()
	file, address := filepath.Join(t.TempDir(), "leveret.conf"), "127.0.0.1:"+testkit.ReservePort(t)
	if err := os.WriteFile(file, []byte(KafkaConfig(address)+extraConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"--config", file}, address
}
