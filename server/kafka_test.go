package server_test

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func dialKafka(t *testing.T, addr string) net.Conn {
	t.Helper()
	nc, err := testkit.Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	return nc
}

// askKafka sends a request without SASL, in a version that is not flexible.
func askKafka(nc net.Conn, r kmsg.Request) (kmsg.Response, error) {
	_ = nc.SetDeadline(time.Now().Add(time.Minute))
	if _, err := nc.Write(new(kmsg.RequestFormatter).AppendRequest(nil, r, 1)); err != nil {
		return nil, err
	}
	var head [8]byte
	if _, err := io.ReadFull(nc, head[:]); err != nil {
		return nil, err
	}
	body, resp := make([]byte, binary.BigEndian.Uint32(head[:])-4), r.ResponseKind()
	if _, err := io.ReadFull(nc, body); err != nil {
		return nil, err
	}
	return resp, resp.ReadFrom(body)
}

// kafkaBrokers returns the sorted addresses in Metadata, or nil if the node refuses the client.
func kafkaBrokers(nc net.Conn) (addrs []string) {
	resp, err := askKafka(nc, &kmsg.MetadataRequest{Version: 8})
	if err != nil {
		return nil
	}
	for _, b := range resp.(*kmsg.MetadataResponse).Brokers {
		addrs = append(addrs, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
	}
	slices.Sort(addrs)
	return addrs
}

func createKafkaTopic(t *testing.T, s *server.Server, name string, partitions int32, key, value string) {
	t.Helper()
	resp, err := askKafka(dialKafka(t, s.KafkaAddr()), &kmsg.CreateTopicsRequest{Version: 4,
		Topics: []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: partitions, ReplicationFactor: -1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: key, Value: &value}}}}})
	if err != nil || resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode != 0 {
		t.Fatalf("create %s: %+v, %v", name, resp, err)
	}
}

// kafkaFindings returns the texts of the findings with a code.
func kafkaFindings(t *testing.T, s *server.Server, code string) (texts []string) {
	t.Helper()
	for _, f := range getJSON[[]struct{ Code, Text string }](t, s, "/api/leveret/attention") {
		if f.Code == code {
			texts = append(texts, f.Text)
		}
	}
	return texts
}

func TestKafkaLoginWithoutSASL(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, level string
		allow       *bool
		anonymous   amqp.Anonymous
		mechanisms  []string
		password    string // of guest
		from        string
		in          bool
	}{
		{name: "default", in: true},
		{name: "default from another host", from: "192.0.2.1"},
		{name: "default without an anonymous user", anonymous: amqp.Anonymous{Off: true}},
		{name: "default with listed mechanisms", mechanisms: []string{"PLAIN"}},
		{name: "default after a password change", password: "secret"},
		{name: "default with secret credentials", password: "secret", anonymous: amqp.Anonymous{Password: "secret"}},
		{name: "allowed with secret credentials", password: "secret", anonymous: amqp.Anonymous{Password: "secret"},
			allow: new(true), in: true},
		{name: "default of 4.3", level: "4.3", in: true},
		{name: "allowed", allow: new(true), in: true},
		{name: "forbidden", level: "4.3", allow: new(false)},
		{name: "no anonymous user", allow: new(true), anonymous: amqp.Anonymous{Off: true}},
		{name: "wrong password", allow: new(true), anonymous: amqp.Anonymous{Password: "wrong"}},
		{name: "guest from another host", allow: new(true), from: "192.0.2.1"},
	} {
		s := start(t, server.Options{Compatibility: c.level,
			FirstBoot: broker.FirstBoot{Users: []broker.FirstUser{{Name: "guest", Password: cmp.Or(c.password, "guest")}}},
			Protocol:  amqp.Options{Anonymous: c.anonymous, Mechanisms: c.mechanisms, SilentClose: 1},
			Kafka: server.Kafka{Listeners: anyLoopbackPort, AllowAnonymous: c.allow,
				Sockets: server.Sockets{Proxy: c.from != ""}}})
		nc := dialKafka(t, s.KafkaAddr())
		if c.from != "" {
			_, _ = io.WriteString(nc, "PROXY TCP4 "+c.from+" 192.0.2.2 1000 9092\r\n") // a failure refuses the client
		}
		if in := kafkaBrokers(nc) != nil; in != c.in {
			t.Errorf("%s: logged in: %t", c.name, in)
		}
	}
}

