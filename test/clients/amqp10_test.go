package clients

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// TestAMQP10Clients runs its parts concurrently for the reason given at TestStreamClients.
//
//tier:full -suite
func TestAMQP10Clients(t *testing.T) {
	t.Parallel()
	var parts sync.WaitGroup
	parts.Go(func() { t.Run("go-suite", checkGoAMQP10Suite) })
	parts.Go(func() {
		t.Run("proton", func(t *testing.T) {
			requireInstalled(t, "python3-qpid-proton", python, "/usr/lib/python3/dist-packages/proton")
			runAMQP10Scenarios(t, python, "proton/scenarios.py")
		})
	})
	parts.Go(func() {
		t.Run("rhea", func(t *testing.T) {
			requireInstalled(t, "nodejs", "node", "node/node_modules/rhea")
			runAMQP10Scenarios(t, "node", "node/rhea.js")
		})
	})
	parts.Wait()
}

// TestAMQP10DeclareReply needs the default compatibility level, at which the HTTP API adds no x-queue-type.
func TestAMQP10DeclareReply(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "nodejs", "node", "node/node_modules/rhea")
	api := "127.0.0.1:" + testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--http", api}})
	_, port, _ := net.SplitHostPort(b.Address())
	script{command: []string{"node", "node/declare.js", port, api},
		steps: []string{"classic", "temporary", "quorum", "stream"}}.run(t)
}

// runAMQP10Scenarios runs the script of a general-purpose AMQP 1.0 client.
func runAMQP10Scenarios(t *testing.T, command ...string) {
	a := servertest.NewAuthority(t, "ca")
	serverCert, serverKey := a.Issue("server", x509.Certificate{})
	clientCert, clientKey := a.Issue("guest", x509.Certificate{})
	tlsPort, api := testkit.ReservePort(t), "127.0.0.1:"+testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--http", api, "--config", writeConfig(t, fmt.Sprintf(`
compatibility = 4.3
deprecated_features.permit.amqp_address_v1 = true
listeners.ssl.default = 127.0.0.1:%s
ssl_options.cacertfile = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = false
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = ANONYMOUS
auth_mechanisms.3 = EXTERNAL
ssl_cert_login_from = common_name
`, tlsPort, a.File, serverCert, serverKey))}})
	_, port, _ := net.SplitHostPort(b.Address())
	script{
		command: append(command, port, tlsPort, a.File, clientCert, clientKey),
		steps: []string{"sasl", "addresses", "addresses-v1", "sections", "publisher-outcomes", "consumer-outcomes",
			"request-response", "many-messages", "drain", "large-messages", "idle-timeout", "tls", "stream", "amqp-0-9-1",
			"reconnect"},
		handlers: map[string]func(){"close-connections": func() {
			apitest.Guest(api).Expect(t, http.StatusNoContent, "DELETE", "connections/username/guest", "")
		}},
	}.run(t)
}

// tokenAttempts is how often a spec of OAuth 2.0 may run. These specs issue tokens for one second and round the expiry
// down to a whole second, so a token can expire at any moment, whatever the broker does.
const tokenAttempts = 6

// checkGoAMQP10Suite runs the unmodified specs of rabbitmq-amqp-go-client, with the broker configuration of its CI.
func checkGoAMQP10Suite(t *testing.T) {
	const library = "github.com/rabbitmq/rabbitmq-amqp-go-client"
	pinned := func(arguments ...string) string {
		cmd := exec.Command("go", append([]string{"-C", "testdata/amqp10-suite"}, arguments...)...)
		cmd.Env = append(os.Environ(), "GOWORK=off")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("go %s (test/setup.sh fetches the modules): %v\n%s", arguments, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	pinned("mod", "download")
	root := copyModule(t, pinned("list", "-m", "-f", "{{.Dir}}", library))
	ci := filepath.Join(root, ".ci", "ubuntu")
	file := filepath.Join(ci, "rabbitmq.conf")
	rewriteAll(t, file, `/etc/rabbitmq/certs`, filepath.Join(root, ".ci", "certs"), `/etc/rabbitmq`, ci,
		`(?m)^(log\.|listeners\.tcp\.).*`, "")
	config, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	s := &clientSuite{dir: filepath.Join(root, "pkg", "rabbitmqamqp"), shards: 4, passes: 172,
		config: "compatibility = 4.3\nnode_name = rabbit@localhost\n" + string(config), env: []string{
			"RABBITMQ_ADVANCED_CONFIG_FILE=" + filepath.Join(ci, "advanced.config"),
			"RABBITMQ_ENABLED_PLUGINS_FILE=" + filepath.Join(ci, "enabled_plugins")}}
	pinned("test", "-c", "-vet=off", "-trimpath", "-o", filepath.Join(s.dir, "suite.test"), library+"/pkg/rabbitmqamqp")
	ginkgo := func(b *harness.Broker, flags ...string) ([]specResult, error) {
		var report ginkgoReport
		err := s.report(b, &report, append([]string{"./suite.test", "-test.run=^TestPkg$", "-ginkgo.timeout=5m",
			"-ginkgo.json-report=REPORT"}, flags...)...)
		return report.results(), err
	}
	specs, err := ginkgo(s.start(t), "-ginkgo.dry-run")
	if err != nil {
		t.Fatal(err)
	}
	for _, spec := range specs {
		s.units = append(s.units, spec.unit)
	}
	slices.Sort(s.units)
	s.units = slices.Compact(s.units)
	s.run = func(b *harness.Broker, units []string) ([]specResult, error) {
		var flags []string
		for _, unit := range units {
			flags = append(flags, "-ginkgo.focus-file="+unit)
		}
		results, err := ginkgo(b, flags...)
		for i := range results {
			r := &results[i]
			for n := 1; n < tokenAttempts && r.failure != "" && strings.Contains(r.unit, "/oauth2_test.go:"); n++ {
				t.Logf("attempt %d: %s: %s", n, r.name, r.failure)
				if again, _ := ginkgo(b, "-ginkgo.focus-file="+r.unit); len(again) == 1 { // else the failure stands
					*r = again[0]
				}
			}
		}
		return results, err
	}
	s.check(t)
}

// TestServertestAcceptsAMQP10 checks that neither the broker nor the client needs an option, and that a client
// without credentials can use SASL ANONYMOUS.
func TestServertestAcceptsAMQP10(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	b := servertest.Start(t)
	connection, err := amqp.Dial(ctx, b.URL(), nil)
	check(err)
	session, err := connection.NewSession(ctx, nil)
	check(err)
	sender, err := session.NewSender(ctx, "orders", nil)
	check(err)
	check(sender.Send(ctx, amqp.NewMessage([]byte("hello")), nil))
	receiver, err := session.NewReceiver(ctx, "/queues/orders", nil)
	check(err)
	m, err := receiver.Receive(ctx, nil)
	check(err)
	if string(m.GetData()) != "hello" {
		t.Errorf("body = %q, want hello", m.GetData())
	}
	check(connection.Close())

	connection, err = amqp.Dial(ctx, "amqp://"+b.Addr(), &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()})
	check(err)
	check(connection.Close())
}
