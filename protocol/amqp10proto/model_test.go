package amqp10proto

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// TestFlowControlModel consumes a queue with random credit, drains, windows, outcomes and detaches.
//
//tier:slow
func TestFlowControlModel(t *testing.T) {
	for seed := range uint64(30) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withNode(t, func(n *testNode) {
				m := newFlowModel(n, seed)
				for range 200 {
					m.step()
				}
				m.finish()
			})
		})
	}
}

// flowModel is a client that knows what the server may and must send. It consumes on channel 0, where the last link
// receives settled deliveries, and publishes on channel 1.
type flowModel struct {
	*rawClient
	rng     *rand.Rand
	pending [][]byte // frames for the next exchange

	bodies    [][]byte     // by message number
	ready     map[int]bool // the messages that the queue may deliver
	accepted  int          // publishes
	frames    allowance    // the session's window
	delivered uint32       // the next delivery ID
	links     [3]modelLink
	unsettled []modelDelivery
}

// allowance is a window or link credit.
type allowance struct {
	count, limit uint32
	highest      uint32 // limit since the last exchange, because the server may use a limit before it sees a lower one
}

func (a *allowance) set(n uint32) {
	if a.limit = a.count + n; int32(a.limit-a.highest) > 0 {
		a.highest = a.limit
	}
}

func (a *allowance) left() uint32 { return uint32(max(int32(a.limit-a.count), 0)) }

// take uses one, and reports whether it was granted.
func (a *allowance) take() bool {
	a.count++
	return int32(a.highest-a.count) >= 0
}

type modelLink struct {
	credit   allowance
	draining bool
	maySkip  bool   // the response to a drain may be outstanding, even if a later flow has replaced the drain
	partial  []byte // of message number
	number   int
}

type modelDelivery struct {
	id, handle uint32
	number     int
}

func newFlowModel(n *testNode, seed uint64) *flowModel {
	m := &flowModel{rng: rand.New(rand.NewPCG(seed, 0)), ready: map[int]bool{}}
	m.rawClient = n.connect([]uint32{wire.MinFrameSize, 2000, 20 << 10}[seed%3])
	m.exchange(beginFrame(0, 0), beginFrame(1, 0), senderFrame(1, 0, "/queues/a"))
	for handle := range m.links {
		m.attach(uint32(handle))
		for _, credit := range []uint32{math.MaxInt32, math.MaxInt32 - 3} { // so that the delivery count wraps soon
			m.grant(uint32(handle), credit, true)
			m.run()
		}
	}
	return m
}

func (m *flowModel) attach(handle uint32) {
	mode := uint32(wire.SettleUnsettled)
	if int(handle) == len(m.links)-1 {
		mode = wire.SettleSettled
	}
	m.pending = append(m.pending, receiverFrame(handle, wire.Terminus{Address: "/queues/a"}, mode))
}

func (m *flowModel) grant(handle, credit uint32, drain bool) {
	l := &m.links[handle]
	l.credit.set(credit)
	l.draining, l.maySkip = drain, l.maySkip || drain
	f := wire.Flow{NextIncomingID: wire.Some(m.frames.count), IncomingWindow: m.frames.left(),
		Handle: wire.Some(handle), DeliveryCount: wire.Some(l.credit.count), LinkCredit: wire.Some(credit),
		Drain: drain, Echo: m.rng.IntN(4) == 0}
	m.pending = append(m.pending, f.Append(nil, 0))
}

func (m *flowModel) openWindow(frames uint32) {
	m.frames.set(frames)
	m.pending = append(m.pending, windowFrame(m.frames.count, frames))
}

func (m *flowModel) step() {
	handle := m.rng.Uint32N(uint32(len(m.links)))
	switch n := m.rng.IntN(20); {
	case n < 5:
		number := len(m.bodies)
		body := bytes.Repeat(fmt.Appendf(nil, "<%d>", number), []int{1, 1, 100, 700, 6000}[m.rng.IntN(5)])
		m.bodies, m.ready[number] = append(m.bodies, body), true
		m.pending = append(m.pending, m.transferFrames(1, 0, dataSection(body), 2000+m.rng.IntN(30000)))
	case n < 10:
		m.openWindow([]uint32{0, 1, 1, 2, 5, 60}[m.rng.IntN(6)])
	case n < 15:
		m.grant(handle, m.rng.Uint32N(5), n > 12)
	case n < 19 && len(m.unsettled) > 0:
		i := m.rng.IntN(len(m.unsettled))
		m.settle(i, i+m.rng.IntN(len(m.unsettled)-i), n == 18)
	case n == 19:
		m.pending = append(m.pending, detachFrame(handle))
		m.run()
		m.attach(handle)
	}
	if m.rng.IntN(2) == 0 {
		m.run()
	}
}

// settle settles m.unsettled[i] to m.unsettled[j] with one disposition.
func (m *flowModel) settle(i, j int, release bool) {
	state := wire.State{Code: wire.Accepted}
	if release {
		state.Code = wire.Released
		for _, d := range m.unsettled[i : j+1] {
			m.ready[d.number] = true
		}
	}
	m.pending = append(m.pending, outcomeFrame(m.unsettled[i].id, m.unsettled[j].id, state))
	m.unsettled = slices.Delete(m.unsettled, i, j+1)
}

