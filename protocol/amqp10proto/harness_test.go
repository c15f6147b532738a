package amqp10proto

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"math"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// testNode is an in-memory broker with the classic queues "a" and "b" and the stream "s".
type testNode struct {
	t        *testing.T
	broker   *broker.Broker
	acceptor *frontend.Acceptor
	session  *broker.Session
	log      bytes.Buffer // may be read after synctest.Wait
}

// withNode runs test in a synctest bubble, which fails if a goroutine remains. It also checks that the connections
// have returned their memory budgets.
func withNode(t *testing.T, test func(n *testNode)) { withBackend(t, nil, test) }

// withBackend is withNode with an authentication backend.
func withBackend(t *testing.T, auth broker.AuthProvider, test func(n *testNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &testNode{t: t}
		logger := slog.New(slog.NewTextHandler(&n.log, nil))
		b := brokertest.Open(t, broker.Options{Logger: logger, Auth: auth})
		defer b.Close()
		n.session = brokertest.Session(t, b, broker.SessionOptions{})
		defer n.session.Close()
		n.broker, n.acceptor = b, New(Options{Broker: b, Logger: logger, Mechanisms: []string{"PLAIN"},
			FrameMax: 128 << 10, InitialFrameMax: 8 << 10,
			Timeouts: frontend.Timeouts{Handshake: time.Minute, Close: time.Second}})
		defer n.shutDown()
		n.declare(&broker.QueueDeclare{Queue: "a", Durable: true})
		n.declare(&broker.QueueDeclare{Queue: "b", Durable: true})
		n.declare(&broker.QueueDeclare{Queue: "s", Durable: true,
			Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}})
		test(n)
	})
}

func (n *testNode) shutDown() {
	n.must(n.acceptor.Shutdown(context.Background()))
	n.broker.Budgets.SetWatermark(1) // every limit is then 1 byte
	all := n.broker.Budgets
	for name, budget := range map[string]*broker.Budget{"output": &all.Output, "partial bodies": &all.PartialBodies,
		"deferred frames": &all.BlockedPublishes} {
		leaked := budget.Exhausted()
		if budget.Add(1); leaked || !budget.Exhausted() {
			n.t.Errorf("the budget for %s is not zero; positive: %t", name, leaked)
		}
	}
}

func (n *testNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *testNode) declare(m *broker.QueueDeclare) broker.QueueInfo {
	info, err := waitFor(func(reply func(broker.QueueInfo, error)) { n.session.DeclareQueue(m, reply) })
	n.must(err)
	return info
}

// ready returns the number of ready messages in a queue.
func (n *testNode) ready(queue string) int {
	return n.declare(&broker.QueueDeclare{Queue: queue, Passive: true}).Messages
}

// rawClient sends exactly the frames that a test gives it.
type rawClient struct {
	*testNode
	nc       net.Conn
	maxFrame uint32
	nextID   uint32 // of the next publish

	mu       sync.Mutex // guards received
	received []wire.Frame
}

// connect opens a connection that accepts frames of maxFrame bytes.
func (n *testNode) connect(maxFrame uint32) *rawClient {
	ours, theirs := net.Pipe()
	n.acceptor.ServeConn(theirs)
	c := &rawClient{testNode: n, nc: ours, maxFrame: maxFrame, nextID: nearWrap}
	go c.read() // ends with the connection
	open := wire.Open{ContainerID: "test", MaxFrameSize: wire.Some(maxFrame)}
	got := c.exchange(wire.AppendSASLInit([]byte(wire.SASLHeader), "PLAIN", []byte("\x00guest\x00guest")),
		open.Append([]byte(wire.AMQPHeader)))
	if len(got) != 3 || wire.Code(got[2].Body) != wire.CodeOpen {
		n.t.Fatalf("the handshake ended with %v", got)
	}
	return c
}

func (c *rawClient) read() {
	r := wire.NewReader(c.nc, nil, math.MaxUint32)
	for i := 0; ; i++ {
		if i == 0 || i == 2 { // before the SASL mechanisms and before open
			_, _ = r.Header() // Next then fails too
		}
		f, err := r.Next()
		if err != nil {
			return
		}
		f.Body = bytes.Clone(f.Body)
		c.mu.Lock()
		c.received = append(c.received, f)
		c.mu.Unlock()
	}
}

