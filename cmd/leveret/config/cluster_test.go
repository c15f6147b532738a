package config

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/server"
)

// loadCluster loads text with the given environment, and returns the options and the error text.
func loadCluster(t *testing.T, text string, environ ...string) (Options, string) {
	t.Helper()
	dir := writeFiles(t, map[string]string{"rabbitmq.conf": text, "cookie": "hush\r\n", "empty": "\n",
		"home/.erlang.cookie": "biscuit\n"})
	text = strings.ReplaceAll(text, "DIR", dir)
	if err := os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for n := range environ {
		environ[n] = strings.ReplaceAll(environ[n], "DIR", dir)
	}
	o, err := Load(Sources{File: filepath.Join(dir, "rabbitmq.conf"), Environ: environ, Default: Default()})
	if err != nil {
		return o, strings.ReplaceAll(err.Error(), dir+"/", "")
	}
	return o, ""
}

const (
	withSecret = "cluster.secret = s\n"
	twoNodes   = "cluster_formation.classic_config.nodes.2 = rabbit@b\ncluster_formation.classic_config.nodes.1 = hare@A\n"
	cookie     = "RABBITMQ_ERLANG_COOKIE=biscuit"
)

// listenAddress returns the inter-node address of a node that starts as a cluster node, or "".
func listenAddress(c server.Cluster) string {
	if c.Listen == "" && len(c.Seeds) > 0 {
		return c.DefaultListen
	}
	return c.Listen
}

func TestSeeds(t *testing.T) {
	k8s := "cluster_formation.peer_discovery_backend = k8s\n"
	cases := []struct {
		name, text string
		environ    []string
		listen     string
		seeds      string
		warnings   int
	}{
		{"nothing", "", nil, "", "", 0},
		{"only a cookie", "", []string{cookie}, "", "", 0},
		{"numeric order", withSecret + "cluster.seeds.10 = c\ncluster.seeds.2 = b:1\ncluster.seeds.1 = a", nil, "[::]:25672", "a:25672 b:1 c:25672", 0},
		{"canonical addresses", withSecret + "cluster.seeds.1 = rabbit@Host2.\ncluster.seeds.2 = ::1\ncluster.seeds.3 = [fd00:0::1]:7\ncluster.seeds.4 = 10.0.0.1:07", nil,
			"[::]:25672", "host2:25672 [::1]:25672 [fd00::1]:7 10.0.0.1:7", 0},
		{"first node", withSecret + "cluster.listen = 127.0.0.1:7", nil, "127.0.0.1:7", "", 0},
		{"a secret in a file", "cluster.secret_file = DIR/cookie\ncluster.listen = 7", nil, "[::]:7", "", 0},
		{"only a secret, for join_cluster", withSecret, nil, "", "", 0},
		{"no secret and no seeds", "cluster.tls.certfile = /none\n", nil, "", "", 1},
		{"only a certificate", "cluster.tls.certfile = x", nil, "", "", 1},
		{"nodes without a cookie", twoNodes, nil, "", "", 1},
		{"nodes with a cookie", twoNodes, []string{cookie}, "[::]:25672", "a:25672 b:25672", 0},
		{"nodes with a cookie file", twoNodes, []string{"HOME=DIR/home"}, "[::]:25672", "a:25672 b:25672", 0},
		{"cluster.seeds wins", twoNodes + "cluster.seeds.1 = x", []string{cookie}, "[::]:25672", "x:25672", 1},
		{"unsupported backend", "cluster_formation.peer_discovery_backend = consul", []string{cookie}, "", "", 1},
		{"pods", k8s, []string{cookie, "RABBITMQ_NODENAME=rabbit@q-server-1.q-nodes.default"}, "[::]:25672",
			"q-server-0.q-nodes.default:25672 q-server-1.q-nodes.default:25672 q-server-2.q-nodes.default:25672", 0},
		{"numbered pods", k8s + "cluster_formation.k8s.ordinal_start = 5\ncluster_formation.target_cluster_size_hint = 2\ncluster_formation.k8s.seed_node = rabbit@q-6",
			[]string{cookie, "RABBITMQ_NODENAME=rabbit@q-5"}, "[::]:25672", "q-6:25672 q-5:25672", 0},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			o, err := loadCluster(t, c.text, c.environ...)
			if got := strings.Join(o.Cluster.Seeds, " "); err != "" || got != c.seeds ||
				listenAddress(o.Cluster) != c.listen || len(o.Warnings)+len(o.Problems) != c.warnings {
				t.Errorf("seeds %q, port %q, error %q, warnings %q", got, o.Cluster.Listen, err, o.Warnings)
			}
			shown := func(s Setting) bool { return slices.Contains([]string{"s", "hush", "biscuit"}, s.Value) }
			if slices.ContainsFunc(o.Settings, shown) {
				t.Error("the secret is not masked", o.Settings)
			}
		})
	}
}

