package mqtt

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// During an alarm, the reader parks a client's publishes and handles its other packets, so that the client can still
// acknowledge deliveries and keep its connection alive. It stops reading once too much is parked.

const (
	maxParkedBytes = 64 << 10
	parkedOverhead = 64 // bytes per packet

	// The reader also stops while this many publishes wait for their acknowledgement, or this many bytes of retained
	// messages wait to be stored.
	maxPendingAcks          = 16 << 10
	maxPendingRetainedBytes = 1 << 20
)

func (c *conn) mustPark(p *packet) bool {
	return p.shared == nil && (c.inbound.parked != nil || c.acceptor.Alarm() != "")
}

func (c *conn) park(p *packet) error {
	in := c.inbound
	in.blocked.Store(true)
	in.parked = append(in.parked, packet{Header: p.Header, body: bytes.Clone(p.body)})
	size, budget := len(p.body)+parkedOverhead, &c.srv.opt.Broker.Budgets.BlockedPublishes
	budget.Add(size)
	if in.parkedBytes += size; in.parkedBytes > maxParkedBytes || budget.Exhausted() {
		return c.finishParked()
	}
	return nil
}

func (c *conn) mayReplayParked() bool {
	return c.inbound != nil && c.inbound.parked != nil && !c.inbound.replaying && c.acceptor.Alarm() == ""
}

// replayParked publishes the parked messages if the alarm has cleared. Deferred.Run must follow.
func (c *conn) replayParked() error {
	if !c.mayReplayParked() {
		return nil
	}
	if c.deferred != nil {
		c.inbound.replaying = true
		c.deferred.Add(allLanes, 0, c.inbound.tryParked)
		return nil
	}
	return c.inbound.publishParked()
}

// finishParked waits until the alarm has cleared, and publishes the parked messages.
func (c *conn) finishParked() error {
	if c.inbound == nil || c.inbound.parked == nil {
		return nil
	}
	if err := c.stallDuringAlarm(); err != nil {
		return err
	}
	return c.inbound.publishParked()
}

func (in *inbound) takeParked() (parked []packet) {
	in.conn.srv.opt.Broker.Budgets.BlockedPublishes.Add(-in.parkedBytes)
	parked, in.parked, in.parkedBytes = in.parked, nil, 0
	return parked
}

func (in *inbound) publishParked() error {
	parked := in.takeParked()
	in.blocked.Store(false)
	for i := range parked {
		if err := in.conn.replay(&parked[i]); err != nil {
			return err
		}
	}
	return nil
}

// replay handles a parked PUBLISH, or a parked PUBREL, whose body is its packet ID.
func (c *conn) replay(p *packet) error {
	if p.Type == wire.TypePubrel {
		c.handlePubrel(binary.BigEndian.Uint16(p.body))
		return nil
	}
	if c.deferred != nil {
		err := c.base.Authorize(c.flush, func() func(context.Context) { return c.inbound.preauthorize(p) })
		if err != nil {
			return err
		}
	}
	return c.inbound.publish(p)
}

func (c *conn) dropParked() {
	if n := len(c.inbound.takeParked()); n > 0 {
		c.warn("dropping unacknowledged messages of an MQTT client",
			fmt.Errorf("its connection ended while an alarm blocked %d packets", n))
	}
}

func (c *conn) stallDuringAlarm() error {
	c.startPublishing()
	c.flush()
	return c.base.AwaitAlarm(&c.inbound.blocked)
}

// reserve waits until the disk has space for a large message.
func (in *inbound) reserve(size int) (err error) {
	in.flush() // a later flush would release the reservation
	if stalled := in.conn.base.Stall(nil, func() bool {
		var ok bool
		ok, err = in.publisher.Reserve(size)
		in.blocked.Store(!ok && err == nil)
		return !ok && err == nil
	}); stalled != nil {
		return stalled
	}
	return err
}

// waitForCapacity slows down a client that has just published, if the queues, the disk or the store of retained
// messages cannot keep up.
func (c *conn) waitForCapacity() error {
	in := c.inbound
	in.published = false
	if remote := in.publisher.WaitForCapacity(); remote != nil {
		var ready atomic.Bool
		remote.OnCapacity(func() {
			ready.Store(true)
			c.in.Wake()
		})
		if err := c.base.Stall(nil, func() bool { return !ready.Load() }); err != nil {
			return err
		}
	}
	if err := c.base.AwaitDisk(); err != nil {
		return err
	}
	return c.base.Stall(nil, func() bool {
		c.out.LockState()
		defer c.out.UnlockBuffered()
		in.acks.readerWaits = in.acks.backloggedLocked()
		return in.acks.readerWaits
	})
}

func (a *acks) backloggedLocked() bool {
	return len(a.pending)-a.head > maxPendingAcks || a.retainedBytes > maxPendingRetainedBytes
}
