//go:build unix

package program

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// tunedNode is an in-memory node that was configured by a file.
type tunedNode struct {
	*server.Server
	t *testing.T
}

func startTuned(t *testing.T, text string) tunedNode {
	t.Helper()
	so, err := loadServerOptions(t, ephemeralPorts+text, nil)
	if err != nil {
		t.Fatal(err)
	}
	so.DataDir, so.ControlSocket, so.Cluster = "", "", server.Cluster{}
	so.HTTP, so.Metrics = "127.0.0.1:0", "127.0.0.1:0"
	s, err := server.Start(t.Context(), so)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown(t.Context()) }) // the cancelled context skips the grace period
	return tunedNode{s, t}
}

func (n tunedNode) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// request returns the status and the body of the response as one string.
func (n tunedNode) request(method, address, body string) (string, *http.Response) {
	n.t.Helper()
	c := apitest.Client{URL: "http://guest:guest@", HTTP: http.DefaultClient} // with keep-alive and compression
	r := c.With("Content-Type", "application/json").Send(n.t, method, address, body)
	return r.Status + " " + r.Text, r.Response
}

func (n tunedNode) expect(method, address, body string, parts ...string) {
	n.t.Helper()
	got, _ := n.request(method, address, body)
	for _, part := range parts {
		if !strings.Contains(got, part) {
			n.t.Errorf("%s %s: the response lacks %s: %.2000s", method, address, part, got)
		}
	}
}

func isPreconditionFailed(err error) bool {
	var e *amqp.Error
	return errors.As(err, &e) && e.Code == amqp.PreconditionFailed
}

func TestRelaxedRedeclare(t *testing.T) {
	for _, relaxed := range []bool{true, false} {
		n := startTuned(t, fmt.Sprint("quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = ", relaxed))
		declare := func(args amqp.Table) error {
			_, err := client.Open(t, n.URL()).QueueDeclare("q", true, false, false, false, args)
			return err
		}
		n.check(declare(amqp.Table{"x-queue-type": "quorum", "x-expires": 60000, "x-delivery-limit": 3}))
		err := declare(amqp.Table{"x-queue-type": "classic", "x-expires": 60000, "x-max-priority": 5})
		if (err == nil) != relaxed {
			t.Errorf("relaxed %t: %v", relaxed, err)
		}
		for _, args := range []amqp.Table{{"x-queue-type": "classic"}, {"x-queue-type": "quorum", "x-expires": 60000}} {
			if err := declare(args); !isPreconditionFailed(err) {
				t.Errorf("relaxed %t, %v: %v, want 406", relaxed, args, err)
			}
		}
	}
}

// TestInterceptors also checks that a headers exchange routes by the added header.
func TestInterceptors(t *testing.T) {
	for _, overwrite := range []bool{true, false} {
		n := startTuned(t, fmt.Sprintf("node_name = n@h\nmessage_interceptors.incoming.set_header_timestamp.overwrite = %t\n"+
			"message_interceptors.incoming.set_header_routing_node.overwrite = %[1]t", overwrite))
		ch, start := client.Open(t, n.URL()), time.Now().Truncate(time.Second)
		_, err := ch.QueueDeclare("q", true, false, false, false, nil)
		n.check(errors.Join(err, ch.QueueBind("q", "", "amq.match", false, amqp.Table{"timestamp_in_ms": nil})))
		ch.Send("amq.match", "", amqp.Publishing{})
		ch.Send("", "q", amqp.Publishing{Timestamp: time.Unix(1, 0),
			Headers: amqp.Table{"x-routed-by": "forged", "timestamp_in_ms": int64(1), "other": "kept"}})
		for _, stamped := range []bool{true, overwrite} {
			d, ok, err := ch.Get("q", true)
			ms, _ := d.Headers["timestamp_in_ms"].(int64)
			if err != nil || !ok || (d.Headers["x-routed-by"] == "n@h") != stamped ||
				(ms >= start.UnixMilli()) != stamped || d.Timestamp.Before(start) == stamped ||
				d.Exchange == "" && d.Headers["other"] != "kept" {
				t.Errorf("overwrite %t: %v, %v, %v", overwrite, err, d.Timestamp, d.Headers)
			}
		}
	}
}

