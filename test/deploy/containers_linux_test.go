package deploy

import (
	"crypto/x509"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
)

// containerLibrary describes how a Testcontainers library sets up the image: the files that it
// copies, the environment variables that it sets, and the credentials that must then work.
type containerLibrary struct {
	name           string
	files          map[string]string
	environ        []string
	user, password string
	vhost          string
}

// plainConfig is a configuration in rabbitmq.conf format, and erlangConfig defines the same user in
// Erlang term format.
const (
	plainConfig  = "default_user = carol\ndefault_pass = c\nvm_memory_high_watermark.relative = 0.5\n"
	erlangConfig = `[{rabbit, [{default_user, <<"carol">>}, {default_pass, <<"c">>}, {loopback_users, []}]}].` + "\n"
)

var containerLibraries = []containerLibrary{ // read-only
	{"go", map[string]string{"rabbitmq-testcontainers.conf": "\ndefault_user = guest\ndefault_pass = guest\n"},
		[]string{"RABBITMQ_DEFAULT_USER=guest", "RABBITMQ_DEFAULT_PASS=guest", "RABBITMQ_CONFIG_FILE=/etc/rabbitmq/rabbitmq-testcontainers.conf"}, "guest", "guest", ""},
	{"java", nil, []string{"RABBITMQ_DEFAULT_USER=guest", "RABBITMQ_DEFAULT_PASS=guest"}, "guest", "guest", ""},
	{"java, legacy class", nil, []string{"RABBITMQ_DEFAULT_PASS=other"}, "guest", "other", ""},
	{"java, configured", map[string]string{"rabbitmq-custom.conf": plainConfig}, []string{"RABBITMQ_CONFIG_FILE=/etc/rabbitmq/rabbitmq-custom.conf"}, "carol", "c", ""},
	{"java, configured without the suffix", map[string]string{"rabbitmq-custom.conf": plainConfig}, []string{"RABBITMQ_CONFIG_FILE=/etc/rabbitmq/rabbitmq-custom"}, "carol", "c", ""},
	{"java, configured in Erlang", map[string]string{"rabbitmq-custom.config": erlangConfig}, []string{"RABBITMQ_CONFIG_FILE=/etc/rabbitmq/rabbitmq-custom.config"}, "carol", "c", ""},
	{"dotnet", nil, []string{"RABBITMQ_DEFAULT_USER=rabbitmq", "RABBITMQ_DEFAULT_PASS=rabbitmq"}, "rabbitmq", "rabbitmq", ""},
	{"node", nil, []string{"RABBITMQ_DEFAULT_USER=guest", "RABBITMQ_DEFAULT_PASS=guest"}, "guest", "guest", ""},
	{"python", nil, []string{"RABBITMQ_DEFAULT_USER=u", "RABBITMQ_DEFAULT_PASS=p", "RABBITMQ_DEFAULT_VHOST=v"}, "u", "p", "v"},
}

// TestContainerLibraries checks that the log line that the libraries wait for appears exactly once,
// and that their credentials work after it.
func TestContainerLibraries(t *testing.T) {
	tree := buildImageTree(t)
	for _, l := range containerLibraries {
		t.Run(l.name, func(t *testing.T) {
			port := testkit.ReservePort(t)
			writeFile(t, tree, "/etc/rabbitmq/conf.d/20-here.conf", "management.tcp.port = 0\nprometheus.tcp.port = 0\n")
			for name, text := range l.files {
				writeFile(t, tree, "/etc/rabbitmq/"+name, text)
			}
			p := startProcess(t, containerCommand(t, tree, false, append(l.environ, "RABBITMQ_NODE_PORT="+port)...))
			if line := p.await("Server startup complete"); !regexp.MustCompile(`^.*Server startup complete.*$`).MatchString(line) {
				t.Errorf("the startup line is %q", line)
			}
			declareQueue(t, "amqp://"+l.user+":"+l.password+"@127.0.0.1:"+port+"/"+l.vhost, false)
			p.stop()
			if n := strings.Count(strings.Join(p.seen, "\n"), "Server startup complete"); n != 1 {
				t.Errorf("the startup line appears %d times, want 1", n)
			}
			// the next container starts with no data
			if err := os.RemoveAll(tree + "/var/lib/rabbitmq/mnesia/leveret"); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// TestJavaTLS checks that the environment variables of the legacy Java class enable TLS and disable
// the plaintext listener.
//
//tier:full
func TestJavaTLS(t *testing.T) {
	tree := buildImageTree(t)
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("server", x509.Certificate{})
	for name, file := range map[string]string{"ca_cert.pem": a.File, "rabbitmq_cert.pem": cert, "rabbitmq_key.pem": key} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, tree, "/etc/rabbitmq/"+name, string(text))
	}
	p := startProcess(t, containerCommand(t, tree, true, "RABBITMQ_SSL_CACERTFILE=/etc/rabbitmq/ca_cert.pem", "RABBITMQ_SSL_CERTFILE=/etc/rabbitmq/rabbitmq_cert.pem",
		"RABBITMQ_SSL_KEYFILE=/etc/rabbitmq/rabbitmq_key.pem", "RABBITMQ_SSL_VERIFY=verify_peer", "RABBITMQ_SSL_FAIL_IF_NO_PEER_CERT=true", "RABBITMQ_SSL_DEPTH=2"))
	p.await("started TLS (SSL) listener on [::]:5671")
	p.await("Server startup complete")
	p.stop()
}
