package cluster

import (
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// expectTool runs a command line on the node's machine, and checks its success and its output.
func (n *node) expectTool(succeeds bool, words, want string) {
	n.t.Helper()
	output, err := n.CLI(strings.Fields(words)...)
	if (err == nil) != succeeds || !strings.Contains(output, want) || strings.Contains(output, "s3cret") {
		n.t.Errorf("%s: got %v: %s\nwant %q", words, err, output, want)
	}
}

// TestToolsConnectAlike uses a node without guest, whose HTTP API needs a private CA and a client certificate.
func TestToolsConnectAlike(t *testing.T) { testcluster.Run(t, testToolsConnectAlike) }

func testToolsConnectAlike(t *testing.T) {
	ca, first := servertest.NewAuthority(t, "ca"), testcluster.Reserve(t, 4)
	n := prepareStandalone(t, first, 0)
	cert, key := ca.Issue("node", x509.Certificate{IPAddresses: []net.IP{net.ParseIP(n.ClientIP())}})
	n.appendConfig(fmt.Sprintf(`default_user = admin
default_pass = s3cret
management.ssl.ip = 0.0.0.0
management.ssl.port = 15671
management.ssl.certfile = %s
management.ssl.keyfile = %s
management.ssl.cacertfile = %s
management.ssl.verify = verify_peer
management.ssl.fail_if_no_peer_cert = true
`, cert, key, ca.File))
	n.Launch()
	n.runCtl("await_startup")
	cert, key = ca.Issue("operator", x509.Certificate{})
	uri := "https://" + n.ClientIP() + ":15671"
	login, trust := " --uri "+uri+" --username admin --password s3cret", " --tls-ca-cert-file "+ca.File
	byFlags := prepareStandalone(t, first+1, 1)
	byVariables := prepareStandalone(t, first+2, 2, "LEVERET_CLI_URI="+uri, "LEVERET_CLI_USERNAME=admin",
		"LEVERET_CLI_PASSWORD=s3cret", "LEVERET_CLI_TLS_CA_CERT_FILE="+ca.File, "LEVERET_CLI_TLS_CERT_FILE="+cert,
		"LEVERET_CLI_TLS_KEY_FILE="+key)
	byDirectory := prepareStandalone(t, first+3, 3, "LEVERET_DATA_DIR="+n.Dir())

	byDirectory.expectTool(true, `admin declare queue name=h queue_type=stream arguments={"x-max-age":"7D"}`, "declared")
	for words, want := range map[string]string{
		"admin declare queue name=q": "declared", "admin queues declare --name q": "declared",
		"admin queues list name": "| h ", "ctl list_queues": "h\t0", "queues explain h": "Examining",
		"streams stream_status h": "writer", "diagnostics check_running": "running",
		"ctl backup " + filepath.Join(t.TempDir(), "backup"): "", "plugins list": "rabbitmq_management",
	} {
		n.expectTool(true, words+" --data-dir "+n.Dir(), want)
		tool, command, _ := strings.Cut(words, " ")
		byFlags.expectTool(true, tool+login+trust+" --tls-cert-file "+cert+" --tls-key-file "+key+" "+command, want)
		byVariables.expectTool(true, words, want)
	}
	for _, words := range []string{"admin list queues", "ctl list_queues", "doctor"} {
		byFlags.expectTool(false, words+login, "with --tls-ca-cert-file")
		byFlags.expectTool(false, words+login+trust, "tls")
		byFlags.expectTool(false, words+login+" --tls-ca-cert-file none", "ould not read the CA")
		byVariables.expectTool(false, words+" --data-dir "+byVariables.Dir(), "")
	}
	output, _ := byVariables.CLI("doctor", "--formatter", "json")
	expectText(t, output, `"node":"`+n.name(0))

	byDirectory.expectTool(true, "admin --help", "leveret admin [options]")
	byDirectory.expectTool(false, "admin frobnicate", "leveret admin --help for help")
	byDirectory.expectTool(false, "admin --frobnicate", "leveret admin: error")
	byDirectory.expectTool(false, "admin --data-dir= list queues", "cannot be empty")
	byDirectory.expectTool(false, "admin --data-dir d -H h list queues", "cannot be combined")
	byFlags.expectTool(false, "admin list queues", "No control socket responded. Suggestion: ")
	// The default of RabbitMQ's script is guest on localhost.
	byDirectory.expectTool(false, "admin --as-rabbitmqadmin list queues", "Could not connect")
}

// TestAwaitAfterBackgroundStart starts each command before the node has opened its control socket.
func TestAwaitAfterBackgroundStart(t *testing.T) { testcluster.Run(t, testAwaitAfterBackgroundStart) }

func testAwaitAfterBackgroundStart(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	n.Stop()
	n.expectTool(false, "ctl await_online_nodes 1 --data-dir "+n.Dir(), "operation on node '"+n.name(0)+"'")
	began := time.Now()
	n.expectTool(false, "upgrade --as-rabbitmq await_online_quorum_plus_one --data-dir "+n.Dir(), "unable to perform")
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("a preStop hook has waited %v for a node that is not running", took)
	}
	var waits []func() (string, error)
	for _, words := range []string{"ctl await_startup", "ctl await_online_nodes 1", "ctl await_startup -n " + n.name(0),
		"upgrade await_online_quorum_plus_one", "upgrade await_online_synchronized_mirror"} {
		waits = append(waits, n.StartCLI(harness.Program{Arguments: append(strings.Fields(words), "--data-dir", n.Dir())}))
	}
	other := n.StartCLI(harness.Program{Arguments: []string{"ctl", "await_startup", "-n", "other", "--data-dir", n.Dir()}})
	time.Sleep(2 * time.Second)
	n.Start()
	for i, wait := range waits {
		if output, err := wait(); err != nil {
			t.Errorf("command %d: %v: %s", i, err, output)
		}
	}
	if output, err := other(); err == nil {
		t.Errorf("the start of one node ended the wait for another: %s", output)
	}
}
