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

// init prepares the deliveries of a new connection, which are held until CONNACK.
func (o *outbound) init(persistent bool) {
	// Packet IDs are not kept across connections. A random start makes it unlikely that a late acknowledgement from
	// the client's previous connection settles another message.
	o.persistent, o.held = persistent, true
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
	issued uint64 // counts packet IDs, without wrapping
}

type flight struct {
	consumer *consumer // nil for a retained message, and after PUBREC
	delivery uint64
	number   uint64    // the value of flights.issued
	awaits   wire.Type // PUBACK, PUBREC or PUBCOMP
}

func packetID(number uint64) uint16 { return uint16(number%maxPacketID) + 1 }

func (f *flights) len() int { return len(f.all) - f.head }

// add records a delivery and returns its packet ID. Fewer than maxPacketID deliveries may be in flight.
func (f *flights) add(k *consumer, delivery uint64, qos byte) uint16 {
	// An ID can be in use only if the IDs have wrapped since the oldest delivery.
	for f.len() > 0 && f.issued-f.all[f.head].number >= maxPacketID && f.find(packetID(f.issued)) >= 0 {
		f.issued++
	}
	if f.head > 0 && len(f.all) == cap(f.all) {
		f.all, f.head = slices.Delete(f.all, 0, f.head), 0
	}
	awaits := wire.TypePuback
	if qos == 2 {
		awaits = wire.TypePubrec
	}
	if k != nil {
		k.inFlight++
	}
	f.all = append(f.all, flight{k, delivery, f.issued, awaits})
	f.issued++
	return packetID(f.issued - 1)
}

// find returns the index of the delivery with a packet ID, or -1.
func (f *flights) find(id uint16) int {
	for i := f.head; i < len(f.all); i++ {
		if packetID(f.all[i].number) == id {
			return i
		}
	}
	return -1
}

func (f *flights) remove(i int) {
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
		if t == wire.TypePubrec && !failed {
			c.sendAckLocked(wire.TypePubrel, id, wire.PacketIDNotFound)
		}
		return nil
	}
	f := &o.flights.all[i]
	if repeated := t == wire.TypePubrec && f.awaits == wire.TypePubcomp; t != f.awaits && !repeated {
		return wire.Errorf(wire.ProtocolError, "expected %s for packet ID %d, got %s", f.awaits, id, t)
	}
	if k := f.consumer; k != nil {
		k.inFlight--
		k.newAcks++
		k.settleLocked(f.delivery, failed)
	}
	if t == wire.TypePubrec && !failed {
		f.consumer, f.awaits = nil, wire.TypePubcomp
		c.sendAckLocked(wire.TypePubrel, id, wire.Success)
		return nil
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
			if s.discard {
				b.Discard(k.qc, s.from, s.to)
			} else {
				b.Settle(k.qc, s.from, s.to)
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
	c.out.UnlockBuffered()
	// Consumers that have waited for the window go first, or a queue with a backlog would keep it to itself.
	rand.Shuffle(len(resumed), func(i, j int) { resumed[i], resumed[j] = resumed[j], resumed[i] })
	for _, k := range resumed {
		k.qc.Resume()
	}
	if !b.Empty() {
		b.Commit(nil) // nil selects the queues' own log
	}
	batches.Put(b)
	for _, k := range finished {
		c.broker.Release(k.qc)
	}
}