// exchange sends frames with one write, and returns what the server has sent by the time that it is idle.
func (c *rawClient) exchange(frames ...[]byte) (got []wire.Frame) {
	if b := bytes.Join(frames, nil); len(b) > 0 {
		_, _ = c.nc.Write(b) // the missing response shows that the server has closed the connection
	}
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	got, c.received = c.received, nil
	return got
}

// nearWrap is where the client's counters start.
const nearWrap = math.MaxUint32 - 5

func beginFrame(channel uint16, window uint32) []byte {
	return (&wire.Begin{NextOutgoingID: nearWrap, IncomingWindow: window, OutgoingWindow: 1 << 30}).Append(nil, channel)
}

func senderFrame(channel uint16, handle uint32, address string) []byte {
	a := wire.Attach{Name: address, Handle: handle, InitialDeliveryCount: wire.Some(nearWrap), Properties: paired,
		Target: (&wire.Terminus{Address: address}).Target()}
	return a.Append(nil, channel)
}

// receiverFrame attaches a receiver on channel 0.
func receiverFrame(handle uint32, source wire.Terminus, settleMode uint32) []byte {
	a := wire.Attach{Name: source.Address, Handle: handle, Receiver: true, SenderSettleMode: wire.Some(settleMode),
		Source: source.Source(), Properties: paired}
	return a.Append(nil, 0)
}

// paired is the property of management links, which other links ignore.
var paired = wire.Raw("\xc1\x0a\x02\xa3\x06paired\x41")

var replySource = wire.Terminus{Dynamic: true, ExpiryPolicy: "link-detach", Capabilities: []string{volatileCapability}}

// windowFrame opens the window of channel 0, whose client has received the given number of transfers.
func windowFrame(received, window uint32) []byte {
	return (&wire.Flow{NextIncomingID: wire.Some(received), IncomingWindow: window}).Append(nil, 0)
}

// creditFrame grants the first credit of a link on channel 0, which has received no transfer.
func creditFrame(window, handle, credit uint32) []byte {
	return (&wire.Flow{IncomingWindow: window, Handle: wire.Some(handle), LinkCredit: wire.Some(credit)}).Append(nil, 0)
}

func detachFrame(handle uint32) []byte {
	return (&wire.Detach{Handle: handle, Closed: true}).Append(nil, 0)
}

func outcomeFrame(first, last uint32, state wire.State) []byte {
	return (&wire.Disposition{Receiver: true, First: first, Last: last, Settled: true, State: state}).Append(nil, 0)
}

// transferFrames sends a message, unsettled, with at most step bytes in each frame.
func (c *rawClient) transferFrames(channel uint16, handle uint32, encoded []byte, step int) (b []byte) {
	head := wire.TransferHead{Channel: channel, Handle: handle, DeliveryID: c.nextID}
	for c.nextID++; len(encoded) > 0; {
		start, n := len(b), min(step, len(encoded))
		b, encoded = append(head.Append(b), encoded[:n]...), encoded[n:]
		wire.FinishTransfer(b[start:], n, len(encoded) > 0)
	}
	return b
}

func dataSection(body []byte) []byte {
	return amqp10.AppendBinary(amqp10.AppendDescriptor(nil, amqp10.SectionData), body)
}

// publish sends small messages to an address on a connection of its own.
func (n *testNode) publish(address string, count int) {
	c := n.connect(1 << 20)
	c.exchange(beginFrame(0, 0), senderFrame(0, 0, address))
	for count > 0 {
		var frames [][]byte
		for ; count > 0 && len(frames) < publisherCredit/2; count-- {
			frames = append(frames, c.transferFrames(0, 0, dataSection([]byte("m")), 100))
		}
		c.exchange(frames...)
	}
}

// transfers returns the transfers among frames.
func (n *testNode) transfers(frames []wire.Frame) (all []wire.Transfer) {
	for _, f := range frames {
		if wire.Code(f.Body) == wire.CodeTransfer {
			all = append(all, wire.Transfer{})
			n.must(all[len(all)-1].Parse(f.Body))
		}
	}
	return all
}

// frame returns the frame with a body.
func frame(channel uint16, body []byte) []byte {
	b := append(binary.BigEndian.AppendUint32(nil, uint32(wire.HeaderSize+len(body))), 2, wire.FrameAMQP)
	return append(binary.BigEndian.AppendUint16(b, channel), body...)
}

// unsettled returns the number of deliveries that all sessions track.
func (n *testNode) unsettled() (sum int) {
	for _, session := range new(frontend.Registry).Add(n.acceptor).Channels() {
		sum += session.Unacked
	}
	return sum
}
