package ctl

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestDrainAndRevive checks that a drained node closes its client connections and refuses new ones
// until it is revived.
func TestDrainAndRevive(t *testing.T) {
	cli := startNode(t)
	conn, err := amqp.Dial(cli.node.URL())
	if err != nil {
		t.Fatal(err)
	}
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q status", "Is under maintenance?: false\n", "", 0},
		{"rabbitmq-upgrade drain", "Will put node rabbit@host into maintenance mode. ", "", 0},
		{"rabbitmqctl -q status", "Is under maintenance?: true\n", "", 0},
		{"rabbitmqctl -q cluster_status", "Node: rabbit@host, status: marked for maintenance\n", "", 0},
		{"rabbitmqctl cluster_status --formatter json", `"maintenance_status":{"rabbit@host":"marked for maintenance"}`, "", 0},
		{"rabbitmq-diagnostics check_port_connectivity", "Testing", "Error:\nConnection to ports of the following listeners on node rabbit@host failed: \nInterface: ", 69},
	})
	select {
	case err := <-closed:
		if err == nil || err.Code != 320 || !strings.Contains(err.Reason, "Node was put into maintenance mode") {
			t.Errorf("the connection closed with %v", err)
		}
	case <-time.After(client.Timeout):
		t.Error("the connection is still open")
	}
	if _, err := amqp.Dial(cli.node.URL()); err == nil {
		t.Error("a drained node accepts a connection")
	}
	cli.expect(t, []toolCase{
		{"rabbitmq-upgrade revive", "Will put node rabbit@host back into regular operating mode. ", "", 0},
		{"rabbitmqctl -q status", "Is under maintenance?: false\n", "", 0},
		{"rabbitmq-diagnostics -q check_port_connectivity", "Successfully connected to ports ", "", 0},
		{"rabbitmq-upgrade help", "await_online_quorum_plus_one", "", 0},
		{"rabbitmq-upgrade drain now", "", "Error (argument validation): too many arguments.\n", 64},
	})
}

// TestLogCommands covers log_location, log_tail, log_tail_stream and rotate_logs.
func TestLogCommands(t *testing.T) {
	cli := startNode(t, "log.file = node.log", "log.file.level = info")
	file := filepath.Join(cli.node.Dir(), "logs", "node.log")
	cli.await(t, "rabbitmq-diagnostics -q log_tail", "Server startup complete") // the file can lag behind the console
	cli.expect(t, []toolCase{
		{"rabbitmq-diagnostics log_location", "Log file location(s) on node rabbit@host ...\n" + file + "\n", "", 0},
		{"rabbitmq-diagnostics -q log_location --all", file + "\n<stdout>\n", "", 0},
		{"rabbitmq-diagnostics log_location --formatter json", fmt.Sprintf(`{"node_name":"rabbit@host","paths":[%q],"result":"ok"}`, file), "", 0},
		{"rabbitmq-diagnostics -q log_tail -N 1", "[info] <0.1.0> Server startup complete; 0 plugins started.\n", "", 0},
		{"rabbitmq-diagnostics -q log_tail --number 0", "", "", 0},
		{"rabbitmq-diagnostics log_tail -N 1 --formatter json", `Server startup complete; 0 plugins started."}`, "", 0},
		{"rabbitmqctl rotate_logs", "Rotating logs for node rabbit@host ...\n", "", 0},
		{"rabbitmq-diagnostics -q log_tail", "", "", 0},
	})
	if old, err := os.ReadFile(file + ".0"); err != nil || !strings.Contains(string(old), "Server startup complete") {
		t.Errorf("rotated log file: %v %s", err, old)
	}
	if r := cli.run(t, "rabbitmq-diagnostics", "-q", "log_tail", "-N", "2"); strings.Count(r.Stdout, "\n") > 2 {
		t.Errorf("more than two lines: %s", r.Stdout)
	}
	cli.checkLogTailStream(t)
}

// checkLogTailStream checks that log_tail_stream prints new lines before and after a rotation.
func (cli *toolRunner) checkLogTailStream(t *testing.T) {
	cli.expect(t, []toolCase{{"rabbitmq-diagnostics log_tail_stream --duration 0.1", "Streaming logs from node rabbit@host ...\n", "", 0}})
	cmd := exec.Command(filepath.Join(cli.binDir, "rabbitmq-diagnostics"), "-q", "log_tail_stream", "--data-dir", cli.node.Dir())
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := make(chan string, 1000)
	var reading sync.WaitGroup
	reading.Go(func() { // exits with the command
		for s := bufio.NewScanner(out); s.Scan(); {
			lines <- s.Text()
		}
	})
	defer func() {
		_ = cmd.Process.Kill()
		reading.Wait()
		_ = cmd.Wait() // it was killed
	}()
	cli.awaitLoginLine(t, lines, "before")
	if r := cli.run(t, "rabbitmqctl", "rotate_logs"); r.Exit != 0 {
		t.Errorf("%+v", r)
	}
	cli.awaitLoginLine(t, lines, "after")
}

// awaitLoginLine repeats a failing login until a streamed log line mentions user. The first
// attempts may be logged before the tool has started to read.
func (cli *toolRunner) awaitLoginLine(t *testing.T, lines <-chan string, user string) {
	t.Helper()
	for range 100 {
		cli.run(t, "rabbitmqctl", "authenticate_user", user, "wrong")
		for more := true; more; {
			select {
			case line := <-lines:
				if strings.Contains(line, user) {
					return
				}
			case <-time.After(200 * time.Millisecond):
				more = false
			}
		}
	}
	t.Errorf("no log line mentions the login by %s", user)
}

