package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
)

func TestLoginWithClientCertificate(t *testing.T) {
	ca, address := servertest.NewAuthority(t, "ca"), testkit.ReserveAddresses(t, 1)[0]
	cert, key := ca.Issue("server", x509.Certificate{})
	n := startAccessNode(t, fmt.Sprintf(`
kafka.listeners.ssl.1 = %s
kafka.allow_anonymous = true
auth_mechanisms.1 = EXTERNAL
auth_mechanisms.2 = PLAIN
ssl_cert_login_from = common_name
ssl_options.verify = verify_peer
ssl_options.cacertfile = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s`, address, ca.File, cert, key))
	n.call("PUT", "permissions/%2F/app", `{"configure": "", "write": "^orders$", "read": ""}`)
	n.call("PUT", "queues/%2F/orders", `{"durable": true, "arguments": {"x-queue-type": "stream"}}`)
	issue := func(by *servertest.Authority, user string) (certFile, keyFile string) {
		return by.Issue(user, x509.Certificate{Subject: pkix.Name{CommonName: user}})
	}
	connect := func(by *servertest.Authority, user string, options ...kgo.Opt) *kgo.Client {
		pair, err := tls.LoadX509KeyPair(issue(by, user))
		must(t, "load the certificate", err)
		c, err := kgo.NewClient(append(options, kgo.SeedBrokers(address), kgo.DialTLSConfig(&tls.Config{
			RootCAs: ca.Pool(),
			// Unlike Certificates, this also sends a certificate whose CA the node has not asked for.
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil },
		}))...)
		must(t, "create a client", err)
		t.Cleanup(c.Close)
		return c
	}
	expectLogin := func(clientID, want string) {
		t.Helper()
		c := n.connections(clientID)
		if len(c) == 0 || c[0].Mechanism+" "+c[0].User+" "+c[0].VHost != want {
			t.Errorf("connections of %s: %+v, want %s", clientID, c, want)
		}
	}

	c := connect(ca, "app", kgo.ClientID("certificate"))
	must(t, "produce", produceOrder(t, c, "from franz-go"))
	expectLogin("certificate", "EXTERNAL app /")
	c.AddConsumeTopics("orders")
	if err := c.PollFetches(limited(t)).Err(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("consume without the read permission: %v", err)
	}

	cert, key = issue(ca, "app")
	kcat := exec.CommandContext(limited(t), "kcat", "-P", "-b", address, "-t", "orders", "-X", "security.protocol=SSL",
		"-X", "ssl.ca.location="+ca.File, "-X", "ssl.certificate.location="+cert, "-X", "ssl.key.location="+key)
	kcat.Stdin = strings.NewReader("from kcat\n")
	out, err := kcat.CombinedOutput()
	must(t, "produce with kcat: "+string(out), err)
	n.await(n.api+"/api/queues/%2F/orders", `"committed_offset":1`)

	withSASL := kgo.SASL(plain.Auth{User: "v:guest", Pass: "guest"}.AsMechanism())
	must(t, "log in with SASL and a certificate", ping(t, connect(ca, "app", kgo.ClientID("both"), withSASL)))
	expectLogin("both", "PLAIN guest v")

	// Neither client may fall back to the anonymous login.
	if ping(t, connect(ca, "unknown")) == nil {
		t.Error("the certificate of an unknown user was accepted")
	}
	if ping(t, connect(servertest.NewAuthority(t, "other"), "app")) == nil {
		t.Error("the certificate of another CA was accepted")
	}
}

// tokenLifetime is long enough for a login on a loaded machine.
const tokenLifetime = 10 * time.Second

// TestTokenExpiresDuringFetch checks that a consumer loses its connection although it sends no request.
func TestTokenExpiresDuringFetch(t *testing.T) {
	n := startAccessNode(t, "")
	admin := n.client("v:guest", "guest")
	must(t, "produce", produceOrder(t, admin, "before"))
	token := n.token(tokenLifetime, "read:v/orders")
	c := n.client("v:ann", token, kgo.ClientID("expiring"), kgo.ConsumeTopics("orders"), kgo.FetchMaxWait(time.Minute))
	must(t, "consume", c.PollFetches(limited(t)).Err())
	n.awaitClosed("expiring")
	n.awaitLog("credential expired")
	if err := ping(t, n.client("v:ann", token)); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		t.Errorf("log in with the expired token: %v", err)
	}
}

