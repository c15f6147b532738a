package login_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// transport is MQTT or STOMP, over TCP or WebSocket.
type transport struct {
	title     string
	addr      func(*server.Server) string
	mqtt, web bool
}

var (
	overMQTT     = transport{"MQTT", (*server.Server).MQTTAddr, true, false}
	overWebMQTT  = transport{"Web MQTT", (*server.Server).WebMQTTAddr, true, true}
	overSTOMP    = transport{"STOMP", (*server.Server).STOMPAddr, false, false}
	overWebSTOMP = transport{"Web STOMP", (*server.Server).WebSTOMPAddr, false, true}
	transports   = []transport{overMQTT, overWebMQTT, overSTOMP, overWebSTOMP}
)

// route describes what precedes the protocol on a connection.
type route struct {
	from   string // the client's address in a PROXY header
	tls    *tls.Config
	header http.Header // of the WebSocket handshake
}

// dial returns a connection that is ready for CONNECT. r may be nil.
func (via transport) dial(t *testing.T, s *server.Server, r *route) net.Conn {
	t.Helper()
	if r == nil {
		r = &route{}
	}
	nc, err := testkit.Dial(via.addr(s))
	if err == nil && r.from != "" {
		_, err = fmt.Fprintf(nc, "PROXY TCP4 %s 127.0.0.1 1000 2000\r\n", r.from)
	}
	if err == nil && r.tls != nil {
		nc = tls.Client(nc, r.tls)
	}
	if err == nil && via.web {
		nc, err = wstest.Upgrade(nc, wstest.Options{Subprotocols: []string{"mqtt", "v12.stomp"}, Header: r.header})
	}
	if err != nil {
		t.Fatal(err)
	}
	return nc
}

// logsIn reports whether a login to the default virtual host succeeds. The zero account sends no credentials.
func (via transport) logsIn(t *testing.T, s *server.Server, r *route, a account) bool {
	t.Helper()
	nc := via.dial(t, s, r)
	defer nc.Close()
	if via.mqtt {
		connect := mqttPacket{CleanStart: true, ClientID: "sensor-7", UserName: a.name, Password: a.password}
		return mqtttest.New(t, nc, mqtttest.V5).TryConnect(connect).Code == 0
	}
	c, headers := stomptest.New(t, nc), []string{"login:" + a.name, "passcode:" + a.password}
	if a.name == "" {
		headers = nil
	}
	c.Send("CONNECT", "", headers...)
	f, err := c.ReadFrame()
	if err != nil {
		t.Fatal(err)
	}
	return f.Command == "CONNECTED"
}

func addAccount(t *testing.T, s *server.Server, name string) account {
	administrator.must(t, s, "PUT", "users/"+name, `{"password": "pw", "tags": ""}`)
	administrator.must(t, s, "PUT", "permissions/%2F/"+name, `{"configure": ".*", "write": ".*", "read": ".*"}`)
	return account{name, "pw"}
}

func fromPage(origin string) http.Header { return http.Header{"Origin": {origin}} }

// A loopback user, which anonymous clients also are, is refused for a remote client and for a foreign web page.
func TestLoopbackUsersOverMQTTAndSTOMP(t *testing.T) {
	t.Parallel()
	var o server.Options
	proxied := server.Sockets{Proxy: true}
	o.MQTT.Sockets, o.WebMQTT.Sockets, o.STOMP.Sockets, o.WebSTOMP.Sockets = proxied, proxied, proxied, proxied
	s := startNode(t, o)
	ann := addAccount(t, s, "ann")
	const loopback, remote = "127.0.0.1", "192.0.2.1" // only written into the PROXY header
	rebound := http.Header{"Origin": {"http://rebound.example:15675"}, "Host": {"rebound.example:15675"}}
	for _, c := range []struct {
		route
		local bool
	}{
		{route{from: loopback}, true},
		{route{from: remote}, false},
		{route{from: loopback, header: fromPage("http://localhost:3000")}, true},
		{route{from: remote, header: fromPage("http://localhost:3000")}, false},
		{route{from: loopback, header: fromPage("https://foreign.example")}, false},
		{route{from: loopback, header: rebound}, false},
	} {
		for _, via := range transports {
			for a, want := range map[account]bool{administrator: c.local, {}: c.local, ann: true} {
				if (via.web || c.header == nil) && via.logsIn(t, s, &c.route, a) != want {
					t.Errorf("%s, %+v, user %q: allowed is not %t", via.title, c.route, a.name, want)
				}
			}
		}
	}
}

func TestBrowserCredentialsNeedTrustedOrigin(t *testing.T) {
	t.Parallel()
	const listed = "https://app.example"
	for _, allow := range [][]string{nil, {listed}} {
		var o server.Options
		o.STOMP.WebHTTPAuth, o.STOMP.RefuseAnonymous, o.WebSTOMP.AllowOrigins = true, true, allow
		s, header := startNode(t, o), fromPage(listed)
		addAccount(t, s, "ann")
		header.Set("Authorization", "Basic YW5uOnB3") // ann:pw
		if overWebSTOMP.logsIn(t, s, &route{header: header}, account{}) != (allow != nil) {
			t.Errorf("with allow_origins = %q, the login has the wrong result", allow)
		}
	}
}

