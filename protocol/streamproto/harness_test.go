package streamproto_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// TestMain fails if a goroutine of a connection outlives its server.
func TestMain(m *testing.M) {
	// memberlist's Shutdown does not wait for a probe, which ends by itself within a second.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

var quiet = slog.New(slog.DiscardHandler)

// node is an in-memory broker with a stream protocol server.
type node struct {
	t        testing.TB
	broker   *broker.Broker
	server   *streamproto.Server
	registry frontend.Registry
	addr     string
	network  *transporttest.Net // nil for real sockets
}

// startNode starts a node that has the stream "s".
func startNode(t testing.TB) *node { return startNodeWith(t, broker.Options{}, streamproto.Options{}) }

func startNodeWith(t testing.TB, bo broker.Options, so streamproto.Options) *node {
	t.Helper()
	n := newNode(t, bo, so)
	n.addr = n.serve(n.server.Acceptor, listen(t))
	admin := n.connect()
	admin.create("s").is(wire.OK)
	admin.close()
	return n
}

// newNode returns a node without a listener and without a stream.
func newNode(t testing.TB, bo broker.Options, so streamproto.Options) *node {
	t.Helper()
	b := brokertest.Open(t, bo)
	t.Cleanup(func() { b.Close() })
	so.Broker, so.Logger, so.Timeouts.RefusedLogin = b, quiet, time.Millisecond
	n := &node{t: t, broker: b}
	so.Counters = &n.registry.Counters().Stream
	n.server = streamproto.New(so)
	n.registry.Add(n.server.Acceptor)
	return n
}

func listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	return l
}

// serve accepts connections until the test ends, and returns the address.
func (n *node) serve(a *frontend.Acceptor, l net.Listener) string {
	done := make(chan error)
	go func() { done <- a.Serve(l) }()
	n.t.Cleanup(func() {
		testkit.Check(n.t, a.Shutdown(context.Background()))
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			n.t.Errorf("Serve returned %v", err)
		}
	})
	return l.Addr().String()
}

// setUser creates or changes a user whose password is its name.
func (n *node) setUser(name, configure, write, read string) {
	n.t.Helper()
	_, err := n.broker.Users.Put(context.Background(), broker.UserOptions{Name: name, Password: &name})
	testkit.Check(n.t, err)
	_, err = n.broker.Users.PutPermission(context.Background(),
		meta.Permission{User: name, VHost: "/", Configure: configure, Write: write, Read: read})
	testkit.Check(n.t, err)
}

// view returns what the management API knows about a client's connection, or nil.
func (n *node) view(c *client) *frontend.ConnectionView {
	for _, v := range n.registry.Connections() {
		if v.Peer.String() == c.nc.LocalAddr().String() {
			return &v
		}
	}
	return nil
}

// startVirtualNode is startNodeWith on an in-memory network, for a test in virtual time.
func startVirtualNode(t testing.TB, bo broker.Options, so streamproto.Options) *node {
	t.Helper()
	n := newNode(t, bo, so)
	n.network = transporttest.New(func() time.Duration { return 0 })
	n.addr = "127.0.0.1:5552"
	n.serve(n.server.Acceptor, n.network.Listen(n.addr))
	admin := n.connect()
	admin.create("s").is(wire.OK)
	admin.close()
	return n
}

func (n *node) connect() *client { return n.dial().login("guest") }

func (n *node) dial() *client {
	if n.network == nil {
		return dial(n.t, n.addr)
	}
	nc, err := n.network.Dialer("127.0.0.1:1")(n.t.Context(), n.addr)
	testkit.Check(n.t, err)
	n.t.Cleanup(func() { nc.Close() })
	return &client{t: n.t, nc: nc}
}

// client sends and receives single frames.
type client struct {
	t           testing.TB
	nc          net.Conn
	correlation uint32
	backlog     []received // the frames that next has skipped
}

type received struct {
	key     wire.Key
	version uint16
	*wire.Decoder
}

// response is a received frame after its response code.
type response struct {
	t    testing.TB
	code wire.Code
	*wire.Decoder
}