// run sends the pending frames, and checks the responses and that the server holds nothing back.
func (m *flowModel) run() {
	got := m.exchange(m.pending...)
	m.pending = nil
	// The server requeues before it sends detach, so other links may get the messages first.
	detached := slices.IndexFunc(got, func(f wire.Frame) bool { return wire.Code(f.Body) == wire.CodeDetach })
	var d wire.Detach
	if detached >= 0 {
		if m.must(d.Parse(got[detached].Body)); d.Error != nil {
			m.t.Fatalf("the server detached a link: %v", d.Error)
		}
	}
	for _, f := range got {
		m.handle(f, wire.Optional{N: d.Handle, Set: detached >= 0})
	}
	m.frames.highest = m.frames.limit
	for handle := range m.links {
		l := &m.links[handle]
		l.credit.highest, l.maySkip = l.credit.limit, l.maySkip && m.frames.left() == 0
		if m.frames.left() > 0 && (l.partial != nil || l.draining || l.credit.left() > 0 && len(m.ready) > 0) {
			m.t.Fatalf("link %d waits with an open window: %d credits, draining %t, %d bytes of a message, %d ready",
				handle, l.credit.left(), l.draining, len(l.partial), len(m.ready))
		}
	}
	if m.accepted != len(m.bodies) {
		m.t.Fatalf("%d of %d publishes were accepted", m.accepted, len(m.bodies))
	}
}

// handle checks a frame. detaching is the link that the server detaches in this exchange.
func (m *flowModel) handle(f wire.Frame, detaching wire.Optional) {
	if size := wire.HeaderSize + len(f.Body); size > int(m.maxFrame) {
		m.t.Fatalf("a frame has %d bytes", size)
	}
	switch code := wire.Code(f.Body); code {
	case wire.CodeTransfer:
		m.receive(&m.transfers([]wire.Frame{f})[0], detaching)
	case wire.CodeDisposition:
		var d wire.Disposition
		if m.must(d.Parse(f.Body)); d.First != nearWrap+uint32(m.accepted) || d.State.Code != wire.Accepted {
			m.t.Fatalf("got %+v after %d outcomes", d, m.accepted)
		}
		m.accepted += int(d.Last-d.First) + 1
	case wire.CodeFlow:
		var flow wire.Flow
		if m.must(flow.Parse(f.Body)); f.Channel != 0 || !flow.Handle.Set {
			return
		}
		l := &m.links[flow.Handle.N]
		if skipped := int32(flow.DeliveryCount.N - l.credit.count); skipped < 0 || skipped > 0 && !l.maySkip ||
			flow.NextOutgoingID != m.frames.count {
			m.t.Fatalf("got %+v at delivery count %d after %d frames", flow, l.credit.count, m.frames.count)
		}
		l.credit.count, l.draining = flow.DeliveryCount.N, l.draining && !flow.Drain
	case wire.CodeDetach:
		m.requeue(detaching.N)
		m.links[detaching.N] = modelLink{}
	case wire.CodeAttach:
	default:
		m.t.Fatalf("got %s: %q", wire.Name(code), f.Body)
	}
}

func (m *flowModel) requeue(handle uint32) {
	m.unsettled = slices.DeleteFunc(m.unsettled, func(d modelDelivery) bool {
		if d.handle == handle {
			m.ready[d.number] = true
		}
		return d.handle == handle
	})
}

var messageNumber = regexp.MustCompile(`<(\d+)>`)

func (m *flowModel) receive(t *wire.Transfer, detaching wire.Optional) {
	l := &m.links[t.Handle]
	if !m.frames.take() {
		m.t.Fatal("a transfer exceeds the window")
	}
	if l.partial == nil {
		l.number, _ = strconv.Atoi(string(messageNumber.FindSubmatch(t.Payload)[1]))
		if !m.ready[l.number] && detaching.Set && detaching.N != t.Handle {
			m.requeue(detaching.N)
		}
		if granted := l.credit.take(); !granted || !m.ready[l.number] || t.DeliveryID.N != m.delivered {
			m.t.Fatalf("got message %d (ready: %t, within credit: %t) as delivery %d, want delivery %d",
				l.number, m.ready[l.number], granted, t.DeliveryID.N, m.delivered)
		}
		delete(m.ready, l.number)
		if m.delivered++; t.Settled.N == 0 {
			m.unsettled = append(m.unsettled, modelDelivery{t.DeliveryID.N, t.Handle, l.number})
		}
	}
	if l.partial = append(l.partial, t.Payload...); !t.More {
		if !bytes.HasSuffix(l.partial, dataSection(m.bodies[l.number])) {
			m.t.Fatalf("message %d is corrupt", l.number)
		}
		l.partial = nil
	}
}

// finish consumes the rest during an alarm, and checks that the queue is empty.
func (m *flowModel) finish() {
	m.run()
	m.broker.Alarms.Force(broker.DiskAlarm, true)
	m.openWindow(1 << 30)
	m.run()
	m.grant(0, 1000, true)
	m.run()
	if len(m.unsettled) > 0 {
		m.settle(0, len(m.unsettled)-1, false)
	}
	m.exchange(append(m.pending, wire.AppendEnd(nil, 0, nil))...)
	if left := m.testNode.ready("a"); left > 0 || len(m.ready) > 0 {
		m.t.Errorf("the queue has %d messages, and %d were never delivered", left, len(m.ready))
	}
}
