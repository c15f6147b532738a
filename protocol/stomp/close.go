package stomp

import (
	"errors"
	"io"

	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// disconnect handles DISCONNECT. Its receipt means that all earlier SENDs are confirmed, and that the connection's
// messages and exclusive queues are released.
func (c *conn) disconnect(f *wire.Frame) error {
	id, wanted := f.Get(wire.Receipt)
	c.flush()
	c.mute()
	if !wanted {
		return frontend.ErrClosedByClient
	}
	c.base.SetHeartbeats(c.peer.sendInterval, 0, c.appendHeartbeat) // a client that is leaving need not send any
	if err := c.base.Stall(nil, c.awaitsConfirms); err != nil {
		return err
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if c.receipts.dropped {
		return errRefused(id)
	}
	c.receipts.final = append([]byte{}, id...)
	return frontend.ErrClosedByClient
}

// Close implements frontend.Handler.
func (c *conn) Close(cause error) {
	if c.web && !c.base.IsWebSocket() {
		return // the client would not understand a frame
	}
	reason := errorFrameFor(cause)
	orderly := reason != nil || cause == frontend.ErrClosedByClient || errors.Is(cause, io.EOF)
	if c.session != nil {
		c.flush()
		c.mute()
		c.releaseSubscriptions()
		if orderly && c.base.Failure() == nil {
			_ = c.base.Stall(nil, c.awaitsReceipts) // the connection closes without the receipts that take longer
		}
		c.release()
	}
	c.releaseInput()
	if reason != nil {
		c.sendError(reason)
	} else if c.receipts.final != nil {
		c.appendReceiptLocked(c.out.Lock(), c.receipts.final)
		c.out.UnlockBuffered()
	}
	if orderly {
		c.base.HangUp(c.base.Timeouts().Close)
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