func (r response) is(want wire.Code) response {
	r.t.Helper()
	testkit.Equal(r.t, "response code", r.code, want)
	return r
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	nc, err := testkit.Dial(addr)
	testkit.Check(t, err)
	t.Cleanup(func() { nc.Close() })
	return &client{t: t, nc: nc}
}

func command(key wire.Key) wire.Frame { return wire.Begin(nil, key, 1) }

// request starts a frame that has a response.
func (c *client) request(key wire.Key) wire.Frame {
	c.correlation++
	return command(key).Uint32(c.correlation)
}

// send writes frames with one call.
func (c *client) send(frames ...wire.Frame) {
	c.t.Helper()
	var all []byte
	for _, f := range frames {
		all = append(all, f.End()...)
	}
	c.write(all)
}

func (c *client) write(b []byte) {
	c.t.Helper()
	testkit.Check(c.t, c.nc.SetWriteDeadline(time.Now().Add(testkit.WaitLimit)))
	_, err := c.nc.Write(b)
	testkit.Check(c.t, err)
}

func (c *client) read() (received, error) {
	var head [wire.HeaderSize]byte
	_ = c.nc.SetReadDeadline(time.Now().Add(testkit.WaitLimit)) // the read reports a closed socket
	if _, err := io.ReadFull(c.nc, head[:]); err != nil {
		return received{}, err
	}
	d := wire.NewDecoder(head[:])
	fields := make([]byte, d.Uint32()-4)
	_, err := io.ReadFull(c.nc, fields)
	return received{wire.Key(d.Uint16()), d.Uint16(), wire.NewDecoder(fields)}, err
}

// next returns the next frame with the given key.
func (c *client) next(key wire.Key) received {
	c.t.Helper()
	for {
		if i := slices.IndexFunc(c.backlog, func(f received) bool { return f.key == key }); i >= 0 {
			f := c.backlog[i]
			c.backlog = slices.Delete(c.backlog, i, i+1)
			return f
		}
		f, err := c.read()
		if err != nil {
			c.t.Fatalf("waiting for command %v after %v: %v", key, c.backlog, err)
		}
		c.backlog = append(c.backlog, f)
	}
}

// call sends a frame from request, and returns the response.
func (c *client) call(f wire.Frame) response {
	c.t.Helper()
	c.send(f)
	r := c.next(wire.Key(binary.BigEndian.Uint16(f.End()[4:])) | wire.Response)
	testkit.Equal(c.t, "correlation ID", r.Uint32(), c.correlation)
	return response{c.t, r.Code(), r.Decoder}
}

// expectNothing checks that the server has sent no other frame before it responds to a request.
func (c *client) expectNothing() {
	c.t.Helper()
	c.call(c.request(wire.ExchangeCommandVersions).Count(0)).is(wire.OK)
	if len(c.backlog) > 0 {
		c.t.Fatalf("unexpected command %v", c.backlog[0].key)
	}
}

// expectDisconnect waits until the server closes the socket, without a Close frame.
func (c *client) expectDisconnect() {
	c.t.Helper()
	for {
		f, err := c.read()
		if errors.Is(err, io.EOF) || frontend.IsReset(err) {
			c.nc.Close()
			return
		}
		if testkit.Check(c.t, err); f.key == wire.Close {
			c.t.Fatal("the server sent Close")
		}
	}
}

// expectClose waits until the server closes the connection with a code.
func (c *client) expectClose(code wire.Code) {
	c.t.Helper()
	f := c.next(wire.Close)
	f.Uint32()
	testkit.Equal(c.t, "code of Close", f.Code(), code)
	c.expectDisconnect()
}

func (c *client) close() {
	c.t.Helper()
	c.call(c.request(wire.Close).Code(wire.OK).Text("OK")).is(wire.OK)
	c.expectDisconnect()
}

func (c *client) authenticate(mechanism, data string) response {
	c.t.Helper()
	return c.call(c.request(wire.SASLAuthenticate).Text(mechanism).Count(len(data)).Raw([]byte(data)))
}