// newCertificate creates a certificate that expires in ten days, and returns the paths of the
// certificate and key files.
func newCertificate(t *testing.T) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "localhost"},
		NotBefore: time.Now().Add(-time.Hour),
		NotAfter:  time.Now().Add(10 * 24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	cert, key = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	for name, block := range map[string]*pem.Block{cert: {Type: "CERTIFICATE", Bytes: der}, key: {Type: "PRIVATE KEY", Bytes: keyDER}} {
		if err := os.WriteFile(name, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return cert, key
}

// TestCertificateCommands checks that a certificate that expires soon fails the expiration check,
// and that the tools can read it even if the listener requires client certificates.
func TestCertificateCommands(t *testing.T) {
	cert, key := newCertificate(t)
	port := testkit.ReservePort(t)
	cli := startNode(t, "listeners.ssl.1 = 127.0.0.1:"+port, "ssl_options.certfile = "+cert, "ssl_options.keyfile = "+key,
		"ssl_options.cacertfile = "+cert, "ssl_options.verify = verify_peer", "ssl_options.fail_if_no_peer_cert = true")
	text, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}
	cli.expect(t, []toolCase{
		{"rabbitmq-diagnostics certificates", "Certificates of node rabbit@host ...\nInterface: 127.0.0.1, port: " + port + ", protocol: amqp/ssl, purpose: AMQP 0-9-1 and AMQP 1.0 over TLS\n" + string(text), "", 0},
		{"rabbitmq-diagnostics -q check_certificate_expiration", "", "Error:\nSome certificates expire within 4 weeks:\namqp/ssl on port " + port, 69},
		{"rabbitmq-diagnostics -q check_certificate_expiration --within 1 --unit weeks", "No certificates are expiring within 1 week.\n", "", 0},
		{"rabbitmq-diagnostics -q check_certificate_expiration --within 5 --unit fortnights", "", "Error (argument validation): ", 64},
		{"rabbitmq-diagnostics -q check_protocol_listener amqps", "A listener for protocol amqps is running on node rabbit@host.\n", "", 0},
	})
}

// TestEnvironment checks that `environment` shows the effective settings: those of the
// configuration file, overridden by the command line and then by the CLI tools. It must not show
// passwords.
func TestEnvironment(t *testing.T) {
	cli := startNode(t, "heartbeat = 17", "default_pass = hush", "vm_memory_high_watermark.relative = 0.7")
	settings := func() map[string]map[string]any {
		t.Helper()
		r := cli.run(t, "rabbitmqctl", "environment", "--formatter", "json")
		var all map[string]map[string]any
		if err := json.Unmarshal([]byte(r.Stdout), &all); err != nil || strings.Contains(r.Stdout, "hush") {
			t.Fatalf("%v: %+v", err, r)
		}
		return all
	}
	s := settings()
	if s["rabbit"]["heartbeat"] != 17.0 || s["rabbit"]["frame_max"] != 131072.0 || s["rabbit"]["vm_memory_high_watermark"] != 0.7 ||
		s["leveret"]["compatibility"] != "3.10" || s["leveret"]["data_dir"] != cli.node.Dir() {
		t.Errorf("got %v", s)
	}
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q set_vm_memory_high_watermark 0.6", "", "", 0},
		{"rabbitmqctl environment", "Application environment of node rabbit@host ...\n[{amqp_client,\n", "", 0},
		{"rabbitmqctl -q environment", "\n {leveret,\n     [{archive,[]},\n      {cluster_name,<<\"\">>},\n", "", 0},
		{"rabbitmqctl -q environment", "      {heartbeat,17},\n", "", 0},
	})
	if s := settings(); s["rabbit"]["vm_memory_high_watermark"] != 0.6 {
		t.Errorf("got %v after the change", s["rabbit"])
	}
}

// TestReport checks that the report has the sections of RabbitMQ 3.10.8 in order, except for the
// Erlang command line.
func TestReport(t *testing.T) {
	cli := startNode(t)
	r := cli.run(t, "rabbitmqctl", "report")
	if r.Exit != 0 {
		t.Fatalf("%+v", r)
	}
	rest := r.Stdout
	for _, section := range []string{
		"Reporting server status of node rabbit@host ...\n\nStatus of node rabbit@host ...\n", "Cluster status of node rabbit@host ...\n",
		"Application environment of node rabbit@host ...\n", "Listing connections ...\n", "Listing channels ...\n",
		"Listing RabbitMQ-specific environment variables defined on node rabbit@host...\n", "Listing global runtime parameters ...\n",
		"Listing queues for vhost / ...\nname\tdurable\t", "Listing exchanges for vhost / ...\nname\ttype\t", "Listing bindings for vhost /...\nsource_name\t",
		"Listing permissions for vhost \"/\" ...\nuser\t", "Listing policies for vhost \"/\" ...\n", "Listing runtime parameters for vhost \"/\" ...\n",
		"Listing queues for vhost shop ...\n",
	} {
		_, after, found := strings.Cut(rest, section)
		if !found {
			t.Fatalf("section %q is missing or out of order in\n%s", section, r.Stdout)
		}
		rest = after
	}
}
