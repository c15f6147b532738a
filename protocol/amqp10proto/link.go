package amqp10proto

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// maxNameBytes limits the name and the address of a link, which the server keeps.
const maxNameBytes = 4096

// link is what the links of both directions have in common.
type link struct {
	s              *session
	handle         uint32
	name, address  string
	settleMode     uint32 // the sender's
	maxMessageSize uint64 // 0 means no limit
	management     bool   // the link is half of a pair at managementAddress
	temporaryQueue string // deleted with the link
	earlyFailure   error  // see failLater; owned by the reader

	// detachedByClient means that the unsettled deliveries get the default outcome. It is owned by the reader.
	detachedByClient bool

	// Guarded by the lock. Only the reader changes closed, so it may read it without the lock.
	deliveryCount, credit uint32
	closed                bool
}

// attached is a *publisherLink or a *consumerLink. Only the reader calls its methods, except for viewLocked.
type attached interface {
	common() *link
	// resolve finds or creates the link's node in the broker, and fills in the reply. It may block, so it does not run
	// on the reader, which does not know the link yet.
	resolve(a, reply *wire.Attach) error
	// start runs once the reply has been sent.
	start()
	flowLocked(f *wire.Flow)
	// checkAccess repeats the permission check of resolve.
	checkAccess() error
	// closeLocked ensures that the link sends no further frame. The read cycle must have been flushed.
	closeLocked()
	// release frees what a closed or refused link has in the broker, except for the consumer that it returns.
	release() *queue.Consumer
	viewLocked(session *frontend.ChannelView) frontend.AMQP10LinkView
}

func (l *link) common() *link { return l }

// flowFrameLocked returns a flow with the link's state.
func (l *link) flowFrameLocked() wire.Flow {
	return wire.Flow{Handle: wire.Some(l.handle), DeliveryCount: wire.Some(l.deliveryCount),
		LinkCredit: wire.Some(l.credit)}
}

func (s *session) attach(body []byte) error {
	a := new(wire.Attach)
	switch err := a.Parse(bytes.Clone(body)); { // a outlives the frame
	case err != nil:
		return err
	case a.Handle > s.handleMax:
		s.fail(wire.Errorf(wire.FramingError, "link handle value (%d) exceeds maximum link handle value (%d)",
			a.Handle, s.handleMax))
		return nil
	case s.links[a.Handle] != nil || s.slow[a.Handle] != nil:
		s.fail(wire.Errorf(wire.HandleInUse, "handle %d is already in use by another link", a.Handle))
		return nil
	}
	c, renewals, mark := s.conn, s.conn.renewals, s.conn.base.RecheckMark()
	l, err := s.newLink(a)
	if err != nil {
		s.refuse(a, err)
		return nil
	}
	reply := &wire.Attach{Name: a.Name, Handle: a.Handle, Receiver: !a.Receiver}
	pending := &pendingAttach{Attach: a}
	var finish func() error
	finish = func() error {
		if err == nil && c.renewals != renewals && !s.ended {
			renewals = c.renewals
			s.await(func() { err = l.checkAccess() }, finish)
			return nil
		}
		s.finishPending(pending)
		if err == nil {
			err = l.common().earlyFailure
		}
		if err == nil && l.common().management {
			err = s.checkPair(l)
		}
		if err != nil || s.ended || pending.abandoned {
			if c.releaseLinks([]attached{l}); !pending.abandoned {
				s.refuse(a, err)
			}
			return nil
		}
		c.send(func(b []byte) []byte {
			s.links[a.Handle] = l
			return reply.Append(b, s.channel)
		})
		c.base.RecheckSince(mark)
		if l.start(); pending.flow != nil {
			c.out.LockState()
			l.flowLocked(pending.flow)
			c.out.UnlockBuffered()
		}
		return nil
	}
	s.backgroundIfSlow(pending, s.await(func() { err = l.resolve(a, reply) }, finish))
	return nil
}

// newLink makes the checks of an attach that need no lookup.
func (s *session) newLink(a *wire.Attach) (attached, error) {
	common := link{s: s, handle: a.Handle, name: a.Name, settleMode: a.SenderSettleMode.Or(wire.SettleMixed)}
	resumed := a.Unsettled.Value().Elements()
	switch {
	case wire.IsCoordinator(a.Target):
		return nil, wire.Errorf(wire.NotImplemented, "Transactions not supported")
	case resumed.Len() > 0 || a.IncompleteUnsettled:
		return nil, wire.Errorf(wire.NotImplemented, "Link recovery not supported")
	case a.ReceiverSettleMode.N == wire.SettleSecond && common.settleMode != wire.SettleSettled:
		return nil, errSettleSecond
	case common.settleMode > wire.SettleMixed || a.ReceiverSettleMode.N > wire.SettleSecond:
		return nil, wire.Errorf(wire.InvalidField, "unknown settle mode")
	case len(a.Name) > maxNameBytes:
		return nil, wire.Errorf(wire.InvalidField, "the link name is longer than %d bytes", maxNameBytes)
	case !a.Receiver:
		common.deliveryCount = a.InitialDeliveryCount.N
		return &publisherLink{link: common, asksBackend: s.conn.broker.AsksBackend()}, nil
	}
	consumers := len(s.slow)
	for _, l := range s.links {
		if l, ok := l.(*consumerLink); ok && !l.management {
			consumers++
		}
	}
	if err := s.conn.broker.CheckConsumerLimit(consumers); err != nil {
		return nil, wire.Errorf(wire.ResourceLimitExceeded, "%s", describe(err).Description)
	}
	return &consumerLink{link: common}, nil
}