// TestTokenIsRenewed lets franz-go re-authenticate (KIP-368) while it produces.
func TestTokenIsRenewed(t *testing.T) {
	n := startAccessNode(t, "")
	var narrowed atomic.Bool
	c, err := kgo.NewClient(kgo.SeedBrokers(n.kafka), kgo.SASL(plain.Plain(func(context.Context) (plain.Auth, error) {
		scope := map[bool]string{false: "write:v/orders", true: "read:v/orders"}[narrowed.Load()]
		return plain.Auth{User: "v:ann", Pass: n.token(tokenLifetime, scope)}, nil
	})))
	must(t, "create a client", err)
	defer c.Close()
	must(t, "produce", produceOrder(t, c, "first"))
	first := n.connections("kgo")
	// A loaded machine can make the client miss the last second of a token, so any token may be the renewed one.
	eventually(t, "a connection outlives its token", func() error {
		for end := time.Now().Add(tokenLifetime + time.Second); time.Now().Before(end); {
			time.Sleep(20 * time.Millisecond)
			must(t, "produce", produceOrder(t, c, "next"))
		}
		before := first
		first = n.connections("kgo")
		if !slices.ContainsFunc(first, func(c connection) bool { return slices.Contains(before, c) }) {
			return fmt.Errorf("%+v have replaced %+v", first, before)
		}
		return nil
	})
	narrowed.Store(true)
	eventually(t, "the scopes of the new token apply", func() error {
		if err := produceOrder(t, c, "next"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return fmt.Errorf("produce: %v", err)
		}
		return nil
	})
}

// TestTokenDoesNotFallBackToTheDefaultVHost covers a backend that ignores the user name. A client whose virtual
// host is misspelt or deleted must not continue in another one.
func TestTokenDoesNotFallBackToTheDefaultVHost(t *testing.T) {
	n := startAccessNode(t, "")
	token := n.token(time.Hour, "read:*/*")
	must(t, "log in to v", ping(t, n.client("v:ann", token)))
	must(t, "log in without a virtual host", ping(t, n.client("any", token)))
	must(t, "log in as a user with colons", ping(t, n.client("urn:ann", n.tokenOf("urn:ann", time.Hour, "read:*/*"))))
	n.call("DELETE", "vhosts/v", "")
	if err := ping(t, n.client("v:ann", token)); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		t.Errorf("log in to the deleted virtual host: %v", err)
	}
}

// TestAccessIsWithdrawn withdraws the access of a producer, and of a group member that waits in a Fetch.
func TestAccessIsWithdrawn(t *testing.T) {
	for name, c := range map[string]struct {
		method, path, body string
		want               error
	}{
		"permissions changed": {"PUT", "permissions/v/app", `{"configure": "", "write": "", "read": ""}`,
			kerr.TopicAuthorizationFailed},
		"permissions cleared": {"DELETE", "permissions/v/app", "", kerr.TopicAuthorizationFailed},
		"user deleted":        {"DELETE", "users/app", "", kerr.SaslAuthenticationFailed},
		"vhost deleted":       {"DELETE", "vhosts/v", "", kerr.SaslAuthenticationFailed},
	} {
		t.Run(name, func(t *testing.T) {
			n := startAccessNode(t, "")
			producer := n.client("v:app", password, kgo.ClientID("app"), kgo.RecordRetries(3), kgo.DisableIdempotentWrite())
			member := n.client("v:app", password, kgo.ClientID("app"), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("orders"),
				kgo.DisableAutoCommit(), kgo.FetchMaxWait(time.Minute), kgo.SessionTimeout(10*time.Second))
			must(t, "produce", produceOrder(t, producer, "before"))
			must(t, "consume", member.PollFetches(limited(t)).Err())
			must(t, "commit", member.CommitUncommittedOffsets(limited(t)))
			n.await(n.metrics+"/metrics", `{api="Fetch"} 2`)

			n.call(c.method, c.path, c.body)
			wantOffset := int64(1)
			if c.want == kerr.SaslAuthenticationFailed {
				n.awaitClosed("app")
			}
			if name == "vhost deleted" { // its successor must inherit neither the member nor the offset
				n.call("PUT", "users/app", `{"password": "changed", "tags": ""}`) // keeps the clients out
				n.createVHost()
				wantOffset = -1
			}
			if err := produceOrder(t, producer, "refused"); !errors.Is(err, c.want) {
				t.Errorf("produce: %v, want %v", err, c.want)
			}
			must(t, "produce as the administrator", produceOrder(t, n.client("v:guest", "guest"), "secret"))
			fetches := member.PollFetches(limited(t))
			if err := fetches.Err(); fetches.NumRecords() > 0 ||
				!errors.Is(err, c.want) && !errors.Is(err, kerr.GroupAuthorizationFailed) {
				t.Errorf("consume: %d records and %v, want %v", fetches.NumRecords(), err, c.want)
			}
			if member.CommitRecords(limited(t), &kgo.Record{Topic: "orders", Offset: 1}) == nil {
				t.Error("a commit was accepted")
			}
			if got := n.committed(); got != wantOffset {
				t.Errorf("the committed offset is %d, want %d", got, wantOffset)
			}
			n.await(n.api+"/api/leveret/kafka/groups/v/g", map[int64]string{1: `"Empty"`, -1: "Not Found"}[wantOffset])
		})
	}
}

