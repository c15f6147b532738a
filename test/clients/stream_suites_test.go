package clients

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// TestStreamClients runs its parts concurrently without t.Parallel, because they mostly wait, and
// would otherwise take all of the few slots for parallel tests.
//
//tier:full -suite
func TestStreamClients(t *testing.T) {
	t.Parallel()
	var parts sync.WaitGroup
	parts.Go(func() { t.Run("go-suite", checkGoStreamSuite) })
	parts.Go(func() { t.Run("js-suite", checkJSStreamSuite) })
	parts.Go(func() { t.Run("both-protocols", checkBothProtocols) })
	parts.Wait()
}

// streamConfig returns the configuration that both suites expect.
func streamConfig(a *servertest.Authority) string {
	cert, key := a.Issue("server", x509.Certificate{})
	return fmt.Sprintf(`
node_name = rabbit@localhost
enabled_plugins = rabbitmq_stream,rabbitmq_stream_management
stream.listeners.tcp.1 = 127.0.0.1:5552
stream.listeners.ssl.1 = 127.0.0.1:5551
stream.advertised_host = localhost
ssl_options.cacertfile = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = false
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL
ssl_cert_login_from = common_name
`, a.File, cert, key)
}

// checkGoStreamSuite runs the specs of rabbitmq-stream-go-client.
func checkGoStreamSuite(t *testing.T) {
	s := &clientSuite{dir: copyRequired(t, "github.com/rabbitmq/rabbitmq-stream-go-client"), shards: 12,
		config: streamConfig(servertest.NewAuthority(t, "ca")), passes: 247, excluded: map[string]string{
			"Metrics Integration Tests Error Scenarios should record errored messages on publish error": "must publish " +
				"after a stream's deletion but before its MetadataUpdate, which Leveret sends immediately",
		}}
	rewriteAll(t, filepath.Join(s.dir, "pkg", "*", "*_test.go"),
		// Nothing listens on this address, and no name is looked up.
		`([@"])(noendpoint|wrong|host2)(:5552|"\)\))`, "${1}127.0.0.2$3",
		// These conditions are evaluated only once.
		`Eventually\((atomic\.LoadInt32\(&\w+\) == \d+),`, "Eventually(func() bool { return $1 },",
		// Two specs expect 500 small messages to span several chunks, but Leveret's chunks hold 64 KiB.
		`const batchSize = 500\s+err = producer.BatchSend\(`,
		"${0}[]message.StreamMessage{amqp.NewMessage(make([]byte, 300_000))})\nerr = producer.BatchSend(",
		`(?s)(multiple chunks", .*?messageCount := )500`, "${1}5000",
		// The spec sleeps for a second, and then expects a chunk to have arrived.
		`Expect\((len\(consumer.chunkForConsumer\))\)\.To\(`, "Eventually(func() int { return $1 }).Should(",
		// The spec closes its connection as soon as the management API lists it, but allows no unconfirmed message.
		`(superProducer\.Send\(msg\)\s+Expect\(err\).*\s+\}\s+)(connectionToDrop := )`,
		"${1}Eventually(func() bool { return atomic.LoadInt32(&confirmed) == 200 }).Should(BeTrue())\n$2",
		// Every wait for a condition gets 30 seconds.
		`\bEventually\(`, `func(actual any, _ ...any) AsyncAssertion { return Eventually(actual, "30s") }(`,
		`\b(WithTimeout|Within)\([^(),]*\)`, "$1(30 * time.Second)")
	packages := []string{"stream", "ha", "integration_test"}
	build := exec.Command("go", "test", "-c", "-vet=off", "-o", ".", "./pkg/stream", "./pkg/ha", "./pkg/integration_test")
	build.Dir, build.Env = s.dir, append(os.Environ(), suiteFlags(), "GOWORK=off")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the suite: %v\n%s", err, out)
	}
	ginkgo := func(b *harness.Broker, name string, flags ...string) ([]specResult, error) {
		var report ginkgoReport
		err := s.report(b, &report, append([]string{"./" + name + ".test", "-ginkgo.json-report=REPORT"}, flags...)...)
		return report.results(), err
	}
	lister := s.start(t)
	for _, name := range packages {
		specs, err := ginkgo(lister, name, "-ginkgo.dry-run")
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range specs {
			if s.excluded[spec.name] == "" {
				s.units = append(s.units, spec.unit)
			}
		}
	}
	slices.Sort(s.units)
	s.units = slices.Compact(s.units)
	s.run = func(b *harness.Broker, units []string) (all []specResult, err error) {
		for _, name := range packages {
			var flags []string
			for _, unit := range units {
				if strings.HasPrefix(unit, name+"/") {
					flags = append(flags, "-ginkgo.focus-file="+unit)
				}
			}
			if len(flags) > 0 {
				results, runErr := ginkgo(b, name, append(flags, "-ginkgo.timeout=5m")...)
				all, err = append(all, results...), cmp.Or(err, runErr)
			}
		}
		return all, err
	}
	s.check(t)
}

