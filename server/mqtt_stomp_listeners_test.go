package server_test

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
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// listenerKind is MQTT or STOMP, over TCP or WebSocket.
type listenerKind struct {
	name, tlsName string // as in the API
	subprotocol   string // empty without WebSocket
	plugin        string
}

var listenerKinds = []listenerKind{
	{"mqtt", "mqtt/ssl", "", "rabbitmq_mqtt"},
	{"stomp", "stomp/ssl", "", "rabbitmq_stomp"},
	{"http/web-mqtt", "https/web-mqtt", "mqtt", "rabbitmq_web_mqtt"},
	{"http/web-stomp", "https/web-stomp", "v12.stomp", "rabbitmq_web_stomp"},
}

// withAllListenerKinds returns options that give each kind the listener settings of w.
func withAllListenerKinds(w server.WebSocket) server.Options {
	return server.Options{HTTP: "127.0.0.1:0", WebMQTT: w, WebSTOMP: w,
		MQTT: server.MQTT{Listeners: w.Listeners, Disabled: w.Disabled, Optional: w.Optional, TLS: w.TLS,
			Sockets: w.Sockets, MaxConnections: w.MaxConnections},
		STOMP: server.STOMP{Listeners: w.Listeners, Disabled: w.Disabled, Optional: w.Optional, TLS: w.TLS,
			Sockets: w.Sockets, MaxConnections: w.MaxConnections}}
}

func (k listenerKind) dial(t *testing.T, s *server.Server) net.Conn {
	t.Helper()
	return dialKafka(t, s.Addrs(k.name)[0])
}

// logsIn reports whether a client without credentials is accepted over nc.
func (k listenerKind) logsIn(t *testing.T, nc net.Conn) bool {
	t.Helper()
	_ = nc.SetDeadline(time.Now().Add(time.Minute))
	if k.subprotocol != "" {
		ws, err := wstest.Upgrade(nc, wstest.Options{Subprotocols: []string{k.subprotocol}})
		if err != nil {
			return false
		}
		nc = ws
	}
	if strings.HasSuffix(k.name, "mqtt") {
		c := mqtttest.New(t, nc, mqtttest.V5)
		_ = c.Write(mqtttest.Packet{Type: mqtttest.Connect, CleanStart: true}.Encode(mqtttest.V5)) // Read fails too
		p, err := c.Read()
		return err == nil && p.Code == 0
	}
	c := stomptest.NewConn(nc)
	_ = c.WriteFrame("CONNECT", "", "accept-version:1.2") // ReadFrame fails too
	f, err := c.ReadFrame()
	return err == nil && f.Command == "CONNECTED"
}

func (k listenerKind) mustLogIn(t *testing.T, nc net.Conn) net.Conn {
	t.Helper()
	if !k.logsIn(t, nc) {
		t.Fatalf("%s: the client is refused", k.name)
	}
	return nc
}

// awaitEnd reads until the node has closed the connection.
func awaitEnd(t *testing.T, nc net.Conn) {
	t.Helper()
	if _, err := io.Copy(io.Discard, nc); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the connection is still open")
	}
}

func listenerNames(t *testing.T, s *server.Server) (names []string) {
	t.Helper()
	for _, l := range getJSON[struct{ Listeners []struct{ Protocol string } }](t, s, "/api/overview").Listeners {
		names = append(names, l.Protocol)
	}
	return names
}

func TestServertestServesMQTTAndSTOMP(t *testing.T) {
	t.Parallel()
	all := func(s *server.Server) string {
		return strings.Join([]string{s.MQTTURL(), s.WebMQTTURL(), s.STOMPAddr(), s.WebSTOMPURL()}, " ")
	}
	if got := all(servertest.Start(t)); strings.TrimSpace(got) != "" {
		t.Errorf("by default: %s", got)
	}
	const free = "127.0.0.1:0"
	s := servertest.Start(t, servertest.Options{MQTT: free, WebMQTT: free, STOMP: free, WebSTOMP: free})
	if want := fmt.Sprintf("mqtt://guest:guest@%s ws://%s/ws %s ws://%s/ws", s.MQTTAddr(), s.WebMQTTAddr(),
		s.Addrs("stomp")[0], s.WebSTOMPAddr()); all(s) != want {
		t.Errorf("got %s, want %s", all(s), want)
	}
	for _, k := range listenerKinds {
		k.mustLogIn(t, k.dial(t, s)).Close()
	}
}

func TestMQTTAndSTOMPCanBeSwitched(t *testing.T) {
	t.Parallel()
	s := start(t, withAllListenerKinds(server.WebSocket{Listeners: anyLoopbackPort, Disabled: true}))
	for _, k := range slices.Concat(listenerKinds, listenerKinds) {
		if err := s.SwitchListeners(t.Context(), k.plugin, true); err != nil {
			t.Fatal(err)
		}
		if got := listenerNames(t, s); len(got) != 3 || !slices.Contains(got, k.name) {
			t.Errorf("listeners %q, want AMQP, HTTP and %s", got, k.name)
		}
		nc := k.mustLogIn(t, k.dial(t, s))
		testkit.Check(t, s.SwitchListeners(t.Context(), k.plugin, false))
		awaitEnd(t, nc)
	}
}