func TestClusterSecret(t *testing.T) {
	listen := "cluster.listen = 7\n"
	for text, want := range map[string]string{
		listen + "cluster.secret = a": "a", listen + "cluster.secret_file = DIR/cookie": "hush", listen: "biscuit",
	} {
		if o, err := loadCluster(t, text, cookie); err != "" || string(o.Cluster.Secret) != want {
			t.Errorf("%s: secret %q, %s", text, o.Cluster.Secret, err)
		}
	}
}

// TestClusterErrors checks that each error names the key.
func TestClusterErrors(t *testing.T) {
	const form = "must be HOST, HOST:PORT, or the name of a node such as rabbit@host1"
	file := "rabbitmq.conf:2: "
	cases := map[string]string{
		withSecret + "cluster.seeds.1 = a:99999":                              file + "cluster.seeds.1: " + form,
		withSecret + "cluster.seeds.1 = a b":                                  file + "cluster.seeds.1: " + form,
		withSecret + "cluster.seeds.1 = @":                                    file + "cluster.seeds.1: " + form,
		withSecret + "cluster.seeds.1 = rabbit@":                              file + "cluster.seeds.1: " + form,
		withSecret + "cluster.seeds.1 = ''":                                   file + "cluster.seeds.1: " + form,
		withSecret + "cluster.seeds.1 = a\ncluster.seeds.2 = x@A:25672":       "rabbitmq.conf:3: cluster.seeds.2: names the same node as cluster.seeds.1",
		withSecret + "cluster.listen = host:7":                                file + "cluster.listen: must be a port, or IP:PORT as in 10.0.0.1:25672",
		withSecret + "cluster.listen = 5672":                                  "cluster.listen: [::]:5672 is already used by an AMQP listener",
		"cluster.seeds.1 = a":                                                 "cluster.secret is missing: cluster.seeds requires it; set cluster.secret or cluster.secret_file to the same secret on all nodes",
		"cluster.listen = 7":                                                  "cluster.secret is missing: cluster.listen requires it; set cluster.secret or cluster.secret_file to the same secret on all nodes",
		"cluster.listen = 7\ncluster.secret_file = DIR/empty":                 "cluster.secret_file: empty is empty",
		"cluster.listen = 7\ncluster.secret_file = DIR/none":                  "cluster.secret_file: open none: no such file or directory",
		withSecret + "cluster.listen = 7\ncluster.secret_file = DIR/cookie":   "cluster.secret and cluster.secret_file are both set; remove one",
		withSecret + "cluster_formation.classic_config.nodes.1 = host":        file + "cluster_formation.classic_config.nodes.1: must be the name of a node, such as rabbit@host1",
		withSecret + "cluster_formation.peer_discovery_backend = dns":         "cluster_formation.dns.hostname is missing: peer_discovery_backend = dns requires it",
		withSecret + "cluster.listen = 7\ncluster.tls.certfile = DIR/cookie":  "cluster.tls.keyfile is missing: certfile, keyfile and cacertfile must be set together\ncluster.tls.cacertfile is missing: certfile, keyfile and cacertfile must be set together",
		withSecret + "cluster.listen = 7\n" + certificates("cookie", "none"):  "cluster.tls.cacertfile: open none: no such file or directory",
		withSecret + "cluster.listen = 7\n" + certificates("cookie", "empty"): "cluster.tls.cacertfile: empty contains no PEM certificate",
		withSecret + "node_name = rabbit@host\ncluster_formation.peer_discovery_backend = k8s": "cluster_formation.peer_discovery_backend: " +
			`k8s requires the pod's host name in RABBITMQ_NODENAME, such as rabbit@rabbitmq-0.rabbitmq-nodes, but the host is "host"`,
	}
	for text, want := range cases {
		if _, err := loadCluster(t, text); err != want {
			t.Errorf("%s\ngot:  %s\nwant: %s", text, err, want)
		}
	}
}