func plain(user, password string) string { return "\x00" + user + "\x00" + password }

// open completes the handshake after the login.
func (c *client) open(vhost string, heartbeat uint32) response {
	c.t.Helper()
	c.send(command(wire.Tune | wire.Response).Uint32(c.next(wire.Tune).Uint32()).Uint32(heartbeat))
	return c.call(c.request(wire.Open).Text(vhost))
}

// login performs the handshake for a user whose password is its name.
func (c *client) login(user string) *client {
	c.t.Helper()
	c.call(c.request(wire.PeerProperties).Properties(properties("connection_name", "test"))).is(wire.OK)
	c.call(c.request(wire.SASLHandshake)).is(wire.OK)
	c.authenticate("PLAIN", plain(user, user)).is(wire.OK)
	c.open("/", 0).is(wire.OK)
	return c
}

func properties(pairs ...string) (ps wire.Properties) {
	for pair := range slices.Chunk(pairs, 2) {
		ps = append(ps, wire.Property{Key: pair[0], Value: pair[1]})
	}
	return ps
}

func (c *client) create(stream string, args ...string) response {
	c.t.Helper()
	return c.call(c.request(wire.Create).Text(stream).Properties(properties(args...)))
}

func (c *client) declare(id uint8, reference, stream string) response {
	c.t.Helper()
	return c.call(c.request(wire.DeclarePublisher).Uint8(id).Text(reference).Text(stream))
}

// query sends QueryOffset or QueryPublisherSequence.
func (c *client) query(key wire.Key, name, stream string) response {
	c.t.Helper()
	return c.call(c.request(key).Text(name).Text(stream))
}

func storeOffset(name, stream string, offset uint64) wire.Frame {
	return command(wire.StoreOffset).Text(name).Text(stream).Uint64(offset)
}

func simpleEntry(body string) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
}

// publishFrame returns a frame whose messages have consecutive publishing IDs.
func publishFrame(publisher uint8, firstID uint64, bodies ...string) wire.Frame {
	f := command(wire.Publish).Uint8(publisher).Count(len(bodies))
	for i, body := range bodies {
		f = f.Uint64(firstID + uint64(i)).Raw(simpleEntry(body))
	}
	return f
}

// publish publishes one frame and waits for its confirms.
func (c *client) publish(publisher uint8, firstID uint64, bodies ...string) {
	c.t.Helper()
	c.send(publishFrame(publisher, firstID, bodies...))
	var ids []uint64
	for i := range bodies {
		ids = append(ids, firstID+uint64(i))
	}
	c.expectConfirms(publisher, ids...)
}

func (c *client) expectConfirms(publisher uint8, want ...uint64) {
	c.t.Helper()
	var got []uint64
	for len(got) < len(want) {
		f := c.next(wire.PublishConfirm)
		testkit.Equal(c.t, "publisher", f.Uint8(), publisher)
		for range f.Count(8) {
			got = append(got, f.Uint64())
		}
		testkit.Check(c.t, f.Finish())
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("confirms %v, want %v", got, want)
	}
}

func (c *client) expectPublishError(code wire.Code, ids ...uint64) {
	c.t.Helper()
	f := c.next(wire.PublishError)
	f.Uint8()
	testkit.Equal(c.t, "refused messages", f.Count(10), len(ids))
	for _, id := range ids {
		testkit.Equal(c.t, "publishing ID", f.Uint64(), id)
		testkit.Equal(c.t, "code of PublishError", f.Code(), code)
	}
}

func (c *client) expectMetadataUpdate(stream string) {
	c.t.Helper()
	f := c.next(wire.MetadataUpdate)
	testkit.Equal(c.t, "code of MetadataUpdate", f.Code(), wire.StreamNotAvailable)
	testkit.Equal(c.t, "stream of MetadataUpdate", f.Text(), stream)
}

var (
	first = wire.OffsetSpec{Type: wire.OffsetFirst}
	last  = wire.OffsetSpec{Type: wire.OffsetLast}
	next  = wire.OffsetSpec{Type: wire.OffsetNext}
)

