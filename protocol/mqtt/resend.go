package mqtt

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// The queue of a persistent session keeps a message until it is acknowledged, so the record needs no payload. It ties
// a packet ID to the identity of a message, by which the next connection recognizes the redelivery.
//
// A QoS 2 delivery takes these steps:
//
//  1. The record stores a reservation of the packet ID. PUBLISH follows.
//  2. After PUBREC, the record marks it as released. PUBREL and the settlement in the queue follow.
//  3. After PUBCOMP, the record frees the packet ID, and lists the identity as completed. A failure can still undo the
//     settlement, and a completed message that returns is dropped.
//
// QoS 1 allows duplicates, so its packet IDs are stored only when the connection closes.

const (
	// maxQoS2 limits the QoS 2 deliveries of a connection from their reservation until the queue has stored their
	// settlement. Twice as many completed identities thus include all that can return.
	maxQoS2 = 32
	// maxInherited limits the completed identities of earlier connections. Their messages return only when the cluster
	// has given up the old connection's node, so newer deliveries must not displace them.
	maxInherited = 512
	// maxReservations limits the packet IDs, of each QoS, that wait for a message. It may have expired or been purged.
	maxReservations = 256
	// maxPersistentWindow leaves packet IDs for the reservations.
	maxPersistentWindow = maxPacketID - 4*maxReservations
)

// reservation is a packet ID that belongs to a message which this connection has not sent.
type reservation struct {
	identity uint64
	order    uint64 // of the QoS 2 reservations of the session
	id       uint16
	qos      byte
	stored   bool
	restored bool // an earlier connection may have sent the message
	released bool // only during restoreJournal
}

const reservationBytes = 8 + 8 + 1

// resends is the outbound part of a journal.
type resends struct {
	reserved             []*reservation // oldest first
	lastOrder            uint64
	completed, inherited []uint64
	completedChanged     bool
	hasUnacked           bool // the record has an itemUnacked

	storing   int  // reservations that wait for the record
	active    int  // QoS 2 flights
	settling  int  // settlements of QoS 2 deliveries that their queue has not stored
	unflushed int  // those of them that wait for flushAcks
	blocked   bool // a QoS 2 message waits for one of these
}

func (j *journal) putSent(id uint16, identity uint64, released bool, effect func()) {
	j.lastOrder++
	value := appendBool(appendNumbers(nil, []uint64{identity, j.lastOrder}), released)
	j.put(itemKey(itemSent, id), value, effect)
}