func TestMQTTAndSTOMPInMaintenanceMode(t *testing.T) {
	t.Parallel()
	s := start(t, withAllListenerKinds(server.WebSocket{Listeners: anyLoopbackPort}))
	var open []net.Conn
	for _, k := range listenerKinds {
		open = append(open, k.mustLogIn(t, k.dial(t, s)))
	}
	s.Drain()
	for _, nc := range open {
		awaitEnd(t, nc)
	}
	if err := s.Revive(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, k := range listenerKinds {
		k.mustLogIn(t, k.dial(t, s)).Close()
	}
}

func TestMQTTAndSTOMPPortInUse(t *testing.T) {
	t.Parallel()
	w := server.WebSocket{Listeners: []server.Listener{{Addr: start(t, server.Options{}).Addr()}}}
	_, err := server.Start(t.Context(), withAllListenerKinds(w))
	if e, ok := errors.AsType[*server.ListenError](err); !ok || e.Protocol != "mqtt" {
		t.Errorf("with required listeners: %v", err)
	}
	w.Optional = true
	_, findings := fetch(t, http.DefaultClient, "GET",
		"http://"+start(t, withAllListenerKinds(w)).HTTPAddr()+"/api/leveret/attention", true, nil)
	for _, key := range []string{" mqtt.listeners", " stomp.listeners", "web_mqtt.tcp.port", "web_stomp.tcp.port"} {
		if !strings.Contains(findings, key) {
			t.Errorf("no finding names %s: %s", key, findings)
		}
	}
}

func TestMQTTAndSTOMPOverTLS(t *testing.T) {
	t.Parallel()
	w := server.WebSocket{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
		TLS: server.TLS{CertFile: "missing.pem"}}
	if err := server.Check(t.Context(), withAllListenerKinds(w)); strings.Count(fmt.Sprint(err), "missing.pem") != 4 {
		t.Errorf("Check: %v, want an error for each listener", err)
	}
	a := servertest.NewAuthority(t, "ca")
	w.TLS.CertFile, w.TLS.KeyFile = a.Issue("server", x509.Certificate{})
	s := start(t, withAllListenerKinds(w))
	for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
		if status := healthStatus(t, s, "certificate-expiration/1/days"); status != want {
			t.Errorf("the check of the certificates has the status %d, want %d", status, want)
		}
		for _, k := range listenerKinds {
			k.mustLogIn(t, tls.Client(k.dial(t, s), &tls.Config{RootCAs: a.Pool(), ServerName: "localhost"})).Close()
			if got := listenerNames(t, s); !slices.Contains(got, k.tlsName) {
				t.Errorf("listeners %q, want %s", got, k.tlsName)
			}
		}
		a.Issue("server", x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0)})
		if err := s.Reload(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestMQTTAndSTOMPBehindProxy(t *testing.T) {
	t.Parallel()
	o := withAllListenerKinds(server.WebSocket{Listeners: anyLoopbackPort, Sockets: server.Sockets{Proxy: true},
		MaxConnections: 1})
	o.LoopbackUsers = []string{}
	s := start(t, o)
	for n, k := range listenerKinds {
		through := func() net.Conn {
			nc := k.dial(t, s)
			_, _ = fmt.Fprintf(nc, "PROXY TCP4 192.0.2.7 192.0.2.1 4000 %d\r\n", n+1) // a failure refuses the client
			return nc
		}
		k.mustLogIn(t, through())
		if k.logsIn(t, through()) {
			t.Errorf("%s: a second connection exceeds the limit", k.name)
		}
		type row struct{ Name string }
		await(t, k.name+" has the client's address", func() bool {
			return slices.Contains(getJSON[[]row](t, s, "/api/connections"),
				row{fmt.Sprint("192.0.2.7:4000 -> 192.0.2.1:", n+1)})
		})
	}
}

func TestAnonymousMQTTAndSTOMPClientsCanBeRefused(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*server.Options){
		"by protocol": func(o *server.Options) { o.MQTT.RefuseAnonymous, o.STOMP.RefuseAnonymous = true, true },
		"by node":     func(o *server.Options) { o.Protocol.Anonymous.Off = true },
	} {
		o := withAllListenerKinds(server.WebSocket{Listeners: anyLoopbackPort})
		change(&o)
		s := start(t, o)
		for _, k := range listenerKinds {
			if k.logsIn(t, k.dial(t, s)) {
				t.Errorf("%s: %s accepts a client without credentials", name, k.name)
			}
		}
	}
}

