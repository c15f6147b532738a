package client

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	amqp091 "github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// maxMessageBytes is the largest message that the client receives.
const maxMessageBytes = amqp091.MaxBodyBytes + amqp10.MaxMetadataSize

// maxPrefetch is the highest limit for unsettled deliveries.
const maxPrefetch = math.MaxUint16

// Consume grants link credit, so that at most prefetch messages are unsettled. 0 means the highest limit.
func (c *Conn) Consume(prefetch uint16) {
	c.write(func(b []byte) []byte {
		if c.prefetch = uint32(prefetch); prefetch == 0 {
			c.prefetch = maxPrefetch
		}
		return c.appendFlowLocked(b, false)
	})
}

// Cancel withdraws the link credit. Handler.Cancelled follows when the server has confirmed that, or after a timeout,
// because not all servers respond to an echo.
func (c *Conn) Cancel() {
	c.write(func(b []byte) []byte {
		c.prefetch, c.cancelTimer = 0, time.AfterFunc(replyTimeout, c.handler.Cancelled)
		return c.appendFlowLocked(b, true)
	})
}

// Accept settles the deliveries up to tag as accepted.
func (c *Conn) Accept(tag uint64) { c.accept(0, tag) }

// AcceptOne settles one delivery as accepted.
func (c *Conn) AcceptOne(tag uint64) { c.accept(tag, tag) }

func (c *Conn) accept(first, last uint64) {
	c.write(func(b []byte) []byte {
		from, _ := slices.BinarySearch(c.tags, first)
		to, _ := slices.BinarySearch(c.tags, last+1)
		if b = appendDispositions(b, c.unsettled[from:to], wire.Accepted); from == 0 {
			c.unsettled, c.tags = c.unsettled[to:], c.tags[to:]
		} else {
			c.unsettled, c.tags = slices.Delete(c.unsettled, from, to), slices.Delete(c.tags, from, to)
		}
		if c.prefetch > 0 && c.credit <= c.prefetch/2 { // each grant costs a replicated queue a log entry
			b = c.appendFlowLocked(b, false)
		}
		return b
	})
}

// appendDispositions appends one disposition for each run of consecutive delivery IDs.
func appendDispositions(dst []byte, ids []uint32, outcome uint64) []byte {
	for len(ids) > 0 {
		n := 1
		for n < len(ids) && ids[n] == ids[n-1]+1 {
			n++
		}
		d := wire.Disposition{Receiver: true, First: ids[0], Last: ids[n-1], Settled: true,
			State: wire.State{Code: outcome}}
		dst, ids = d.Append(dst, 0), ids[n:]
	}
	return dst
}

func (r *reader) transfer(body []byte) error {
	var t wire.Transfer
	switch err := t.Parse(body); {
	case err != nil:
		return err
	case t.MessageFormat != 0:
		return fmt.Errorf("the server sent a message with the unsupported message-format %#x", t.MessageFormat)
	case !r.receiving && !t.DeliveryID.Set, r.receiving && t.DeliveryID.Or(r.id) != r.id:
		return errors.New("the server sent a transfer with a missing or wrong delivery-id")
	case len(r.partial)+len(t.Payload) > maxMessageBytes:
		return fmt.Errorf("a message exceeds the limit of %d bytes", maxMessageBytes)
	}
	c, encoded, owned := r.c, t.Payload, r.receiving || t.More
	r.id, r.receiving = t.DeliveryID.Or(r.id), t.More && !t.Aborted
	if owned && !t.Aborted {
		c.handler.WaitForSpace(len(r.partial) + len(t.Payload))
		r.partial = append(r.partial, t.Payload...)
		encoded = r.partial
	}
	tag, err := c.countTransfer(r.id, !r.receiving, t.Aborted)
	if r.receiving || err != nil {
		return err
	}
	if r.partial = nil; t.Aborted {
		c.needFlow.notify() // no call of Accept renews the credit that it has used
	} else {
		c.handler.Deliver(tag, encoded, owned)
	}
	return nil
}

// countTransfer records a received frame. If that is the last one of a message, it returns the message's tag.
func (c *Conn) countTransfer(id uint32, last, aborted bool) (tag uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nextIncoming++; !last {
		return 0, nil
	}
	c.deliveryCount++
	c.credit -= min(c.credit, 1) // messages may be on their way when Cancel withdraws the credit
	if len(c.unsettled) >= maxPrefetch {
		return 0, errors.New("the server sent more messages than its link credit allows")
	}
	if !aborted {
		c.received++
		c.unsettled, c.tags = append(c.unsettled, id), append(c.tags, c.received)
	}
	return c.received, nil
}
