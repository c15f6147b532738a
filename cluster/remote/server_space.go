package remote

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// A batch whose messages do not fit on the disk waits in memory without an acknowledgement, and so do the later
// publishes of its node. The disk alarm and maxInflightBytes bound them. Other frames pass, because deliveries,
// settlements, purges and deletions are what frees the space.
//
// A batch waits with its settlements, because it may be a transaction. Later settlements of those consumers wait too,
// because their ranges may cover the same deliveries.

// DiskBackend is a Backend whose disk can be full.
type DiskBackend interface {
	// HasDiskSpace reports whether this node can store that many bytes of another node's messages. If not, it raises
	// the disk alarm for a while.
	HasDiskSpace(bytes int) bool
}

// spacePollInterval is how often a Server checks whether the first waiting batch fits.
const spacePollInterval = 250 * time.Millisecond

// spaceQueue holds the frames that wait for disk space. inbox.mu guards it.
type spaceQueue struct {
	frames    []heldFrame     // not empty
	consumers map[uint32]bool // those whose settlements wait
	timer     *time.Timer
}

// findPublish reads a batch up to the first message for which match is true, and reports whether there is one. It
// calls settles for each consumer that the batch has named until then.
func findPublish(body []byte, match func(p *parser) bool, settles func(consumerID uint32)) bool {
	p := newParser(body)
	for p.Uvarint(); p.More() && !p.Failed(); {
		switch p.Byte() {
		case opPublish:
			if match(p) {
				return true
			}
		case opSettle:
			settles(p.settlement().consumerID)
		case opAnnotate:
			settles(p.annotation().consumerID)
		case opDeferrable:
		default:
			p.Fail() // handleBatch reports it
		}
	}
	return false
}

func hasPublish(body []byte) bool {
	return findPublish(body, func(*parser) bool { return true }, func(uint32) {})
}

// lacksSpace reports whether the disk is too full for that many bytes.
func (s *Server) lacksSpace(bytes int) bool {
	disk, ok := s.backend.(DiskBackend)
	return ok && !disk.HasDiskSpace(bytes)
}

// fits reports whether a batch can be stored now.
func (s *Server) fits(body []byte) bool {
	if !hasPublish(body) || !s.lacksSpace(len(body)) {
		return true
	}
	return !findPublish(body, func(p *parser) bool {
		var targets []*queue.Queue
		m, _ := p.publish(func(id uint64) { targets = append(targets, s.backend.LocalQueue(id)) })
		return slices.ContainsFunc(targets, func(q *queue.Queue) bool { return q != nil && queue.NeedsDisk(q, &m) })
	}, func(uint32) {})
}

// admitBatch handles a batch, or makes it wait for disk space.
func (s *Server) admitBatch(body []byte) error {
	w := s.inbox.noSpace
	if w == nil && s.fits(body) {
		return s.handleBatch(newParser(body))
	}
	if w == nil {
		w = &spaceQueue{consumers: map[uint32]bool{}}
		s.inbox.noSpace, w.timer = w, time.AfterFunc(spacePollInterval, func() { s.retryWithSpace(w) })
	}
	var consumers []uint32
	findPublish(body, func(p *parser) bool { p.publish(func(uint64) {}); return false },
		func(id uint32) { consumers = append(consumers, id) })
	if !hasPublish(body) && !slices.ContainsFunc(consumers, func(id uint32) bool { return w.consumers[id] }) {
		return s.settleAhead(newParser(body))
	}
	for _, id := range consumers {
		w.consumers[id] = true
	}
	w.add(msgBatch, body)
	return nil
}

func (w *spaceQueue) add(kind byte, body []byte) {
	w.frames = append(w.frames, heldFrame{kind, bytes.Clone(body), time.Now().Add(openTimeout)})
}

func (w *spaceQueue) dropFirst() { w.frames[0], w.frames = heldFrame{}, w.frames[1:] }

// settleAhead applies a batch without messages before the waiting ones. A leader must not record its number, which
// would turn them into duplicates. Repeating a settlement does no harm.
func (s *Server) settleAhead(p *parser) error {
	r, b := batchAck{sender: s.session, number: p.Uvarint()}, queue.NewBatch()
	detached, _ := s.decodeBatch(p, b, func(uint64) {})
	if p.Failed() {
		return errMalformed
	}
	s.backend.Store(b, r.send)
	for _, rc := range detached {
		s.removeIfFinished(rc)
	}
	return nil
}

// retryWithSpace handles the frames of w, up to the first one that still has to wait.
func (s *Server) retryWithSpace(w *spaceQueue) {
	in := &s.inbox
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.noSpace != w { // the session has ended
		return
	}
	for ; len(w.frames) > 0; w.dropFirst() {
		f, err := w.frames[0], errOpening
		if f.kind == msgRedirectAck {
			s.handleRedirectAck(newParser(f.body).Uvarint())
			continue
		}
		if s.fits(f.body) {
			in.pastDeadline = !time.Now().Before(f.deadline)
			err = s.handleBatch(newParser(f.body))
			in.pastDeadline = false
		}
		if err == errOpening {
			w.timer.Reset(spacePollInterval)
			return
		}
		in.malformed = cmp.Or(in.malformed, err)
	}
	in.noSpace = nil
}
