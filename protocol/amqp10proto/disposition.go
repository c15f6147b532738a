package amqp10proto

import (
	"strings"

	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/queue"
)

// disposition handles the client's outcomes for deliveries.
func (s *session) disposition(body []byte) error {
	var d wire.Disposition
	if err := d.Parse(body); err != nil {
		return err
	}
	state := &d.State
	switch undecided := state.Code == 0 || state.Code == wire.Received; {
	case !d.Receiver: // the server settles a publish together with its outcome
		return nil
	case undecided && !d.Settled:
		return nil
	case undecided:
		state.Code = 0 // each link has its default outcome
	case state.Code < wire.Accepted || state.Code > wire.Modified:
		s.fail(wire.Errorf(wire.InvalidField, "Unrecognised state: %s in DISPOSITION", wire.Name(state.Code)))
		return nil
	}
	if int32(d.Last-d.First) < 0 {
		s.fail(wire.Errorf(wire.InvalidField, "last (%d) precedes first (%d) in DISPOSITION", d.Last, d.First))
		return nil
	}
	c := s.conn
	c.out.LockState()
	defer c.out.UnlockBuffered()
	s.settleRangeLocked(&d)
	if !d.Settled {
		d.Receiver, d.Settled = false, true
		seg := c.out.SegmentLocked()
		seg.Extend(d.Append(seg.Bytes(), s.channel))
	}
	return nil
}

// settleRangeLocked adds the outcomes of a disposition to the read cycle's batch, which does not call a queue yet.
func (s *session) settleRangeLocked(d *wire.Disposition) {
	u := &s.unsettled
	first := int64(u.LastTag()) + int64(int32(d.First-uint32(u.LastTag()-1)))
	last := first + int64(d.Last-d.First)
	var l *consumerLink
	var from, to uint64 // a run of consecutive deliveries to l
	for i, end := u.Range(uint64(max(first, 0)), uint64(max(last, 0))); i < end; i++ {
		e := u.At(i)
		if !e.IsOpen() {
			continue
		}
		if l == nil || e.Slot() != l.handle || e.ID() != to+1 {
			l.settleLocked(&d.State, from, to)
			l, from = s.links[e.Slot()].(*consumerLink), e.ID()
		}
		to = e.ID()
		u.Drop(e)
	}
	l.settleLocked(&d.State, from, to)
	u.Trim()
}

// settleLocked applies an outcome to the deliveries with the queue's IDs in [from, to]. It does nothing if l is nil.
func (l *consumerLink) settleLocked(state *wire.State, from, to uint64) {
	if l == nil {
		return
	}
	if state.Code == 0 {
		state = &l.defaultOutcome
	}
	cy := &l.s.conn.cycle
	if cy.outcomes == nil {
		cy.outcomes = queue.NewBatch()
	}
	b := cy.outcomes
	l.unsettled -= int(to - from + 1)
	if state.Code == wire.Accepted || l.consumer.Queue().IsStream() { // a stream keeps its messages anyway
		l.counts.Acknowledged += to - from + 1
		if l.s.conn.faults == nil {
			b.Settle(l.consumer, from, to)
		} else {
			l.acceptWithFaults(b, from, to)
		}
		return
	}
	annotations := []byte(state.Annotations)
	if e := state.Error; e != nil {
		annotations = queue.ErrorAnnotation(strings.TrimSuffix(e.Condition+": "+e.Description, ": "))
	}
	for id := from; annotations != nil && id <= to; id++ {
		if cy.annotated += len(annotations); cy.annotated > maxAnnotatedBytes {
			break
		}
		b.Annotate(l.consumer, id, annotations)
	}
	switch {
	case state.Code == wire.Rejected || state.UndeliverableHere:
		b.Discard(l.consumer, from, to)
	case state.DeliveryFailed:
		b.Reject(l.consumer, from, to)
	default:
		b.Return(l.consumer, from, to)
	}
}
