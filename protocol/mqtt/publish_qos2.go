package mqtt

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"

	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// A QoS 2 message of a persistent session reaches each queue once, although no append spans the queues and the record:
//
//  1. The record stores a receipt, which gives the packet ID a number.
//  2. The message is routed with that number, which makes a queue drop a second copy; see queue.Sequence. If the client
//     resends the message through another connection, only the queues that lack it take it.
//  3. PUBREC follows the confirm. The receipt is then marked, which spares a resend the routing.
//  4. PUBCOMP follows the deletion of the receipt, because the client can then use the packet ID again.

// receipt is a QoS 2 message from the client, until its PUBREL.
type receipt struct {
	epoch, number uint64
	// checksum tells a resend from the new message of a client that has forgotten its session, as most do in a restart.
	checksum  uint32
	confirmed bool

	routed bool // by this connection
}

const receiptBytes = 8 + 8 + 4 + 1

func (r *receipt) encode() []byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, receiptBytes), r.epoch), r.number)
	return appendBool(binary.BigEndian.AppendUint32(b, r.checksum), r.confirmed)
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// ownProducer is set in the epoch of a connection that has inherited unconfirmed receipts. A queue remembers only a few
// epochs of each producer, so such a connection counts as another producer, and does not displace their epochs.
const ownProducer = 1

// receipts is the inbound part of a journal.
type receipts struct {
	received          map[uint16]*receipt
	epoch, lastNumber uint64 // of this connection's receipts. A random epoch never repeats, even after a restore
	floor             uint64 // no lower number is unfinished
	unfinished        map[uint64]bool
}

func (rs *receipts) setReceipt(id uint16, r *receipt) {
	if rs.received == nil {
		rs.received, rs.unfinished, rs.epoch = map[uint16]*receipt{}, map[uint64]bool{}, rand.Uint64()&^ownProducer
	}
	rs.received[id] = r
}

func (rs *receipts) restoreReceipt(id uint16, b []byte) {
	if be := binary.BigEndian; len(b) >= receiptBytes {
		rs.setReceipt(id, &receipt{epoch: be.Uint64(b), number: be.Uint64(b[8:]), checksum: be.Uint32(b[16:]),
			confirmed: b[20] != 0})
		if !rs.received[id].confirmed {
			rs.epoch |= ownProducer
		}
	}
}

// finish notes that no queue needs the number of a receipt any more. r may be nil.
func (rs *receipts) finish(r *receipt) {
	if r != nil && r.epoch == rs.epoch {
		for delete(rs.unfinished, r.number); rs.floor <= rs.lastNumber && !rs.unfinished[rs.floor]; {
			rs.floor++
		}
	}
}

func (j *journal) addReceipt(id uint16, checksum uint32) *receipt {
	old, r := j.received[id], &receipt{checksum: checksum}
	j.setReceipt(id, r)
	j.lastNumber++
	r.epoch, r.number, j.unfinished[j.lastNumber] = j.epoch, j.lastNumber, true
	j.put(itemKey(itemReceived, id), r.encode(), func() { j.finish(old) })
	return r
}

// confirmReceipt notes that all queues have a message.
func (j *journal) confirmReceipt(id uint16) {
	if r := j.received[id]; r != nil && r.routed && !r.confirmed {
		r.confirmed = true
		j.finish(r)
		j.put(itemKey(itemReceived, id), r.encode(), nil)
	}
}

// removeReceipt frees a packet ID, and reports whether it was in use.
func (j *journal) removeReceipt(id uint16) bool {
	r := j.received[id]
	if r != nil {
		delete(j.received, id)
		j.put(itemKey(itemReceived, id), nil, func() { j.finish(r) })
	}
	return r != nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (in *inbound) checksum(pub *wire.Publish) uint32 {
	name := pub.Topic
	if len(name) == 0 {
		name = in.aliases[pub.TopicAlias]
	}
	return crc32.Update(crc32.Checksum(name, castagnoli)+1, castagnoli, pub.Payload)
}

// identify returns the ID of a QoS 2 message and, in a persistent session, its sequence. It may flush and wait.
func (in *inbound) identify(pub *wire.Publish) (id uint64, seq queue.Sequence, err error) {
	c := in.conn
	if c.journal == nil {
		return rand.Uint64(), seq, nil
	}
	j, checksum := c.journal, in.checksum(pub)
	c.out.LockState()
	r := j.received[pub.PacketID]
	isNew := r == nil || r.checksum != checksum && !in.acks.received[pub.PacketID]
	if isNew {
		r = j.addReceipt(pub.PacketID, checksum)
		in.addReceiptsAheadLocked()
	} else if r.confirmed {
		in.acks.noteReceived(pub.PacketID)
	}
	r.routed, seq = true, queue.Sequence{Producer: c.client.hash, Epoch: r.epoch, Number: r.number}
	if r.epoch&ownProducer != 0 {
		seq.Producer ^= r.epoch
	}
	if r.epoch == j.epoch {
		seq.Floor = min(j.floor, r.number)
	}
	if c.out.UnlockBuffered(); isNew {
		err = c.awaitJournal()
	}
	return r.epoch + r.number, seq, err
}

// addReceiptsAheadLocked adds receipts for the next messages in the read buffer, so that they share one wait.
func (in *inbound) addReceiptsAheadLocked() {
	c := in.conn
	for start := c.input.start; start < c.input.end; {
		data := c.input.buffer[start:c.input.end]
		h, complete, err := wire.ParseHeader(data)
		if err != nil || !complete || h.Size+h.Remaining > len(data) {
			return
		}
		start += h.Size + h.Remaining
		var pub wire.Publish
		if h.Type == wire.TypePublish &&
			wire.ParsePublish(h, data[h.Size:][:h.Remaining], c.client.version, &pub) == nil &&
			pub.QoS == 2 && c.journal.received[pub.PacketID] == nil {
			c.journal.addReceipt(pub.PacketID, in.checksum(&pub))
		}
	}
}

// handlePubrel completes a publish with QoS 2.
func (c *conn) handlePubrel(id uint16) {
	c.out.LockState()
	defer c.out.UnlockBuffered()
	j, code := c.journal, wire.PacketIDNotFound
	if in := c.inbound; in != nil && in.acks.received[id] {
		code = wire.Success
		delete(in.acks.received, id)
	}
	// The session's previous connection may have lost the PUBCOMP.
	if j != nil && j.removeReceipt(id) || c.expiry > 0 && !c.client.cleanStart {
		code = wire.Success
	}
	if j == nil {
		c.sendAckLocked(wire.TypePubcomp, id, code)
	} else {
		j.effects = append(j.effects, func() { c.sendAckLocked(wire.TypePubcomp, id, code) })
	}
}