func TestImportedMQTTParametersSelectTheVHost(t *testing.T) {
	t.Parallel()
	port, file := testkit.ReservePort(t), filepath.Join(t.TempDir(), "definitions.json")
	var vhosts, permissions []string
	for _, name := range []string{"by-port", "by-certificate"} {
		vhosts = append(vhosts, `{"name": "`+name+`"}`)
		permissions = append(permissions,
			`{"user": "CN=device", "vhost": "`+name+`", "configure": ".*", "write": ".*", "read": ".*"}`)
	}
	if err := os.WriteFile(file, fmt.Appendf(nil, `{"vhosts": [%s], "permissions": [%s],
		"users": [{"name": "guest", "password": "guest", "tags": "administrator"},
			{"name": "CN=device", "password": "p", "tags": ""}],
		"global_parameters": [{"name": "mqtt_port_to_vhost_mapping", "value": {"%s": "by-port"}},
			{"name": "mqtt_default_vhosts", "value": {"CN=device": "by-certificate"}}]}`,
		strings.Join(vhosts, ","), strings.Join(permissions, ","), port), 0o600); err != nil {
		t.Fatal(err)
	}
	a := servertest.NewAuthority(t, "ca")
	o := server.Options{HTTP: "127.0.0.1:0", Definitions: file, TLS: server.TLS{CAFile: a.File, VerifyPeer: true},
		MQTT: server.MQTT{Listeners: []server.Listener{{Addr: "127.0.0.1:" + port}, {Addr: "127.0.0.1:0", TLS: true}},
			CertificateLogin: true, AnonymousUser: "CN=device", AnonymousPassword: "p"}}
	o.TLS.CertFile, o.TLS.KeyFile = a.Issue("server", x509.Certificate{})
	own, err := tls.LoadX509KeyPair(a.Issue("device", x509.Certificate{}))
	if err != nil {
		t.Fatal(err)
	}
	s, k := start(t, o), listenerKinds[0]
	k.mustLogIn(t, k.dial(t, s))
	k.mustLogIn(t, tls.Client(dialKafka(t, s.Addrs("mqtt")[1]),
		&tls.Config{RootCAs: a.Pool(), ServerName: "localhost", Certificates: []tls.Certificate{own}}))
	for _, name := range []string{"by-port", "by-certificate"} {
		await(t, "a client is in "+name, func() bool {
			return len(getJSON[[]struct{}](t, s, "/api/vhosts/"+name+"/connections")) == 1
		})
	}
}

// connectWithWill connects a client whose will is retained on the topic "will".
func connectWithWill(t *testing.T, s *server.Server, delay uint32) *mqtttest.Client {
	t.Helper()
	return mqtttest.Dial(t, s.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{ClientID: "device", CleanStart: true,
		Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 600)},
		Will: &mqtttest.Packet{Topic: "will", Payload: "lost", QoS: 1, Retain: true,
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, delay)}}})
}

// expectWill waits for the will of connectWithWill, whether or not it has been published already.
func expectWill(t *testing.T, s *server.Server) {
	t.Helper()
	c := mqtttest.Dial(t, s.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{CleanStart: true})
	defer c.Close()
	c.Subscribe("will", 1)
	if p := c.Receive(); p.Payload != "lost" {
		t.Errorf("got %v", p)
	}
}

// TestWillsAreStoredAtShutdown checks that the connections end before the store of their wills closes.
func TestWillsAreStoredAtShutdown(t *testing.T) {
	t.Parallel()
	for delay := range uint32(2) {
		o := server.Options{DataDir: t.TempDir(), MQTT: server.MQTT{Listeners: anyLoopbackPort}}
		o.Protocol.CloseTimeout = time.Second // the client does not close its socket
		s := start(t, o)
		connectWithWill(t, s, delay)
		if err := s.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		expectWill(t, start(t, o))
	}
}

// TestMQTTStateOnNodesWithoutMQTT checks that a node without MQTT listeners can lead retained messages and wills.
func TestMQTTStateOnNodesWithoutMQTT(t *testing.T) {
	testkit.RunVirtual(t, testMQTTStateOnNodesWithoutMQTT)
}

func testMQTTStateOnNodesWithoutMQTT(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{})
	options[0].MQTT.Listeners = anyLoopbackPort
	nodes := startTogether(t, options)
	c := mqtttest.Dial(t, nodes[0].MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{CleanStart: true})
	c.Publish(mqtttest.Packet{Topic: "status", Payload: "ok", QoS: 1, Retain: true})
	c.Close()
	connectWithWill(t, nodes[0], 3)

	nodes[0].Drain() // disconnects the client, and moves the leaders to the other nodes
	await(t, "a node without MQTT has published the will and leads the retained messages", func() bool {
		return slices.ContainsFunc(nodes[1:], func(n *server.Server) bool {
			_, metrics := fetch(t, apiClient, "GET", "http://"+n.MetricsAddr()+"/metrics", false, nil)
			return strings.Contains(metrics, `rabbitmq_mqtt_retained_messages{vhost="/"} 2`)
		})
	})
	if err := nodes[0].Revive(t.Context()); err != nil {
		t.Fatal(err)
	}
	expectWill(t, nodes[0])
}
