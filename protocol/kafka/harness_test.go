package kafka

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// TestMain fails if a goroutine of a connection outlives its server.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var quiet = slog.New(slog.DiscardHandler)

// fixture is an in-memory broker with a Kafka server.
type fixture struct {
	t        testing.TB
	broker   *broker.Broker
	server   *Server
	registry frontend.Registry
	admin    *broker.Session // of the user guest
	addr     string
}

// startFixture starts a server on a loopback port. It fills in the broker and the logger of o.
func startFixture(t testing.TB, o Options) *fixture {
	t.Helper()
	f := newFixture(t, broker.Options{}, o)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	f.serve(l)
	return f
}

// newFixture returns a fixture without a listener. Its clients use pipes, so it works in a synctest
// bubble.
func newFixture(t testing.TB, bo broker.Options, o Options) *fixture {
	t.Helper()
	b := brokertest.Open(t, bo)
	t.Cleanup(func() { b.Close() })
	if bo.MetadataLog != nil {
		testkit.Check(t, b.InitCluster(t.Context(), nil))
	}
	o.Broker, o.Logger, o.Timeouts.RefusedLogin = b, cmp.Or(o.Logger, quiet), time.Millisecond
	o.Groups = group.NewService(b, group.Options{Logger: quiet})
	o.Transactions = txn.NewService(b, o.Groups, 0, quiet)
	t.Cleanup(o.Transactions.Close)
	f := &fixture{t: t, broker: b, server: New(o)}
	f.registry.Add(f.server.Acceptor)
	f.admin = brokertest.Session(t, b, broker.SessionOptions{Name: "admin", Close: func(*message.Error) {}})
	t.Cleanup(func() {
		testkit.Check(t, f.server.Shutdown(context.Background()))
		f.admin.Close()
	})
	return f
}

// serve accepts connections until the test ends.
func (f *fixture) serve(l net.Listener) {
	f.addr = l.Addr().String()
	done := make(chan error)
	go func() { done <- f.server.Serve(l) }()
	f.t.Cleanup(func() {
		l.Close()
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			f.t.Errorf("Serve returned %v", err)
		}
	})
}

// addTopic creates a super stream with the partitions name-0, name-1 and so on.
func (f *fixture) addTopic(name string, partitions int) {
	f.t.Helper()
	var streams, keys []string
	for i := range partitions {
		streams, keys = append(streams, name+"-"+strconv.Itoa(i)), append(keys, strconv.Itoa(i))
	}
	testkit.Check(f.t, f.admin.CreateSuperStream(name, streams, keys, nil))
}

// setUser creates or changes a user whose password is its name.
func (f *fixture) setUser(name, configure, write, read string) {
	f.t.Helper()
	_, err := f.broker.Users.Put(context.Background(), broker.UserOptions{Name: name, Password: &name})
	testkit.Check(f.t, err)
	_, err = f.broker.Users.PutPermission(context.Background(),
		meta.Permission{User: name, VHost: "/", Configure: configure, Write: write, Read: read})
	testkit.Check(f.t, err)
}

// testClient sends requests and reads their responses.
type testClient struct {
	t              testing.TB
	nc             net.Conn
	sent, received int32 // the last correlation IDs
}

// connect returns a client that the server logs in as guest at its first request.
func (f *fixture) connect() *testClient {
	f.t.Helper()
	c := &testClient{t: f.t}
	if f.addr == "" {
		var remote net.Conn
		c.nc, remote = net.Pipe()
		f.server.ServeConn(remote)
	} else {
		var err error
		c.nc, err = net.Dial("tcp", f.addr)
		testkit.Check(f.t, err)
	}
	f.t.Cleanup(func() { c.nc.Close() })
	return c
}

// connectAs returns a client that has logged in as a user of setUser.
func (f *fixture) connectAs(user string) *testClient {
	f.t.Helper()
	c := f.connect()
	testkit.Equal(f.t, "login", c.authenticate(user, user).ErrorCode, codeNone)
	return c
}

func (c *testClient) authenticate(user, password string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	handshake := call[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	testkit.Equal(c.t, "SaslHandshake", handshake.ErrorCode, codeNone)
	return call[*kmsg.SASLAuthenticateResponse](c,
		&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte("\x00" + user + "\x00" + password)})
}

// encodeRequest returns r with its size and header.
func encodeRequest(r kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, r, correlation)
}

// send sends a request in the version that it has.
func (c *testClient) send(r kmsg.Request) {
	c.t.Helper()
	c.sent++
	c.write(encodeRequest(r, c.sent))
}

func (c *testClient) write(b []byte) {
	c.t.Helper()
	testkit.Check(c.t, c.nc.SetWriteDeadline(time.Now().Add(testkit.WaitLimit)))
	_, err := c.nc.Write(b)
	testkit.Check(c.t, err)
}

// read returns the next response without its size.
func (c *testClient) read() []byte {
	c.t.Helper()
	testkit.Check(c.t, c.nc.SetReadDeadline(time.Now().Add(testkit.WaitLimit)))
	var size [4]byte
	_, err := io.ReadFull(c.nc, size[:])
	testkit.Check(c.t, err)
	b := make([]byte, int32At(size[:]))
	_, err = io.ReadFull(c.nc, b)
	testkit.Check(c.t, err)
	return b
}

// receive reads the response to r, which must be the oldest unanswered request.
func receive[Resp kmsg.Response](c *testClient, r kmsg.Request) Resp {
	c.t.Helper()
	b, resp := c.read(), r.ResponseKind()
	c.received++
	testkit.Equal(c.t, "correlation ID", int32At(b), c.received)
	if b = b[4:]; resp.IsFlexible() && r.Key() != int16(kmsg.ApiVersions) {
		b = b[1:]
	}
	testkit.Check(c.t, resp.ReadFrom(b))
	return resp.(Resp)
}

// call sends a request in the version that it has, and returns the response.
func call[Resp kmsg.Response](c *testClient, r kmsg.Request) Resp {
	c.t.Helper()
	c.send(r)
	return receive[Resp](c, r)
}

// expectDisconnect fails unless the server closes the connection without sending anything more.
func (c *testClient) expectDisconnect() {
	c.t.Helper()
	_ = c.nc.SetReadDeadline(time.Now().Add(testkit.WaitLimit)) // a pipe refuses that once it is closed
	if n, err := c.nc.Read(make([]byte, 1)); n > 0 || err != io.EOF && !frontend.IsReset(err) {
		c.t.Fatalf("expected a disconnect, but read %d bytes with the error %v", n, err)
	}
}

func (f *fixture) produced() broker.PublishCounts {
	node, _ := f.broker.Views.Traffic()
	return node.ByProtocol[broker.ProtocolKafka]
}