var errSettleSecond = wire.Errorf(wire.NotImplemented, "rcv-settle-mode second not supported")

// refuse responds to an attach with a null terminus, and detaches the link.
func (s *session) refuse(a *wire.Attach, err error) {
	if s.ended || lacksPermission(err) {
		s.fail(err)
		return
	}
	s.conn.warn("refusing AMQP 1.0 link", err, "link", logName(a.Name))
	s.sendRefusal(a, wire.Detach{Handle: a.Handle, Closed: true, Error: describe(err)})
}

func (s *session) sendRefusal(a *wire.Attach, detach wire.Detach) {
	reply := wire.Attach{Name: a.Name, Handle: a.Handle, Receiver: !a.Receiver,
		SenderSettleMode: a.SenderSettleMode, ReceiverSettleMode: a.ReceiverSettleMode}
	if a.Receiver {
		reply.Target, reply.InitialDeliveryCount = a.Target, wire.Some(0)
	} else {
		reply.Source = a.Source
	}
	s.conn.send(func(b []byte) []byte {
		s.links[a.Handle] = nil
		return detach.Append(reply.Append(b, s.channel), s.channel)
	})
}

func logName(name string) string { return broker.EscapeForLog(name[:min(len(name), 255)]) }

// detach handles the client's detach.
func (s *session) detach(body []byte) error {
	var d wire.Detach
	if err := d.Parse(body); err != nil {
		return err
	}
	if p := s.slow[d.Handle]; p != nil {
		s.abandon(p, d.Closed)
	} else if l := s.links[d.Handle]; l != nil {
		if d.Error != nil {
			s.conn.warn("AMQP 1.0 client detached a link with an error", d.Error, "link", logName(l.common().name))
		}
		l.common().detachedByClient = true
		s.remove(l, wire.Detach{Handle: d.Handle, Closed: d.Closed})
	}
	s.conn.out.LockState()
	delete(s.links, d.Handle)
	s.conn.out.UnlockBuffered()
	return nil
}

// fail detaches the link because of err, or ends its session if the user lacks a permission.
func (l *link) fail(err error) {
	switch s := l.s; {
	case l.closed:
	case lacksPermission(err):
		s.fail(err)
	default:
		s.conn.warn("detaching AMQP 1.0 link", err, "link", logName(l.name))
		s.remove(s.links[l.handle], wire.Detach{Handle: l.handle, Closed: true, Error: describe(err)})
	}
}

// failLater is fail for any goroutine. It may precede the end of the attach.
func (l *link) failLater(err error) {
	l.s.conn.post(func() error {
		if found := l.s.links[l.handle]; found != nil && found.common() == l {
			l.fail(err)
		} else {
			l.earlyFailure = err
		}
		return nil
	})
}

// remove releases a link, which requeues its unsettled deliveries, and then sends d.
func (s *session) remove(l attached, d wire.Detach) {
	c := s.conn
	c.flush()
	c.out.LockState()
	l.closeLocked()
	s.links[d.Handle] = nil
	s.updateWindowLocked()
	s.resumeLocked() // other links may have waited behind the link's last message
	c.out.UnlockBuffered()
	if k, ok := l.(*consumerLink); ok && k.consumer != nil {
		// Otherwise a queue on another node would send the released messages to this link again. lastID no longer
		// changes, because the link is closed.
		k.consumer.Grant(k.lastID, false, nil)
	}
	c.commitOutcomes()
	c.releaseLinks([]attached{l})
	c.send(func(b []byte) []byte { return d.Append(b, s.channel) })
}

// deleteTemporaryQueue starts to delete the queue that was created for a link. If that fails, the queue is deleted with
// the connection, because it is exclusive.
func (c *conn) deleteTemporaryQueue(l *link) {
	if l.temporaryQueue == "" || !c.running {
		return
	}
	start := func() { c.broker.DeleteQueue(&broker.QueueDelete{Queue: l.temporaryQueue}, func(int, error) {}) }
	if c.broker.AsksBackend() {
		c.base.Go(start)
	} else {
		start()
	}
}

// sortedLinks returns the attached links by handle. A caller other than the reader must hold the lock.
func (s *session) sortedLinks() (all []attached) {
	for _, l := range s.links {
		if l != nil {
			all = append(all, l)
		}
	}
	slices.SortFunc(all, func(a, b attached) int { return cmp.Compare(a.common().handle, b.common().handle) })
	return all
}