func appendNumbers(b []byte, all []uint64) []byte {
	for _, n := range all {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

func parseNumbers(b []byte) (all []uint64) {
	for ; len(b) >= 8; b = b[8:] {
		all = append(all, binary.BigEndian.Uint64(b))
	}
	return all
}

func lastN[T any](all []T, n int) []T { return all[max(len(all)-n, 0):] }

func (rs *resends) restoreResend(kind string, id uint16, value []byte) {
	switch numbers := parseNumbers(value); {
	case kind == itemCompleted:
		rs.completed = numbers
	case kind == itemInherited:
		rs.inherited = numbers
	case kind == itemUnacked:
		rs.hasUnacked = true
		for _, n := range numbers {
			rs.reserved = append(rs.reserved, &reservation{identity: n >> 16, id: uint16(n), qos: 1, stored: true,
				restored: true})
		}
	case kind == itemSent && len(value) >= reservationBytes:
		rs.lastOrder = max(rs.lastOrder, numbers[1])
		rs.reserved = append(rs.reserved, &reservation{identity: numbers[0], order: numbers[1], id: id, qos: 2,
			stored: true, restored: true, released: value[16] != 0})
	}
}

// resumeResendsLocked repeats the PUBRELs of the earlier connections, in their order.
func (c *conn) resumeResendsLocked() {
	j, flights := c.journal, &c.outbound.flights
	if j.hasUnacked { // this connection uses its packet IDs again
		j.put(itemUnacked, nil, nil)
	}
	slices.SortStableFunc(j.reserved, func(a, b *reservation) int { return cmp.Compare(a.order, b.order) })
	j.reserved = slices.DeleteFunc(j.reserved, func(r *reservation) bool {
		if flights.take(r.id); r.released {
			c.addFlightLocked(flight{id: r.id, identity: r.identity, journaled: true, released: true,
				awaits: wire.TypePubcomp})
			c.sendAckLocked(wire.TypePubrel, r.id, wire.Success)
			j.completed = append(j.completed, r.identity)
		}
		return r.released
	})
	if len(j.completed) > 0 {
		j.inherited = slices.DeleteFunc(j.inherited, func(n uint64) bool { return slices.Contains(j.completed, n) })
		j.inherited = lastN(append(j.inherited, j.completed...), maxInherited)
		j.completed, j.completedChanged = nil, true
		j.put(itemInherited, appendNumbers(nil, j.inherited), nil)
	}
}

func (c *conn) addFlightLocked(f flight) uint16 {
	if f.journaled {
		c.journal.active++
	}
	return c.outbound.flights.add(f)
}

func (j *journal) putCompleted() {
	if j.completedChanged {
		j.completedChanged = false
		j.put(itemCompleted, appendNumbers(nil, j.completed), nil)
	}
}

// putUnackedLocked stores the packet IDs of the QoS 1 deliveries that the client has not acknowledged.
func (c *conn) putUnackedLocked() {
	var all []uint64
	j, flights := c.journal, &c.outbound.flights
	for _, f := range flights.all[flights.head:] {
		if f.awaits == wire.TypePuback {
			all = append(all, f.identity<<16|uint64(f.id))
		}
	}
	for _, r := range j.reserved {
		if r.qos == 1 {
			all = append(all, r.identity<<16|uint64(r.id))
		}
	}
	if len(all) > 0 {
		j.put(itemUnacked, appendNumbers(nil, all[:min(len(all), maxReservations)]), nil)
	}
}

// fingerprint is the identity of a QoS 1 message. Messages that share it get their packet IDs in the original order.
func (m *outgoing) fingerprint() uint64 {
	sizes := uint32(len(m.Topic)<<24 + len(m.payload))
	return uint64(crc32.Update(sizes, castagnoli, m.payload[:min(len(m.payload), 64)]))
}

func (rs *resends) findReserved(qos byte, identity uint64) int {
	return slices.IndexFunc(rs.reserved, func(r *reservation) bool { return r.qos == qos && r.identity == identity })
}

// screenLocked settles the QoS of a message for a persistent session, and reports whether the client lacks it. m.ID is
// the message's identity, or 0 if it cannot have QoS 2.
func (c *conn) screenLocked(m *outgoing) bool {
	switch j := c.journal; {
	case j == nil || m.ID == 0:
		m.QoS = min(m.QoS, 1)
	case slices.Contains(j.completed, m.ID) || slices.Contains(j.inherited, m.ID):
		return false
	case j.findReserved(2, m.ID) >= 0: // the subscription may have changed since
		m.QoS = 2
	}
	return true
}

// reserveLocked returns the reservation of a QoS 2 message, which it makes if necessary. It returns nil if the message
// must wait, for example because an earlier delivery of it is in flight.
func (c *conn) reserveLocked(identity uint64) *reservation {
	j, flights := c.journal, &c.outbound.flights
	if i := j.findReserved(2, identity); i >= 0 {
		return j.reserved[i]
	}
	if j.storing >= maxQoS2 || j.active >= maxReservations || // releaseReservedLocked ignores the window
		slices.ContainsFunc(flights.all[flights.head:], func(f flight) bool { return f.identity == identity }) {
		return nil
	}
	c.limitReservationsLocked()
	r := &reservation{identity: identity, id: flights.nextID(), qos: 2}
	flights.take(r.id)
	j.reserved, j.storing = append(j.reserved, r), j.storing+1
	j.putSent(r.id, identity, false, func() {
		r.stored, j.storing = true, j.storing-1
		c.unblockLocked()
	})
	c.in.Wake()
	return r
}

// limitReservationsLocked gives up the oldest QoS 2 reservation if there are too many. PUBREL makes the client forget
// its packet ID, with which it would otherwise take a later message for a duplicate.
func (c *conn) limitReservationsLocked() {
	j := c.journal
	i := slices.IndexFunc(j.reserved, func(r *reservation) bool { return r.qos == 2 }) // they follow the others
	if i < 0 || len(j.reserved)-i < maxReservations {
		return
	}
	if r := j.reserved[i]; r.restored {
		r.identity = 0
		c.releaseReservedLocked(r.id)
	} else {
		j.reserved = slices.Delete(j.reserved, i, i+1)
		j.put(itemKey(itemSent, r.id), nil, nil)
		delete(c.outbound.flights.taken, r.id)
	}
}

func (c *conn) unblockLocked() { c.journal.blocked, c.outbound.dirty = false, true }

// claimIDLocked completes the flight of a message with QoS 1 or 2. It returns false if the message must wait.
func (c *conn) claimIDLocked(m *outgoing, f *flight) bool {
	j := c.journal
	if m.QoS == 1 {
		if f.identity = m.fingerprint(); !m.dup {
			return true
		}
	} else if r := c.reserveLocked(m.ID); r == nil || !r.stored || j.active+j.settling >= maxQoS2 {
		j.blocked = true
		return false
	} else {
		f.identity, f.journaled, m.dup = m.ID, true, r.restored
	}
	if i := j.findReserved(m.QoS, f.identity); i >= 0 {
		f.id = j.reserved[i].id
		j.reserved = slices.Delete(j.reserved, i, i+1)
	}
	return true
}

// releaseReservedLocked handles a PUBREC for a message that only an earlier connection has sent. It reports whether
// there is one.
func (c *conn) releaseReservedLocked(id uint16) bool {
	j, flights := c.journal, &c.outbound.flights
	i := slices.IndexFunc(j.reserved, func(r *reservation) bool { return r.qos == 2 && r.restored && r.id == id })
	if i < 0 {
		return false
	}
	identity := j.reserved[i].identity
	if j.reserved = slices.Delete(j.reserved, i, i+1); identity != 0 {
		j.effects = append(j.effects, func() { // until the release is stored, the message must stay in its queue
			j.inherited = lastN(append(j.inherited, identity), maxInherited)
			j.put(itemInherited, appendNumbers(nil, j.inherited), nil)
		})
	}
	c.addFlightLocked(flight{id: id, identity: identity, journaled: true, awaits: wire.TypePubrec})
	c.releaseLocked(&flights.all[len(flights.all)-1])
	return true
}

// releaseLocked handles the PUBREC of a journaled flight.
func (c *conn) releaseLocked(f *flight) {
	j, flights, id := c.journal, &c.outbound.flights, f.id
	if f.released {
		c.sendAckLocked(wire.TypePubrel, id, wire.Success)
	}
	if f.awaits == wire.TypePubcomp {
		return
	}
	f.awaits = wire.TypePubcomp
	j.putSent(id, f.identity, true, func() {
		f := &flights.all[flights.find(id)] // handleAck keeps it until now
		if f.released = true; f.consumer != nil {
			j.settling, j.unflushed = j.settling+1, j.unflushed+1
		}
		f.settleLocked(false)
		c.sendAckLocked(wire.TypePubrel, id, wire.Success)
	})
}

// completeLocked frees the packet ID of a journaled flight, after PUBCOMP or a PUBREC with an error code.
func (c *conn) completeLocked(f *flight) {
	j := c.journal
	j.active--
	if j.put(itemKey(itemSent, f.id), nil, nil); f.released && f.search == nil {
		j.completed, j.completedChanged = lastN(append(j.completed, f.identity), 2*maxQoS2), true
	}
	c.unblockLocked()
}

// settled is called when the queues have stored the settlements of n QoS 2 deliveries.
func (c *conn) settled(n int) {
	c.out.LockState()
	c.journal.settling -= n
	c.unblockLocked()
	c.out.UnlockBuffered()
	c.in.Wake()
}