// mochaSpec is one spec in Mocha's JSON report.
type mochaSpec struct {
	FullTitle, File string
	Err             struct{ Stack string }
}

// checkJSStreamSuite runs the specs that the npm package of rabbitmq-stream-js-client includes.
func checkJSStreamSuite(t *testing.T) {
	const library = "node-stream/node_modules/rabbitmq-stream-js-client"
	requireInstalled(t, "nodejs", "node", library)
	a := servertest.NewAuthority(t, "ca")
	s := &clientSuite{dir: copyModule(t, library), shards: 6, passes: 217,
		config: streamConfig(a) + "default_user = rabbit\ndefault_pass = rabbit\n",
		excluded: map[string]string{
			"declare consumer closing a consumer on an existing stream - raises connectionClosedListener": "the suite skips it",
		}}
	modules, err := filepath.Abs(filepath.Dir(library))
	cert, key := a.Issue("rabbit", x509.Certificate{})
	certs := filepath.Join(s.dir, "tls-gen", "basic", "result")
	if err := cmp.Or(err, os.Symlink(modules, filepath.Join(s.dir, "node_modules")), os.MkdirAll(certs, 0o700),
		os.Symlink(a.File, filepath.Join(certs, "ca_certificate.pem")),
		os.Symlink(cert, filepath.Join(certs, "client_localhost_certificate.pem")),
		os.Symlink(key, filepath.Join(certs, "client_localhost_key.pem"))); err != nil {
		t.Fatal(err)
	}
	rewriteAll(t, filepath.Join(s.dir, "test", "*", "*.ts"),
		// Every wait for a condition gets 30 seconds, and every spec the same timeout.
		`(catch \(error\) \{\s+if \(elapsedFrom\(start\) > )timeout`, "${1}30000", `\.timeout\(\d+\)`, "",
		// These specs rely on the management API to count a message later than its confirm arrives.
		`expect\(publishResponses\)\.eql\(.*\)`, "await eventually(() => $0)",
		// These callbacks use the result of declareConsumer, and a delivery can arrive in the same read.
		`await consumer\.storeOffset\(message`, "await new Promise(setImmediate); $0")
	// Some files use Chai plugins that another file installs.
	replaceInFile(t, filepath.Join(s.dir, "test", "index.ts"), `^`,
		`for (const name of ["chai-as-promised", "chai-spies"]) require("chai").use(require(name));`)
	s.units, _ = filepath.Glob(filepath.Join(s.dir, "test", "*", "*.test.ts"))
	s.run = func(b *harness.Broker, files []string) (all []specResult, err error) {
		var report struct{ Passes, Failures, Pending []mochaSpec }
		err = s.report(b, &report, append([]string{"node", "node_modules/mocha/bin/mocha.js", "--exit",
			"--timeout=180000", "--reporter=json", "--reporter-option=output=REPORT"}, files...)...)
		for _, spec := range report.Passes {
			all = append(all, specResult{spec.File, spec.FullTitle, ""})
		}
		for _, spec := range report.Failures {
			all = append(all, specResult{spec.File, spec.FullTitle, "failed: " + spec.Err.Stack})
		}
		for _, spec := range report.Pending {
			all = append(all, specResult{spec.File, spec.FullTitle, "skipped"})
		}
		return all, err
	}
	s.check(t)
}
