package mqtt

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// outbound is the state of the deliveries to a client.
type outbound struct {
	// Owned by the reader.
	retained   *retainedDelivery // nil unless retained messages are being sent
	nextCheck  time.Time         // see watchBacklog
	persistent bool              // the session outlives the connection; constant once the connection is open

	// Guarded by the lock. Only the reader changes consumers and held, so it may read them without the lock.
	consumers []*consumer
	held      bool // consumers accept no deliveries
	overtake  bool // while held: see mayOvertakeLocked. Only the reader changes it
	dirty     bool // flushAcks has work
	watched   bool // a consumer has found the socket full, or a lossy one has refused a delivery
	flights   flights
	aliases   map[string]uint16
}

// init prepares the deliveries of a new connection, which must be held.
func (o *outbound) init(persistent bool) {
	// A random start makes it unlikely that a late acknowledgement from the client's previous connection settles
	// another message.
	o.persistent = persistent
	if persistent {
		o.flights.issued = rand.Uint64N(maxPacketID)
	}
}

func (c *conn) holdDeliveries() {
	c.out.LockState()
	c.outbound.held, c.outbound.overtake = true, false
	c.out.UnlockBuffered()
}

func (c *conn) resumeDeliveries() {
	c.out.LockState()
	c.outbound.held, c.outbound.dirty = false, true
	c.out.UnlockBuffered()
	c.flushAcks()
}

const maxPacketID = 0xFFFF

// flights holds the deliveries that the client has not acknowledged, oldest first.
type flights struct {
	all    []flight // from head on
	head   int
	issued uint64          // counts packet IDs, without wrapping
	taken  map[uint16]bool // the packet IDs of reservations, until their flights end
}

type flight struct {
	consumer *consumer // nil for a retained message, and after PUBREC
	delivery uint64
	number   uint64    // the value of flights.issued
	awaits   wire.Type // PUBACK, PUBREC or PUBCOMP
	id       uint16

	// In a persistent session; see resend.go.
	journaled, released bool // the record has the QoS 2 delivery; also its PUBREC
	identity            uint64
	search              *searchFlight
}

// settleLocked settles the delivery of a flight, unless that is done.
func (f *flight) settleLocked(discard bool) {
	if k := f.consumer; k != nil {
		k.inFlight--
		k.newAcks++
		kind := queue.Settle
		if discard {
			kind = queue.Discard
		}
		k.settleLocked(f.delivery, kind)
		f.consumer = nil
	}
}

func packetID(number uint64) uint16 { return uint16(number%maxPacketID) + 1 }

func (f *flights) len() int { return len(f.all) - f.head }

// nextID returns a free packet ID. There must be one.
func (f *flights) nextID() uint16 {
	// Any other ID can be in use only if the IDs have wrapped since the oldest delivery.
	for len(f.taken) > 0 && f.taken[packetID(f.issued)] ||
		f.len() > 0 && f.issued-f.all[f.head].number >= maxPacketID && f.find(packetID(f.issued)) >= 0 {
		f.issued++
	}
	f.issued++
	return packetID(f.issued - 1)
}

// take keeps nextID from returning a packet ID, until a flight with that ID is removed.
func (f *flights) take(id uint16) {
	if f.taken == nil {
		f.taken = map[uint16]bool{}
	}
	f.taken[id] = true
}

// add records a delivery and returns its packet ID, which is a new one unless it has one.
func (f *flights) add(d flight) uint16 {
	if d.number = f.issued; d.id == 0 {
		d.id = f.nextID()
	}
	if f.head > 0 && len(f.all) == cap(f.all) {
		f.all, f.head = slices.Delete(f.all, 0, f.head), 0
	}
	if d.consumer != nil {
		d.consumer.inFlight++
	}
	f.all = append(f.all, d)
	return d.id
}

// find returns the index of the delivery with a packet ID, or -1.
func (f *flights) find(id uint16) int {
	for i := f.head; i < len(f.all); i++ {
		if f.all[i].id == id {
			return i
		}
	}
	return -1
}

