package kafka

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/test/harness"
)

// accessNode is a broker that a test administers while Kafka clients use it. It accepts OAuth 2.0 tokens,
// and has the virtual host v with the topic orders, on which the user app has all permissions.
type accessNode struct {
	*harness.Broker
	t                   *testing.T
	kafka, api, metrics string // addresses
	key                 ed25519.PrivateKey
}

const allPermissions = `{"configure": ".*", "write": ".*", "read": ".*"}`

// startAccessNode starts a node with further configuration, and marks the test as parallel.
func startAccessNode(t *testing.T, config string) *accessNode {
	t.Helper()
	t.Parallel()
	public, private, err := ed25519.GenerateKey(nil)
	must(t, "generate a key", err)
	der, err := x509.MarshalPKIXPublicKey(public)
	must(t, "encode the key", err)
	file := filepath.Join(t.TempDir(), "key.pem")
	must(t, "write the key", os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	a := testkit.ReserveAddresses(t, 3)
	n := &accessNode{t: t, kafka: a[0], api: a[1], metrics: a[2], key: private}
	n.Broker = startWithConfig(t, fmt.Sprintf(`
kafka.listeners.tcp.1 = %s
auth_backends.1 = internal
auth_backends.2 = oauth2
auth_oauth2.resource_server_id = mq
auth_oauth2.signing_keys.k = %s
%s
`, n.kafka, file, config), "--http", n.api, "--metrics", n.metrics)
	n.call("PUT", "users/app", `{"password": "secret", "tags": ""}`)
	n.createVHost()
	return n
}

// createVHost creates v with its permissions and its topic.
func (n *accessNode) createVHost() {
	n.t.Helper()
	n.call("PUT", "vhosts/v", "{}")
	n.call("PUT", "permissions/v/guest", allPermissions)
	n.call("PUT", "permissions/v/app", allPermissions)
	n.call("PUT", "queues/v/orders", `{"durable": true, "arguments": {"x-queue-type": "stream"}}`)
}

func (n *accessNode) send(method, url, body string) (status int, response string) {
	n.t.Helper()
	r := apitest.Client{User: "guest", Password: "guest"}.Send(n.t, method, url, body)
	return r.StatusCode, r.Text
}

// call sends a request to the HTTP API, which must succeed.
func (n *accessNode) call(method, path, body string) string {
	n.t.Helper()
	status, response := n.send(method, "http://"+n.api+"/api/"+path, body)
	if status >= http.StatusMultipleChoices {
		n.t.Fatalf("%s %s: %d %s", method, path, status, response)
	}
	return response
}

// await waits until the response to a GET contains want.
func (n *accessNode) await(url, want string) {
	n.t.Helper()
	eventually(n.t, url+" shows "+want, func() error {
		if _, got := n.send("GET", "http://"+url, ""); !strings.Contains(got, want) {
			return fmt.Errorf("got %.2000s", got)
		}
		return nil
	})
}

// awaitLog waits until the node has logged text.
func (n *accessNode) awaitLog(text string) {
	n.t.Helper()
	eventually(n.t, "the node logs "+text, func() error {
		if !strings.Contains(n.Output(), text) {
			return io.EOF
		}
		return nil
	})
}

// ctl runs `leveret ctl`, and returns its output.
func (n *accessNode) ctl(arguments ...string) string {
	n.t.Helper()
	out, err := harness.Command(n.t, append([]string{"ctl", "--data-dir", n.Dir()}, arguments...)...).CombinedOutput()
	must(n.t, fmt.Sprintf("ctl %s: %s", arguments, out), err)
	return string(out)
}

// connection is a part of an element of /api/connections.
type connection struct {
	Name, Protocol, User, VHost string
	ClientID                    string `json:"user_provided_name"`
	Mechanism                   string `json:"auth_mechanism"`
}

// connections returns the connections with a client ID.
func (n *accessNode) connections(clientID string) (found []connection) {
	n.t.Helper()
	var all []connection
	must(n.t, "decode the connections", json.Unmarshal([]byte(n.call("GET", "connections", "")), &all))
	for _, c := range all {
		if c.ClientID == clientID {
			found = append(found, c)
		}
	}
	return found
}

// awaitClosed waits until no connection has a client ID.
func (n *accessNode) awaitClosed(clientID string) {
	n.t.Helper()
	eventually(n.t, "the connections of "+clientID+" are closed", func() error {
		if open := n.connections(clientID); len(open) > 0 {
			return fmt.Errorf("%+v", open)
		}
		return nil
	})
}

// token returns a token for the user ann. The scopes are given without their prefix.
func (n *accessNode) token(lifetime time.Duration, scopes ...string) string {
	return n.tokenOf("ann", lifetime, scopes...)
}

func (n *accessNode) tokenOf(user string, lifetime time.Duration, scopes ...string) string {
	encode := base64.RawURLEncoding.EncodeToString
	signed := encode([]byte(`{"alg": "EdDSA", "kid": "k"}`)) + "." + encode(fmt.Appendf(nil,
		`{"aud": "mq", "sub": %q, "exp": %d, "scope": %q}`, user, time.Now().Add(lifetime).Unix(),
		"mq."+strings.Join(scopes, " mq.")))
	return signed + "." + encode(ed25519.Sign(n.key, []byte(signed)))
}

// client returns a client that logs in with SASL PLAIN.
func (n *accessNode) client(user, password string, options ...kgo.Opt) *kgo.Client {
	n.t.Helper()
	return endpoint{Address: n.kafka, User: user, Password: password}.connect(n.t, options...)
}

// committed returns the offset of the group g in orders, or -1.
func (n *accessNode) committed() int64 {
	n.t.Helper()
	offsets, err := kadm.NewClient(n.client("v:guest", "guest")).FetchOffsets(limited(n.t), "g")
	must(n.t, "fetch the offsets", err)
	if o, ok := offsets.Lookup("orders", 0); ok {
		return o.At
	}
	return -1
}

// ping sends one request without retries. All calls for a client use the same connection while it is open.
func ping(t *testing.T, c *kgo.Client) error {
	_, err := c.SeedBrokers()[0].Request(limited(t), kmsg.NewPtrMetadataRequest())
	return err
}

// produceOrder writes a record to orders.
func produceOrder(t *testing.T, c *kgo.Client, value string) error {
	return c.ProduceSync(limited(t), &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr()
}
