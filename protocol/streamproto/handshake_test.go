package streamproto_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func TestHandshake(t *testing.T) {
	n := startNodeWith(t, broker.Options{}, streamproto.Options{
		Mechanisms: []string{"AMQPLAIN", "PLAIN", "EXTERNAL", "ANONYMOUS"},
		Advertised: streamproto.Address{Host: "broker.example"},
	})
	c := dial(t, n.addr)
	server := c.call(c.request(wire.PeerProperties).Properties(properties("connection_name", "app"))).is(wire.OK)
	testkit.Equal(t, "version", server.Properties().Get("version"), "4.3.0")
	offered := c.call(c.request(wire.SASLHandshake)).is(wire.OK).Texts()
	testkit.Equal(t, "mechanisms", strings.Join(offered, " "), "PLAIN ANONYMOUS")
	testkit.Check(t, c.authenticate("ANONYMOUS", "").is(wire.OK).Finish())
	tune := c.next(wire.Tune)
	testkit.Equal(t, "frame size", tune.Uint32(), 1<<20)
	testkit.Equal(t, "heartbeat", tune.Uint32(), 60)
	c.send(command(wire.Tune).Uint32(0).Uint32(30))
	opened := c.call(c.request(wire.Open).Text("/")).is(wire.OK).Properties()
	_, port, _ := net.SplitHostPort(n.addr)
	testkit.Equal(t, "advertised address", opened.Get("advertised_host")+":"+opened.Get("advertised_port"), "broker.example:"+port)

	v := n.view(c)
	name, _ := v.Properties.Get("connection_name")
	if v.Protocol != "stream" || v.User != "guest" || v.Mechanism != "ANONYMOUS" || name != "app" ||
		v.FrameMax != 1<<20 || v.Heartbeat != 30*time.Second {
		t.Errorf("the connection is listed as %+v", v)
	}
	versions := c.call(c.request(wire.ExchangeCommandVersions).Count(0)).is(wire.OK).Versions()
	testkit.Equal(t, "versions of Publish", versions[1], wire.VersionRange{Key: wire.Publish, Min: 1, Max: 2})
	c.close()
	testkit.Equal(t, "listed after Close", n.view(c), nil)
}

// remoteListener makes its clients appear to be on another machine.
type remoteListener struct{ net.Listener }

type remoteConn struct{ net.Conn }

func (l remoteListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	return remoteConn{nc}, err
}

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

func TestRefusedLogins(t *testing.T) {
	n := startNode(t)
	remote := n.serve(n.server.Acceptor, remoteListener{listen(t)})
	for _, test := range []struct {
		addr, mechanism, data string
		code                  wire.Code
	}{
		{n.addr, "PLAIN", plain("guest", "wrong"), wire.AuthenticationFailure},
		{n.addr, "PLAIN", "guest", wire.SASLError},
		{n.addr, "EXTERNAL", "", wire.SASLMechanismNotSupported},
		{remote, "PLAIN", plain("guest", "guest"), wire.AuthenticationLoopback},
	} {
		c := dial(t, test.addr)
		c.authenticate(test.mechanism, test.data).is(test.code)
		c.expectDisconnect()
		testkit.Equal(t, "count of "+test.code.String(), n.registry.Counters().Stream.Errors[test.code].Load(), 1)
	}
	c := dial(t, n.addr)
	c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
	c.open("missing", 0).is(wire.VirtualHostAccessFailure)
	c.expectDisconnect()
}

func TestCommandsNeedLogin(t *testing.T) {
	n := startNode(t)
	for _, f := range []wire.Frame{
		command(wire.Open).Uint32(1).Text("/"), command(wire.Tune).Uint64(0), command(wire.Delete).Uint32(1).Text("s"),
		publishFrame(0, 1, "m"), credit(0, 1), storeOffset("app", "s", 1),
	} {
		c := dial(t, n.addr)
		c.send(f)
		c.expectClose(wire.UnknownFrame)
	}
	c := dial(t, n.addr)
	c.write([]byte{0, 0, 0x20, 1})
	c.expectClose(wire.FrameTooLarge)
}

func TestCertificateLogin(t *testing.T) {
	n := startNodeWith(t, broker.Options{}, streamproto.Options{
		Mechanisms: []string{"PLAIN", "EXTERNAL"}, CertificateName: frontend.CertificateName{From: "common_name"},
		AdvertisedTLS: streamproto.Address{Host: "tls.example", Port: 5551},
	})
	n.setUser("app", "", "", ".*")
	ca := servertest.NewAuthority(t, "CA")
	cert, err := tls.LoadX509KeyPair(ca.Issue("app", x509.Certificate{}))
	testkit.Check(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: ca.Pool(), ServerName: "localhost",
		ClientCAs: ca.Pool(), ClientAuth: tls.RequireAndVerifyClientCert}
	c := dial(t, n.serve(n.server.Acceptor, tls.NewListener(listen(t), config)))
	c.nc = tls.Client(c.nc, config)
	c.authenticate("EXTERNAL", "").is(wire.OK)
	c.open("/", 0).is(wire.OK)
	testkit.Equal(t, "user", n.view(c).User, "app")
	testkit.Equal(t, "leader", c.metadata("s")["s"].leader, streamproto.Address{Host: "tls.example", Port: 5551})
	c.close()
}

