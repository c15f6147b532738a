package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// The reasons why a message cannot be sent now.
const (
	noCredit     = "the destination grants no link credit, probably because of an alarm or a slow queue"
	windowClosed = "the destination has closed its session window, probably because of an alarm"
)

// blockedAfter is how long Send waits in the middle of a message before it calls Handler.Blocked.
const blockedAfter = 250 * time.Millisecond

// Send buffers the message that consists of parts until Flush. It sends nothing if it returns an error, or the reason
// why the caller should try again after Handler.Credited. Once it has begun a message, it blocks while the server's
// session window is closed or the socket is full. Handler.Failed reports write errors.
func (c *Conn) Send(parts ...[]byte) (blocked string, err error) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	if c.maxMessageSize > 0 && uint64(size) > c.maxMessageSize {
		return "", fmt.Errorf("a message has %d bytes, but the server's max-message-size is %d", size, c.maxMessageSize)
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	head, blocked := c.beginMessage()
	if blocked != "" {
		return blocked, nil
	}
	for part := []byte(nil); ; {
		start, n := len(c.out), min(size, c.maxFrame-wire.TransferHeadSize)
		c.out = head.Append(c.out)
		for left := n; left > 0; {
			if len(part) == 0 {
				part, parts = parts[0], parts[1:]
			}
			k := min(left, len(part))
			c.out, part, left = append(c.out, part[:k]...), part[k:], left-k
		}
		size -= n
		if wire.FinishTransfer(c.out[start:], n, size > 0); len(c.out) >= flushBytes {
			c.flushLocked()
		}
		if size == 0 || !c.takeWindow() && !c.awaitWindowLocked() {
			return "", nil
		}
	}
}

// beginMessage takes the link credit for a message, and the session window for its first frame.
func (c *Conn) beginMessage() (head wire.TransferHead, blocked string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.remoteWindow == 0:
		return head, windowClosed
	case c.credit == 0:
		return head, noCredit
	}
	head = wire.TransferHead{DeliveryID: uint32(c.sent), Settled: c.link.Settled}
	c.credit, c.deliveryCount, c.sent = c.credit-1, c.deliveryCount+1, c.sent+1
	c.remoteWindow, c.nextOutgoing = c.remoteWindow-1, c.nextOutgoing+1
	return head, ""
}

// takeWindow takes the session window for one frame, if it is open.
func (c *Conn) takeWindow() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.remoteWindow == 0 {
		return false
	}
	c.remoteWindow, c.nextOutgoing = c.remoteWindow-1, c.nextOutgoing+1
	return true
}

// awaitWindowLocked waits until takeWindow succeeds, or returns false when the connection ends. It releases writeMu
// meanwhile, so that heartbeats continue.
func (c *Conn) awaitWindowLocked() (open bool) {
	c.flushLocked()
	slow, ended := time.After(blockedAfter), false
	for !ended && !c.takeWindow() {
		c.writeMu.Unlock()
		select {
		case <-c.opened:
		case <-slow:
			slow = nil
			c.handler.Blocked(windowClosed)
		case <-c.done:
			ended = true
		}
		c.writeMu.Lock()
	}
	if slow == nil {
		c.handler.Blocked("")
	}
	return !ended
}

func (r *reader) disposition(body []byte) error {
	var d wire.Disposition
	if err := d.Parse(body); err != nil {
		return err
	}
	c := r.c
	if isOutcome := d.State.Code >= wire.Accepted && d.State.Code <= wire.Modified; !isOutcome {
		d.State.Code = 0
	}
	if c.link.Receiver || !d.Receiver || d.State.Code == 0 && !d.Settled {
		return nil
	}
	c.mu.Lock()
	sent := c.sent
	c.mu.Unlock()
	// Delivery IDs wrap around, so they count as distances from the newest one.
	newest := uint32(sent - 1)
	first, last := int32(newest-d.First), int32(newest-d.Last)
	if last < 0 || first < last || uint64(first) >= sent {
		return errors.New("the server settled a message that was not sent")
	}
	c.handler.Settled(sent-uint64(first), sent-uint64(last), d.State)
	return nil
}
