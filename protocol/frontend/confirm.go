package frontend

import "github.com/leveretmq/leveret/broker"

// Confirmer sends the publisher confirms of one broker.Publisher. Confirms are encoded only just
// before the Writer writes, so a client that reads slowly gets a few confirms that each cover many
// publishes. A returned message always precedes its confirm, because it is in the buffer by then.
type Confirmer struct {
	w        *Writer
	confirms *broker.Confirms
	emit     func(tag uint64, multiple, ack bool) // stored to save an allocation per call

	// Guarded by w.mu.
	scheduled bool // listed in w.confirmers
	stopped   bool
}

// NewConfirmer puts p into confirm mode. encode appends the confirm of the publish with the sequence
// number tag, and of all earlier ones if multiple is true. It is called with the writer locked.
func (w *Writer) NewConfirmer(p *broker.Publisher, encode func(s *Segment, tag uint64, multiple, ack bool)) *Confirmer {
	c := &Confirmer{w: w}
	c.emit = func(tag uint64, multiple, ack bool) { encode(w.SegmentLocked(), tag, multiple, ack) }
	p.SelectConfirms(c.onDurable)
	c.confirms = p.Confirms()
	return c
}

// onDurable is called when publishes have become durable. The caller is usually the log's goroutine,
// which then writes the confirms itself. That delays the next sync by some microseconds, but saves
// waking a writer goroutine for each connection.
func (c *Confirmer) onDurable() {
	c.Schedule()
	c.w.Flush()
}

// Schedule makes the next write include the confirms that are ready. The reader calls it when
// Publisher.Flush returns true. It does not start the writer goroutine.
func (c *Confirmer) Schedule() {
	w := c.w
	w.mu.Lock()
	if !c.scheduled && !c.stopped && !w.discarding {
		c.scheduled = true
		w.confirmers = append(w.confirmers, c)
	}
	w.mu.Unlock()
}

// Stop ensures that no further confirm is appended to the output.
func (c *Confirmer) Stop() {
	c.w.mu.Lock()
	c.stopped = true
	c.w.mu.Unlock()
}

// FinishLocked appends the confirms that are ready, and then acts like Stop.
func (c *Confirmer) FinishLocked() {
	if !c.stopped && !c.w.discarding {
		c.confirms.Take(c.emit)
	}
	c.stopped = true
}

// appendLocked appends the confirms that are ready to w.cur.
func (c *Confirmer) appendLocked() {
	c.scheduled = false
	if !c.stopped && !c.w.discarding {
		c.confirms.Take(c.emit)
	}
}