func certificates(own, ca string) string {
	return "cluster.tls.certfile = DIR/" + own + "\ncluster.tls.keyfile = DIR/" + own +
		"\ncluster.tls.cacertfile = DIR/" + ca
}

// TestErlangClusterNodes checks the cluster_nodes setting of advanced.config.
func TestErlangClusterNodes(t *testing.T) {
	dir := writeFiles(t,
		map[string]string{"a.config": "[{rabbit, [{cluster_nodes, {['rabbit@a', 'rabbit@b'], disc}}]}]."})
	o, err := Load(Sources{File: filepath.Join(dir, "a.config"), Environ: []string{cookie}, Default: Default()})
	if want := []string{"a:25672", "b:25672"}; err != nil || !slices.Equal(o.Cluster.Seeds, want) {
		t.Error(o.Cluster.Seeds, o.Warnings, err)
	}
}

// selfSigned returns a self-signed certificate for the given uses and hosts, and its key, as PEM.
func selfSigned(t *testing.T, uses []x509.ExtKeyUsage, hosts ...string) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	self := &x509.Certificate{SerialNumber: big.NewInt(1), ExtKeyUsage: uses, DNSNames: hosts}
	cert, err := x509.CreateCertificate(rand.Reader, self, self, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}

// TestClusterCertificate checks that the certificate must allow both client and server
// authentication, and that its file may have a byte order mark.
func TestClusterCertificate(t *testing.T) {
	for want, uses := range map[string][]x509.ExtKeyUsage{
		"": {x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		"cluster.tls.certfile: a.pem lacks the extended key usage clientAuth; a node needs both serverAuth and clientAuth": {x509.ExtKeyUsageServerAuth},
	} {
		dir := writeFiles(t, map[string]string{"a.pem": "\ufeff" + selfSigned(t, uses)})
		name := filepath.Join(dir, "a.pem")
		c := ClusterTLS{name, name, name}
		got := ""
		if err := c.check(); err != nil {
			got = strings.ReplaceAll(err.Error(), dir+"/", "")
		}
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// TestClusterCertificateHost checks the warning for a certificate that is not valid for the node's
// host.
func TestClusterCertificateHost(t *testing.T) {
	dir := writeFiles(t, map[string]string{"a.pem": selfSigned(t, nil, "host1", "*.example.org")})
	text := withSecret + "cluster.listen = 7\n" + strings.ReplaceAll(certificates("a.pem", "a.pem"), "DIR", dir) +
		"\nnode_name = "
	for name, missing := range map[string]string{"rabbit@host1": "", "rabbit@b.example.org": "",
		"rabbit@host2": "host2"} {
		o, err := loadCluster(t, text+name)
		want := ""
		if missing != "" {
			want = "cluster.tls.certfile: " + dir +
				"/a.pem is not valid for this node's host host2, so other nodes cannot connect to this node and will report it as down"
		}
		if got := strings.Join(o.Warnings, "\n"); err != "" || got != want {
			t.Errorf("%s: %s %s, want %s", name, err, got, want)
		}
	}
}