func at(offset uint64) wire.OffsetSpec {
	return wire.OffsetSpec{Type: wire.OffsetAbsolute, Value: offset}
}

func (c *client) subscribe(id uint8, stream string, spec wire.OffsetSpec, credit uint16, pairs ...string) response {
	c.t.Helper()
	f := c.request(wire.Subscribe).Uint8(id).Text(stream).OffsetSpec(spec).Uint16(credit)
	if len(pairs) > 0 {
		f = f.Properties(properties(pairs...))
	}
	return c.call(f)
}

func credit(id uint8, chunks uint16) wire.Frame { return command(wire.Credit).Uint8(id).Uint16(chunks) }

// chunk returns the next chunk with its messages, after checking its CRC and its counts.
func (c *client) chunk() (chunk wire.Chunk, bodies []string) {
	c.t.Helper()
	f := c.next(wire.Deliver)
	if f.Uint8(); f.version == 2 {
		f.Uint64()
	}
	chunk = f.Chunk()
	testkit.Check(c.t, f.Finish())
	data := chunk.Data[0]
	for range chunk.Entries {
		e, size, ok := entries.Cut(data)
		testkit.Equal(c.t, "the chunk holds its entries", ok, true)
		testkit.Check(c.t, e.Messages(func(m []byte) { bodies = append(bodies, string(m)) }))
		data = data[size:]
	}
	testkit.Equal(c.t, "bytes after the entries", len(data), 0)
	testkit.Equal(c.t, "records", int(chunk.Records), len(bodies))
	return chunk, bodies
}

// expectMessages receives consecutive messages, in any number of chunks.
func (c *client) expectMessages(offset uint64, want ...string) {
	c.t.Helper()
	var got []string
	for len(got) < len(want) {
		chunk, bodies := c.chunk()
		testkit.Equal(c.t, "offset", chunk.Offset, offset+uint64(len(got)))
		got = append(got, bodies...)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("received %d messages %.200q, want %d messages %.200q", len(got), got, len(want), want)
	}
}

// stats returns the response to StreamStats.
func (c *client) stats(stream string) map[string]int64 {
	c.t.Helper()
	r, stats := c.call(c.request(wire.StreamStats).Text(stream)).is(wire.OK), map[string]int64{}
	for range r.Count(10) {
		name := r.Text()
		stats[name] = int64(r.Uint64())
	}
	return stats
}

// placement is what Metadata reports for a stream.
type placement struct {
	code     wire.Code
	leader   streamproto.Address
	replicas []streamproto.Address
}

func (c *client) metadata(streams ...string) map[string]placement {
	c.t.Helper()
	c.send(c.request(wire.Metadata).Texts(streams))
	f, nodes, all := c.next(wire.Metadata|wire.Response), map[uint16]streamproto.Address{}, map[string]placement{}
	f.Uint32()
	for range f.Count(8) {
		reference := f.Uint16()
		nodes[reference] = streamproto.Address{Host: f.Text(), Port: int(f.Uint32())}
	}
	for range f.Count(10) {
		name, p := f.Text(), placement{code: f.Code(), leader: nodes[f.Uint16()]}
		for range f.Count(2) {
			p.replicas = append(p.replicas, nodes[f.Uint16()])
		}
		all[name] = p
	}
	testkit.Check(c.t, f.Finish())
	return all
}

// expectUpdate waits for ConsumerUpdate, and returns its correlation ID.
func (c *client) expectUpdate(id uint8, active bool) uint32 {
	c.t.Helper()
	f := c.next(wire.ConsumerUpdate)
	correlation := f.Uint32()
	testkit.Equal(c.t, "subscription", f.Uint8(), id)
	testkit.Equal(c.t, "active", f.Uint8() == 1, active)
	return correlation
}

func updated(correlation uint32, spec wire.OffsetSpec) wire.Frame {
	return command(wire.ConsumerUpdate | wire.Response).Uint32(correlation).Code(wire.OK).OffsetSpec(spec)
}

// inGroup holds the properties of a single active consumer.
var inGroup = []string{"single-active-consumer", "true", "name", "group"}
