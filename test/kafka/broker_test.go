package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// The only user of the broker that startBroker starts. Clients that skip SASL are therefore refused.
const user, password = "app", "secret"

// endpoint is what a client needs to connect. The scripts get it as JSON.
type endpoint struct {
	Address  string `json:"address"`
	User     string `json:"user"`
	Password string `json:"password"`
	CAFile   string `json:"ca,omitempty"` // empty without TLS
	tls      *tls.Config
}

// startBroker starts a broker and returns its listeners by the name of Kafka's security protocol.
func startBroker(t *testing.T) map[string]endpoint {
	t.Helper()
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("server", x509.Certificate{})
	addresses := testkit.ReserveAddresses(t, 2)
	startWithConfig(t, fmt.Sprintf(`
default_user = %s
default_pass = %s
kafka.listeners.tcp.1 = %s
kafka.listeners.ssl.1 = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s
`, user, password, addresses[0], addresses[1], cert, key))
	return map[string]endpoint{
		"SASL_PLAINTEXT": {addresses[0], user, password, "", nil},
		"SASL_SSL":       {addresses[1], user, password, a.File, &tls.Config{RootCAs: a.Pool()}},
	}
}

// startWithConfig starts a broker with the Kafka plugin and further configuration.
func startWithConfig(t *testing.T, config string, arguments ...string) *harness.Broker {
	t.Helper()
	file := filepath.Join(t.TempDir(), "leveret.conf")
	config = "enabled_plugins = leveret_kafka\nkafka.advertised_host = localhost\nkafka.initial_rebalance_delay = 0\n" + config
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	return harness.StartWith(t, harness.Options{Arguments: append(arguments, "--config", file)})
}

// connect returns a franz-go client, which is closed when the test ends.
func (e endpoint) connect(t *testing.T, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	options = append(options, kgo.SeedBrokers(e.Address), kgo.MetadataMinAge(10*time.Millisecond),
		kgo.SASL(plain.Auth{User: e.User, Pass: e.Password}.AsMechanism()))
	if e.tls != nil {
		options = append(options, kgo.DialTLSConfig(e.tls))
	}
	c, err := kgo.NewClient(options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// limited returns a context that only a stuck client outlasts.
func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// condaProgram returns the path of a program that test/conda.sh has installed.
func condaProgram(t *testing.T, name string, packages ...string) string {
	t.Helper()
	cmd := exec.Command("../conda.sh", packages...)
	cmd.Stderr = os.Stderr
	dir, err := cmd.Output()
	if err != nil {
		t.Fatalf("test/conda.sh: %v; run test/setup.sh first", err)
	}
	return filepath.Join(strings.TrimSpace(string(dir)), name)
}

// must ends the test if a step has failed.
func must(t *testing.T, step string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", step, err)
	}
}

// eventually polls check until it succeeds, and ends the test with its last error after two minutes.
func eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := check(); err == nil {
			return
		} else if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s: %v", what, err)
		}
	}
}
