package stomp

import (
	"errors"
	"io"

	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// disconnect handles DISCONNECT. Its receipt means that all earlier SENDs are confirmed, and that the connection's
// messages and exclusive queues are released.
func (c *conn) disconnect(f *wire.Frame) error {
	id, wanted := f.Get(wire.Receipt)
	c.flush()
	c.mute()
	if !wanted {
		return errDisconnected
	}
	if err := c.stall(c.awaitsConfirms); err != nil {
		return err
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if c.receipts.dropped {
		return errRefused(id)
	}
	c.receipts.final = append([]byte{}, id...)
	return errDisconnected
}

// close releases the connection's resources and, if the socket still works, sends the last frames.
func (c *conn) close(cause error) {
	c.closing = true
	reason := errorFrameFor(cause)
	orderly := reason != nil || cause == errDisconnected || errors.Is(cause, io.EOF)
	if c.session != nil {
		c.flush()
		c.mute()
		c.releaseSubscriptions()
		if orderly && c.failure.Load() == nil {
			c.setTimeout(c.srv.opt.CloseTimeout)
			_ = c.stall(c.awaitsReceipts) // the connection closes without the receipts that take longer
		}
		c.release()
	}
	c.releaseInput()
	c.logClosed(cause)
	if reason != nil {
		c.sendError(reason)
	} else if c.receipts.final != nil {
		c.appendReceiptLocked(c.out.Lock(), c.receipts.final)
		c.out.UnlockBuffered()
	}
	if orderly {
		c.base.CloseWebSocket()
		c.hangUp()
	}
}

// release frees what an open connection has in the broker, apart from its subscriptions.
func (c *conn) release() {
	c.base.MarkClosed()
	c.base.CountChannelClosed()
	c.out.LockState()
	c.confirmer.FinishLocked()
	c.out.UnlockBuffered()
	c.abortAll()
	c.keepBacklog(nil)
	c.publisher.Close()
	c.session.Close()
}

// hangUp closes the server's side of the socket after the pending output, and discards what the client still sends.
// Closing a socket with unread data would send a TCP reset, which could make the client lose the last frames.
func (c *conn) hangUp() {
	c.closing = true
	c.base.DisableReset()
	c.setTimeout(c.srv.opt.CloseTimeout)
	if c.out.WaitDrained(0, c.srv.opt.CloseTimeout) && c.base.CloseWrite() {
		_, _ = io.Copy(io.Discard, c.in) // ends with the socket or the timeout
	}
}