func (f *flights) remove(i int) {
	if len(f.taken) > 0 {
		delete(f.taken, f.all[i].id)
	}
	copy(f.all[f.head+1:], f.all[f.head:i])
	f.all[f.head] = flight{}
	if f.head++; f.len() == 0 {
		f.all, f.head = f.all[:0], 0
	}
}

// handleAck handles a PUBACK, PUBREC or PUBCOMP. As in RabbitMQ, an unknown packet ID is ignored, and a reason code
// that is an error dead-letters the message.
func (c *conn) handleAck(t wire.Type, id uint16, code wire.Code) error {
	o, failed := &c.outbound, code >= wire.UnspecifiedError
	c.out.LockState()
	defer c.out.UnlockBuffered()
	i := o.flights.find(id)
	if i < 0 {
		if t == wire.TypePubrec && !failed && (c.journal == nil || !c.releaseReservedLocked(id)) {
			c.sendAckLocked(wire.TypePubrel, id, wire.PacketIDNotFound)
		}
		return nil
	}
	f := &o.flights.all[i]
	if repeated := t == wire.TypePubrec && f.awaits == wire.TypePubcomp; t != f.awaits && !repeated {
		return wire.Errorf(wire.ProtocolError, "expected %s for packet ID %d, got %s", f.awaits, id, t)
	}
	switch {
	case !f.journaled:
	case t == wire.TypePubrec && (!failed || f.awaits == wire.TypePubcomp):
		c.releaseLocked(f)
		return nil
	case t == wire.TypePubcomp && !f.released:
		return wire.Errorf(wire.ProtocolError, "PUBCOMP for packet ID %d precedes its PUBREL", id)
	default:
		c.completeLocked(f)
	}
	if f.settleLocked(failed); t == wire.TypePubrec && !failed {
		f.awaits = wire.TypePubcomp
		c.sendAckLocked(wire.TypePubrel, id, wire.Success)
		return nil
	}
	if f.search != nil {
		c.journal.noteAcked(f.search)
	}
	o.flights.remove(i)
	o.dirty = true
	return nil
}

var batches = sync.Pool{New: func() any { return queue.NewBatch() }}

// flushAcks commits the settled deliveries, resumes the consumers that can deliver again, and releases those that are
// finished.
func (c *conn) flushAcks() {
	o := &c.outbound
	c.out.LockState()
	if !o.dirty {
		c.out.UnlockBuffered()
		return
	}
	o.dirty = false
	b := batches.Get().(*queue.Batch)
	var resumed, finished []*consumer
	for _, k := range o.consumers {
		if k.newAcks > 0 {
			k.totals.Acknowledged.Add(uint64(k.newAcks))
			k.newAcks = 0
		}
		for _, s := range k.settled {
			switch {
			case s.kind == queue.Settle:
				b.Settle(k.qc, s.from, s.to)
			case s.kind == queue.Park && !c.srv.opt.Broker.Version.MixedCluster():
				b.Park(k.qc, s.from, s.to)
			default:
				b.Discard(k.qc, s.from, s.to)
			}
		}
		switch k.settled = k.settled[:0]; {
		case k.cancelled && k.inFlight == 0:
			finished = append(finished, k)
		case k.waiting && (!o.held || o.overtake && k.queue.NoAck):
			k.waiting, resumed = false, append(resumed, k)
		}
	}
	if finished != nil {
		o.consumers = slices.DeleteFunc(slices.Clone(o.consumers), func(k *consumer) bool {
			return slices.Contains(finished, k)
		})
	}
	settling := 0
	if j := c.journal; j != nil {
		settling, j.unflushed = j.unflushed, 0
	}
	c.out.UnlockBuffered()
	// Consumers that have waited for the window go first, or a queue with a backlog would keep it to itself.
	rand.Shuffle(len(resumed), func(i, j int) { resumed[i], resumed[j] = resumed[j], resumed[i] })
	for _, k := range resumed {
		k.qc.Resume()
	}
	if n := settling; n > 0 {
		c.broker.CommitSettlements(b, func() { c.settled(n) })
	} else if !b.Empty() {
		b.Commit(nil) // nil selects the queues' own log
	}
	batches.Put(b)
	for _, k := range finished {
		c.broker.Release(k.qc)
	}
}