// TestConnectionLimits checks that each limit refuses a second connection until the first has closed.
func TestConnectionLimits(t *testing.T) {
	for name, c := range map[string]struct{ config, path, logged string }{
		"user":     {"", "user-limits/app/max-connections", "user connection limit (1) is reached"},
		"vhost":    {"", "vhost-limits/v/max-connections", "connection limit (1) is reached"},
		"node":     {"connection_max = 1", "", "node connection limit (1) is reached"},
		"protocol": {"kafka.max_connections = 1", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := startAccessNode(t, c.config)
			if c.path != "" {
				n.call("PUT", c.path, `{"value": 1}`)
			}
			first, second := n.client("v:app", password), n.client("v:app", password)
			must(t, "open the first connection", ping(t, first))
			if err := ping(t, second); err == nil || errors.Is(err, kerr.SaslAuthenticationFailed) != (c.logged != "") {
				t.Errorf("the second connection: %v", err)
			}
			n.awaitLog(c.logged)
			first.Close()
			eventually(t, "the second client connects", func() error { return ping(t, second) })
		})
	}
}

func TestOperatorListsAndClosesConnections(t *testing.T) {
	n := startAccessNode(t, "")
	c := n.client("v:app", password, kgo.ClientID("billing"))
	for way, closeConnection := range map[string]func(name string){
		"HTTP API":         func(name string) { n.call("DELETE", "connections/"+url.PathEscape(name), "") },
		"HTTP API by user": func(string) { n.call("DELETE", "connections/username/app", "") },
		"CLI": func(name string) {
			for line := range strings.Lines(n.ctl("-s", "list_connections", "pid", "name")) {
				if pid, listed, _ := strings.Cut(strings.TrimSpace(line), "\t"); listed == name {
					n.ctl("close_connection", pid, "test")
				}
			}
		},
		"CLI by user":  func(string) { n.ctl("close_all_user_connections", "app", "test") },
		"CLI by vhost": func(string) { n.ctl("close_all_connections", "--vhost", "v", "test") },
	} {
		eventually(t, "the client connects", func() error { return ping(t, c) })
		listed := n.connections("billing")
		if len(listed) != 1 || listed[0] != (connection{listed[0].Name, "Kafka", "app", "v", "billing", "PLAIN"}) {
			t.Fatalf("before %s: the connections are %+v", way, listed)
		}
		got := n.ctl("-s", "list_connections", "user", "vhost", "protocol", "state", "client_properties")
		if !strings.HasPrefix(got, "app\tv\tKafka\trunning\t") || !strings.Contains(got, "billing") {
			t.Errorf("list_connections prints %q", got)
		}
		closeConnection(listed[0].Name)
		n.awaitClosed("billing")
	}
}