// TestInitialFrameMax logs in with a secret that exceeds the default limit, as a token can.
func TestInitialFrameMax(t *testing.T) {
	t.Parallel()
	o := server.Options{DataDir: t.TempDir(), Logger: quiet,
		Stream: server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}}}
	o.Protocol.InitialFrameMax = 100 << 10
	s := nodetest.Start(t, o)
	c := dial(t, s.StreamAddr())
	c.authenticate("PLAIN", plain("guest", strings.Repeat("x", 90<<10))).is(wire.AuthenticationFailure)
	c.nc.Close()
	c = dial(t, s.StreamAddr())
	c.write(binary.BigEndian.AppendUint32(nil, 101<<10))
	c.expectClose(wire.FrameTooLarge)
}

func TestHandshakeTimeout(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	impatient := streamproto.New(streamproto.Options{Broker: n.broker, Logger: quiet,
		Timeouts: frontend.Timeouts{Handshake: 1}})
	dial(t, n.serve(impatient.Acceptor, listen(t))).expectDisconnect()
}

func TestHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualNode(t, broker.Options{}, streamproto.Options{}).dial()
		c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
		c.open("/", 1).is(wire.OK)
		c.next(wire.Heartbeat)
		c.expectDisconnect() // the client sends none
	})
}

// tokens is an authentication backend. A password that is a number is a token which expires after
// that many milliseconds. Other passwords do not expire.
type tokens struct {
	blocked chan struct{} // if not nil, a permission check for the stream "slow" waits for it
}

func (b tokens) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	k := &token{backend: b}
	return broker.NewExternalUser(a.User, nil, k), k.Renew(context.Background(), a.Password)
}

func (tokens) ClearCache() {}
func (tokens) Close()      {}

type token struct {
	backend  tokens
	expires  atomic.Pointer[time.Time]
	readOnly atomic.Bool
}

func (k *token) NonBlocking() bool    { return false }
func (k *token) ExpiresAt() time.Time { return *k.expires.Load() }

func (k *token) Authorize(ctx context.Context, q broker.AccessRequest) error {
	if q.Name == "slow" {
		select {
		case <-k.backend.blocked:
		case <-ctx.Done():
		}
	}
	if q.Permission == "write" && k.readOnly.Load() {
		return errors.New("the token is read-only")
	}
	return nil
}

func (k *token) Renew(_ context.Context, secret string) error {
	var expires time.Time
	if ms, err := strconv.Atoi(secret); err == nil {
		expires = time.Now().Add(time.Duration(ms) * time.Millisecond)
	}
	k.expires.Store(&expires)
	k.readOnly.Store(secret == "read-only")
	return nil
}

func TestSecretUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startVirtualNode(t, broker.Options{Auth: tokens{}}, streamproto.Options{})
		c := n.connect()
		c.declare(0, "", "s").is(wire.OK)
		c.authenticate("PLAIN", plain("guest", "read-only")).is(wire.OK)
		c.expectMetadataUpdate("s")
		c.declare(0, "", "s").is(wire.AccessRefused)
		c.authenticate("PLAIN", plain("guest", "50")).is(wire.OK)
		c.expectDisconnect() // the new token expires

		c = n.dial()
		c.authenticate("PLAIN", plain("guest", "50")).is(wire.OK)
		c.open("/", 0).is(wire.OK)
		c.expectDisconnect()
	})
}

func TestRefusedSecretUpdate(t *testing.T) {
	n := startNode(t)
	n.setUser("other", "", "", "")
	for code, login := range map[wire.Code][2]string{
		wire.AuthenticationFailure:     {"PLAIN", plain("guest", "wrong")},
		wire.SASLCannotChangeUsername:  {"PLAIN", plain("other", "other")},
		wire.SASLCannotChangeMechanism: {"ANONYMOUS", ""},
	} {
		c := n.connect()
		c.authenticate(login[0], login[1]).is(code)
		c.expectDisconnect()
	}
}

// TestHeartbeatsDuringBlockedCommand keeps a command blocked for longer than the heartbeat timeout.
func TestHeartbeatsDuringBlockedCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := tokens{blocked: make(chan struct{})}
		c := startVirtualNode(t, broker.Options{Auth: backend}, streamproto.Options{}).dial()
		c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
		c.open("/", 1).is(wire.OK)
		c.send(c.request(wire.DeclarePublisher).Uint8(0).Text("").Text("slow"))
		for range 6 {
			c.next(wire.Heartbeat)
			c.send(command(wire.Heartbeat))
		}
		close(backend.blocked)
		r := c.next(wire.DeclarePublisher | wire.Response)
		r.Uint32()
		testkit.Equal(t, "code", r.Code(), wire.StreamDoesNotExist)
	})
}

// TestForcedClose checks that an operator or a shutdown causes no Close frame, after which client
// libraries would not reconnect.
func TestForcedClose(t *testing.T) {
	n := startNode(t)
	c, other := n.connect(), n.connect()
	for _, c := range []*client{c, other} {
		c.declare(0, "", "s").is(wire.OK)
		c.subscribe(0, "s", first, 1).is(wire.OK)
	}
	testkit.Equal(t, "found", n.registry.CloseConnection(n.view(c).Name, "test"), true)
	c.expectDisconnect()
	other.expectNothing()
	testkit.Check(t, n.server.Shutdown(t.Context()))
	other.expectDisconnect()
	q, _ := n.broker.Views.Queue("/", "s")
	testkit.Equal(t, "publishers and consumers", len(n.registry.Channels())+q.Consumers, 0)
}