func TestKafkaCanBeSwitched(t *testing.T) {
	t.Parallel()
	s := start(t, server.Options{HTTP: "127.0.0.1:0",
		Kafka: server.Kafka{Listeners: anyLoopbackPort, Disabled: true, AllowAnonymous: new(true)}})
	expectOpen := func(when string, open bool) {
		t.Helper()
		healthy := healthStatus(t, s, "protocol-listener/kafka") == http.StatusOK
		if healthy != open || (s.KafkaAddr() != "") != open {
			t.Fatalf("%s: the address is %q, and the health check passes: %t", when, s.KafkaAddr(), healthy)
		}
	}
	for range 2 {
		expectOpen("while disabled", false)
		if err := s.SwitchListeners(t.Context(), "leveret_kafka", true); err != nil {
			t.Fatal(err)
		}
		expectOpen("while enabled", true)
		nc := dialKafka(t, s.KafkaAddr())
		if got := kafkaBrokers(nc); !slices.Equal(got, s.Addrs("kafka")) {
			t.Errorf("Metadata lists %v", got)
		}
		testkit.Check(t, s.SwitchListeners(t.Context(), "leveret_kafka", false))
		await(t, "the connection is closed", func() bool { return kafkaBrokers(nc) == nil })
	}
}

// TestKafkaAdvertisesTheClientsAddress checks that a local client of a standalone node stays on the
// loopback interface, although the node has another name.
func TestKafkaAdvertisesTheClientsAddress(t *testing.T) {
	t.Parallel()
	s := start(t, server.Options{NodeName: "n@elsewhere.invalid",
		Kafka: server.Kafka{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}, {Addr: "127.0.0.1:0"}}, AllowAnonymous: new(true)}})
	for _, addr := range s.Addrs("kafka") {
		if got := kafkaBrokers(dialKafka(t, addr)); !slices.Equal(got, []string{addr}) {
			t.Errorf("Metadata at %s lists %v", addr, got)
		}
	}
}

func TestKafkaOverTLS(t *testing.T) {
	t.Parallel()
	a := servertest.NewAuthority(t, "ca")
	o := server.Options{HTTP: "127.0.0.1:0", Kafka: server.Kafka{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
		TLS: server.TLS{CertFile: "missing.pem"}, AllowAnonymous: new(true), AdvertisedTLSHost: "other.invalid", AdvertisedTLSPort: 7}}
	if err := server.Check(t.Context(), o); err == nil || !strings.Contains(err.Error(), "missing.pem") {
		t.Errorf("Check: %v, want an error about the certificate", err)
	}
	o.Kafka.TLS.CertFile, o.Kafka.TLS.KeyFile = a.Issue("server", x509.Certificate{})
	s := start(t, o)
	nc := tls.Client(dialKafka(t, s.KafkaAddr()), &tls.Config{RootCAs: a.Pool(), ServerName: "localhost"})
	if got := kafkaBrokers(nc); !slices.Equal(got, []string{"other.invalid:7"}) {
		t.Errorf("Metadata lists %v", got)
	}
	if got := kafkaFindings(t, s, "kafka_address"); len(got) != 1 || !strings.Contains(got[0], "not other.invalid") {
		t.Errorf("findings: %q", got)
	}
	if status := healthStatus(t, s, "certificate-expiration/1/days"); status != http.StatusServiceUnavailable {
		t.Errorf("a certificate for one hour: status %d", status)
	}
	a.Issue("server", x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0)})
	if err := s.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	if status := healthStatus(t, s, "certificate-expiration/1/days"); status != http.StatusOK {
		t.Errorf("a certificate for one year: status %d", status)
	}
}

// TestKafkaFindingsInCluster has two nodes with the same advertised address, and one without the plugin.
func TestKafkaFindingsInCluster(t *testing.T) { testkit.RunVirtual(t, testKafkaFindingsInCluster) }

func testKafkaFindingsInCluster(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{})
	for i := range 2 {
		options[i].Kafka = server.Kafka{Listeners: anyLoopbackPort, AllowAnonymous: new(true),
			AdvertisedHost: "lb.invalid", AdvertisedPort: 9092}
	}
	nodes := startTogether(t, options)
	for _, n := range nodes[:2] {
		nc := dialKafka(t, n.KafkaAddr())
		await(t, "Metadata lists both listeners", func() bool { return len(kafkaBrokers(nc)) == 2 })
	}
	await(t, "all nodes are members", func() bool { return len(getJSON[[]struct{}](t, nodes[0], "/api/nodes")) == 3 })
	createKafkaTopic(t, nodes[0], "events", 6, "cleanup.policy", "compact")
	for code, want := range map[string]string{"kafka_address": "is lb.invalid:9092, but",
		"kafka_listener": "node " + options[2].NodeName + " leads streams but has no open Kafka listener"} {
		await(t, "the cluster reports "+code+" once", func() bool {
			got := kafkaFindings(t, nodes[2], code)
			return len(got) == 1 && strings.Contains(got[0], want)
		})
	}
}
