package harness

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// StreamArguments returns the Options.Arguments that enable the stream protocol, and the address on which
// the broker then serves it. extraConfig is appended to the configuration.
func StreamArguments(t testing.TB, extraConfig string) (arguments []string, address string) {
	t.Helper()
	file, address := filepath.Join(t.TempDir(), "leveret.conf"), "127.0.0.1:"+testkit.ReservePort(t)
	text := "enabled_plugins = rabbitmq_stream\nstream.listeners.tcp.default = " + address + "\n" + extraConfig
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"--config", file}, address
}
