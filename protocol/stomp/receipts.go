package stomp

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// maxReceiptBytes is how many bytes of receipts may wait before the reader stops reading.
const maxReceiptBytes = 1 << 20

// receipts holds the receipts that wait for a confirm, and those that follow them. Publishes are numbered from 1.
type receipts struct {
	// waiting[head:] has, for each receipt, the number of the publish that it waits for (8 bytes), the length of its
	// ID (2 bytes) and the ID.
	waiting []byte
	head    int

	confirmed uint64 // the last publish that was confirmed or refused
	watched   uint64 // the first publish with a receipt, from which on a refusal closes the connection; 0 if none
	dropped   bool   // a publish was refused
	failed    bool   // a refusal closes the connection, so no further receipt is sent
	wake      bool   // the reader waits for a confirm
	final     []byte // the receipt of DISCONNECT, once nothing else is waiting; the reader owns it
}

const receiptPrefixBytes = 10

// first returns the oldest waiting receipt, if there is one.
func (r *receipts) first() (publish uint64, id []byte, ok bool) {
	b := r.waiting[r.head:]
	if len(b) == 0 {
		return 0, nil, false
	}
	return binary.BigEndian.Uint64(b), b[receiptPrefixBytes:][:binary.BigEndian.Uint16(b[8:])], true
}

// sendReceipt sends the receipt of a frame that has been handled, if the client wants one.
func (c *conn) sendReceipt(f *wire.Frame) {
	if id, wanted := f.Get(wire.Receipt); wanted {
		c.flush()
		c.queueReceipt(id, 0)
	}
}

// queueReceipt sends a receipt after all earlier ones and, unless publish is 0, after the confirm of that publish,
// which must be the next one.
func (c *conn) queueReceipt(id []byte, publish uint64) {
	c.out.LockState()
	defer c.out.UnlockBuffered()
	r := &c.receipts
	if r.watched == 0 {
		r.watched = publish
	}
	switch {
	case r.failed:
	case publish == 0 && len(r.waiting) == 0:
		c.appendReceiptLocked(c.out.SegmentLocked(), id)
	default:
		r.waiting = binary.BigEndian.AppendUint64(r.waiting, publish)
		r.waiting = append(binary.BigEndian.AppendUint16(r.waiting, uint16(len(id))), id...) // see wire.MaxHeadBytes
	}
}

// confirmLocked handles the confirm, or the refusal, of all publishes up to tag.
func (c *conn) confirmLocked(s *frontend.Segment, tag uint64, _, accepted bool) {
	r := &c.receipts
	r.confirmed, r.dropped = tag, r.dropped || !accepted
	if !accepted && r.watched > 0 && tag >= r.watched && !r.failed {
		_, id, _ := r.first()
		c.base.Fail(errRefused(id))
		r.failed, r.waiting, r.head = true, nil, 0
	}
	for publish, id, ok := r.first(); ok && publish <= tag; publish, id, ok = r.first() {
		if c.appendReceiptLocked(s, id); publish == 0 {
			s.KeepOrder() // a client stops listening to a subscription at the receipt of UNSUBSCRIBE
		}
		r.head += receiptPrefixBytes + len(id)
	}
	if r.head > len(r.waiting)/2 {
		r.waiting, r.head = r.waiting[:copy(r.waiting, r.waiting[r.head:])], 0
	}
	if r.wake {
		r.wake = false
		c.in.Wake()
	}
}

// errRefused replaces the receipt with the given ID, if there is one. STOMP has no negative confirm.
func errRefused(id []byte) error {
	e := fatal("Message refused", "A message was not accepted, because its queue is full or unavailable, or this node has no majority.\n"+
		"Send the messages again for which you have no receipt.\n")
	if id != nil {
		e.header = [2]string{"receipt-id", string(id)}
	}
	return e
}

// waitsFor returns the result of cond. If that is true, the next confirm wakes the reader. A connection whose output is
// discarded gets no confirms, and waits for none.
func (c *conn) waitsFor(cond func(r *receipts) bool) bool {
	c.out.LockState()
	defer c.out.UnlockBuffered()
	c.receipts.wake = !c.out.DiscardingLocked() && cond(&c.receipts)
	return c.receipts.wake
}

// awaitsConfirms reports whether a publish is neither confirmed nor refused.
func (c *conn) awaitsConfirms() bool {
	next := c.publisher.NextConfirmTag()
	return c.waitsFor(func(r *receipts) bool { return r.confirmed+1 < next })
}

// awaitsReceipts reports whether a receipt can still be sent. The one for a SEND that failed never can.
func (c *conn) awaitsReceipts() bool {
	next := c.publisher.NextConfirmTag()
	return c.waitsFor(func(r *receipts) bool {
		publish, _, ok := r.first()
		return ok && publish < next
	})
}

func (c *conn) hasTooManyReceipts() bool {
	return c.waitsFor(func(r *receipts) bool { return len(r.waiting)-r.head > maxReceiptBytes })
}

// trimReceipts releases the memory for the receipts of an idle connection.
func (c *conn) trimReceipts() {
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if len(c.receipts.waiting) == 0 {
		c.receipts.waiting = nil
	}
}