func TestCertificateLoginOverMQTTAndSTOMP(t *testing.T) {
	t.Parallel()
	ca, commonName := servertest.NewAuthority(t, "ca"), frontend.CertificateName{From: "common_name"}
	o := server.Options{TLS: server.TLS{CAFile: ca.File, VerifyPeer: true, Depth: 1}}
	o.TLS.CertFile, o.TLS.KeyFile = ca.Issue("server", x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	o.Protocol.CertificateName, o.MQTT.CertificateClientID = commonName, &commonName
	o.MQTT.CertificateLogin, o.STOMP.CertificateLogin = true, true
	o.MQTT.RefuseAnonymous, o.STOMP.RefuseAnonymous = true, true
	s := startNode(t, o)
	addAccount(t, s, "sensor-7")
	other := addAccount(t, s, "other")
	with := func(name, origin string) *route {
		r := &route{tls: &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}}
		if name != "" {
			cert, err := tls.LoadX509KeyPair(ca.Issue(name, x509.Certificate{Subject: pkix.Name{CommonName: name}}))
			if err != nil {
				t.Fatal(err)
			}
			r.tls.Certificates = []tls.Certificate{cert}
		}
		if origin != "" {
			r.header = fromPage(origin)
		}
		return r
	}
	const foreign = "https://foreign.example"
	for _, via := range transports {
		for name, c := range map[string]struct {
			*route
			account
			want bool
		}{
			"its certificate":              {with("sensor-7", ""), account{}, true},
			"no certificate":               {with("", ""), account{}, false},
			"an unknown user":              {with("unknown", ""), account{}, false},
			"a wrong password":             {with("sensor-7", ""), account{"sensor-7", "wrong"}, false},
			"another client ID":            {with("other", ""), account{}, !via.mqtt},
			"a foreign page":               {with("sensor-7", foreign), account{}, !via.web},
			"a foreign page with password": {with("sensor-7", foreign), other, true},
			"a foreign page's client ID":   {with("other", foreign), other, !via.mqtt},
		} {
			if via.logsIn(t, s, c.route, c.account) != c.want {
				t.Errorf("%s with %s: allowed is not %t", via.title, name, c.want)
			}
		}
	}
}

// Neither protocol can renew a token, so an idle subscriber must be disconnected when its token expires.
func TestTokenExpiryOverMQTTAndSTOMP(t *testing.T) {
	withTokensInVirtualTime(t, func(t *testing.T, m *matrix) {
		m.reset()
		var awaitClose []func()
		for _, via := range transports {
			a := account{"", m.issuer.token("ann", 5*time.Second, "configure:v/*", "write:v/*", "read:v/*/*")}
			if via.mqtt {
				c := mqttActor{&actor{t, m, a}, via}.connect(mqttPacket{CleanStart: true, ClientID: via.title})
				c.Subscribe("key", 1)
				awaitClose = append(awaitClose, func() { c.ExpectDisconnect(0xA0) }) // maximum connect time
				continue
			}
			c := stomptest.New(t, via.dial(t, m.entry, nil)).Connect("host:v", "login:", "passcode:"+a.password)
			c.Do("SUBSCRIBE", "", "id:1", "destination:/topic/key")
			awaitClose = append(awaitClose, func() {
				c.Expect("ERROR", "message:connection_forced")
				c.ExpectClosed()
			})
		}
		for _, await := range awaitClose {
			await()
		}
	})
}

// Each backend lets a client publish only to the topic that is its client ID.
func TestClientIDInAuthorization(t *testing.T) {
	t.Parallel()
	ownTopic, err := login.CompileQuery(
		login.Tuple{login.Atom("equals"), "${routing_key}", "${variable_map.client_id}"})
	if err != nil {
		t.Fatal(err)
	}
	for name, step := range map[string]login.Step{
		"internal": onlyBackend("internal")[0], "ldap": onlyBackend("ldap")[0], "cached http": onlyBackend("cache")[0],
		"internal and http": {Authn: "internal", Authz: []string{"internal", "http"}},
	} {
		web := newAuthService(t, func(path string, form url.Values) (int, string) {
			allowed := strings.HasPrefix(form.Get("client_id"), "d") && form.Get("vhost") == "/"
			if path == "topic" {
				allowed = name != "cached http" || form.Get("routing_key") == form.Get("variable_map.client_id")
			}
			return http.StatusOK, map[bool]string{true: "allow", false: "deny"}[allowed]
		})
		s := startNode(t, server.Options{Logins: login.Options{Backends: []login.Step{step},
			Web: onlyBackend("internal"), HTTP: web.options(),
			Cache: login.Cache{Of: onlyBackend("http")[0], TTL: time.Hour},
			LDAP: login.LDAP{Servers: []string{"127.0.0.1"}, Topic: ownTopic,
				Port: mockDirectory(t, func(_, _ string) bool { return false })}}})
		ann := addAccount(t, s, "ann")
		administrator.must(t, s, "PUT", "exchanges/%2F/topic", `{"type": "topic", "durable": true}`)
		administrator.must(t, s, "PUT", "topic-permissions/%2F/ann",
			`{"exchange": "topic", "write": "^{client_id}$", "read": ""}`)
		for _, ids := range [][2]string{{"d1", "d2"}, {"d2", "d1"}, {"d|d1", "d1"}} {
			c := mqtttest.New(t, overMQTT.dial(t, s, nil), mqtttest.V5)
			c.Connect(mqttPacket{CleanStart: true, ClientID: ids[0], UserName: ann.name, Password: ann.password})
			c.Publish(mqttPacket{Topic: ids[0], QoS: 1})
			c.Send(mqttPacket{Type: mqtttest.Publish, Topic: ids[1], QoS: 1, ID: 2})
			if p := c.Next(); p.Code != mqttNotAuthorized {
				t.Errorf("%s: client %q, publishing to %q, got %v", name, ids[0], ids[1], p)
			}
			c.Close()
		}
	}
}