func TestTransactionMessageLimit(t *testing.T) {
	n := startTuned(t, "channel_tx_message_max = 2")
	ch := client.Open(t, n.URL())
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	n.check(ch.Tx())
	for _, count := range []int{2, 2, 3} {
		for range count {
			ch.Send("", "none", amqp.Publishing{})
		}
		if err := ch.TxCommit(); (err == nil) != (count == 2) {
			t.Fatalf("%d messages: %v", count, err)
		}
	}
	if err := <-closed; !isPreconditionFailed(err) || !strings.Contains(err.Reason, "channel_tx_message_max") {
		t.Error(err)
	}
}

func TestConsumerTimeoutResponse(t *testing.T) {
	for response, level := range map[string]string{"notify_consumer": "3.13", "close_channel": "4.3"} {
		n := startTuned(t, "consumer_timeout = 1\ncompatibility = "+level+"\nconsumer_timeout_response = "+response)
		ch := client.Open(t, n.URL())
		closed := ch.NotifyClose(make(chan *amqp.Error, 1))
		_, err := ch.QueueDeclare("q", true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
		n.check(errors.Join(err, ch.Channel.Publish("", "q", false, false, amqp.Publishing{})))
		deliveries := ch.Deliveries("q", false)
		for range deliveries { // ends with the consumer or the channel
		}
		if response == "close_channel" {
			if err := <-closed; !isPreconditionFailed(err) {
				t.Errorf("%s: %v, want 406", response, err)
			}
		} else if _, ok, err := ch.Get("q", true); !ok {
			t.Errorf("%s: the message was not requeued: %v", response, err)
		}
	}
}

func TestInitialFrameMax(t *testing.T) {
	for text, accepted := range map[string]bool{"initial_frame_max = 64KB": true, "initial_frame_max = 1GB": false} {
		c, err := amqp.DialConfig(startTuned(t, text+"\nhandshake_timeout = 60000").URL(),
			amqp.Config{Properties: amqp.Table{"token": strings.Repeat("x", 20000)}})
		if (err == nil) != accepted {
			t.Errorf("%s: %v", text, err)
		}
		if err == nil {
			_ = c.Close()
		}
	}
}

func TestGlobalParameterLimits(t *testing.T) {
	n := startTuned(t, "runtime_parameters.global.max_name_length = 4\nruntime_parameters.global.max_value_size = 4\n"+
		"cluster_name = longer than the limit")
	api := n.HTTPAddr() + "/api/"
	n.expect("PUT", api+"global-parameters/four", `{"value":"12"}`, "201")
	n.expect("PUT", api+"global-parameters/four", `{"value":"123"}`, "400", "max_value_size")
	n.expect("PUT", api+"global-parameters/longer", `{"value":1}`, "400", "max_name_length")
	n.expect("POST", api+"definitions", `{"global_parameters":[{"name":"longer","value":1},{"name":"ok","value":1}]}`)
	n.expect("GET", api+"global-parameters/longer", "", "404")
	n.expect("GET", api+"global-parameters/ok", "", "200")
}

func TestTagsAndHostNames(t *testing.T) {
	n := startTuned(t, "product.name = Own\ncluster_tags.env = test\nnode_tags.rack = 7\nreverse_dns_lookups = true")
	n.expect("GET", n.HTTPAddr()+"/api/overview", "", `"product_name":"Own"`, `"cluster_tags":{"env":"test"}`,
		`"node_tags":{"rack":"7"}`)
	client.Open(t, n.URL())
	names, err := net.LookupAddr("127.0.0.1") // from the hosts file
	n.check(err)
	for _, list := range []string{"connections", "channels"} {
		n.expect("GET", n.HTTPAddr()+"/api/"+list, "", `"peer_host":"`+strings.TrimSuffix(names[0], ".")+`"`)
	}
}

func TestHTTPListenerSettings(t *testing.T) {
	n := startTuned(t, "prometheus.tcp.compress = false\nprometheus.tcp.max_keepalive = 2\n"+
		"management.tcp.idle_timeout = 50")
	for _, last := range []bool{false, true} {
		if _, resp := n.request("GET", n.MetricsAddr()+"/metrics", ""); resp.Uncompressed || resp.Close != last {
			t.Errorf("compressed: %t, closed: %t", resp.Uncompressed, resp.Close)
		}
	}
	impatient := startTuned(t, "management.tcp.request_timeout = 50")
	for address, start := range map[string]string{
		impatient.HTTPAddr(): "GET /",
		n.HTTPAddr():         "PUT /api/vhosts/v HTTP/1.1\r\nHost: h\r\nAuthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{",
	} {
		c, err := net.Dial("tcp", address)
		n.check(err)
		defer c.Close()
		_, err = io.WriteString(c, start)
		n.check(errors.Join(err, c.SetDeadline(time.Now().Add(9*time.Second)))) // below both defaults
		if _, err := io.ReadAll(c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the connection stayed open after %q", start)
		}
	}
}

func TestTLSGroupsAndResumption(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("server", x509.Certificate{})
	for _, reuse := range []bool{true, false} {
		n := startTuned(t, fmt.Sprintf("listeners.ssl.1 = 127.0.0.1:0\nssl_options.certfile = %s\nssl_options.keyfile = %s\n"+
			"ssl_options.supported_groups.1 = secp384r1mlkem1024\n"+
			"ssl_options.reuse_sessions = %t", cert, key, reuse))
		c, err := tls.Dial("tcp", n.Addrs("amqp")[1], &tls.Config{RootCAs: a.Pool()})
		n.check(err)
		if group := c.ConnectionState().CurveID; group != tls.SecP384r1MLKEM1024 {
			t.Errorf("TLS 1.3 used %v", group)
		}
		_ = c.Close()
		// TLS 1.2 does not have that group, and sends the session ticket within the handshake.
		o := &tls.Config{RootCAs: a.Pool(), ClientSessionCache: tls.NewLRUClientSessionCache(1),
			MaxVersion: tls.VersionTLS12}
		for _, resumes := range []bool{false, reuse} {
			c, err := tls.Dial("tcp", n.Addrs("amqp")[1], o)
			n.check(err)
			if s := c.ConnectionState(); s.DidResume != resumes {
				t.Errorf("reuse_sessions %t: resumed %t", reuse, s.DidResume)
			}
			_ = c.Close()
		}
	}
}

// TestStartupMessages checks the message of the day and the startup delay, and that neither an
// invalid value nor an unusable log output prevents startup.
func TestStartupMessages(t *testing.T) {
	motd := filepath.Join(t.TempDir(), "motd")
	if err := os.WriteFile(motd, []byte("Property of the shop\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := startNode(t, ephemeralPorts+"motd_file = "+motd+"\nlisteners.startup_delay = 3600\n"+
		"channel_tx_message_max = many\nmanagement.http_log_dir = "+motd)
	r.await("[info] <0.1.0> Property of the shop")
	r.await(":6: channel_tx_message_max is invalid, so the default applies")
	r.await("[error] <0.1.0> configuration: management.http_log_dir is ignored")
	r.await("waiting before opening the client listeners")
	r.stop()
	r.await("SIGTERM received")
	if err := <-r.err; err != nil || strings.Contains(strings.Join(r.seen, "\n"), "started TCP listener") {
		t.Errorf("%v, after %q", err, r.seen)
	}
}
