package remote

import (
	"bytes"
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Another node can learn of a queue before its home node has the definition, or while the home node
// is still opening it. A Server then holds back the frame that names the queue, and all later
// frames of that node, to keep them in order. The other node's flow control (maxInflightBytes and
// queue.BestEffort) bounds the memory that they use.

const (
	// openTimeout is how long a frame waits for its queue. After that, publishes fail and requests
	// get an error.
	openTimeout = 10 * time.Second
	// openPollInterval is how often a Server checks whether the queue has opened.
	openPollInterval = 5 * time.Millisecond
)

// queueState is what this node knows about a queue that another node has named. For a batch that
// names several queues, the highest value applies.
type queueState uint8

const (
	queueOpen        queueState = iota
	queueDeleted                // the deletion is committed, so publishes may be confirmed
	queueUnavailable            // the queue may exist, but this node cannot store anything in it
	queueOpening                // this node expects to host the queue soon
)

// errOpening reports that a frame had no effect and must be handled again later.
var errOpening = errors.New("the queue is not open yet")

// inbox holds the frames that wait for a queue to open.
type inbox struct {
	// mu guards the fields below. It is held while a frame is handled, and is acquired before all
	// other mutexes.
	mu           iolock.Mutex
	frames       []heldFrame
	timer        *time.Timer     // runs while frames is not empty; Close stops it
	pastDeadline bool            // the frame that is being handled has waited for openTimeout
	timedOut     map[uint64]bool // queues that did not open in time; no frame waits for them again
	malformed    error           // the error of a held frame, which the next Handle returns
	noSpace      *spaceQueue     // nil unless frames wait for disk space
}

// heldFrame is a copy of a frame, with the time at which it stops waiting.
type heldFrame struct {
	kind     byte
	body     []byte
	deadline time.Time
}

// Handle processes a frame. An error means that this frame, or a held frame before it, was
// malformed.
func (s *Server) Handle(kind byte, body []byte) error {
	in := &s.inbox
	in.mu.Lock()
	defer in.mu.Unlock()
	earlier := in.malformed
	in.malformed = nil
	if len(in.frames) == 0 || kind == msgDirectReply || kind == msgReplyLookup { // direct replies use no queue
		if err := s.handle(kind, body); err != errOpening {
			return cmp.Or(err, earlier)
		}
		in.timer = time.AfterFunc(openPollInterval, s.retryHeld)
	}
	in.frames = append(in.frames, heldFrame{kind, bytes.Clone(body), time.Now().Add(openTimeout)})
	return earlier
}

// retryHeld handles the held frames, up to the first one that still has to wait.
func (s *Server) retryHeld() {
	in := &s.inbox
	in.mu.Lock()
	defer in.mu.Unlock()
	for now := time.Now(); len(in.frames) > 0; {
		f := in.frames[0]
		in.pastDeadline = !now.Before(f.deadline)
		err := s.handle(f.kind, f.body)
		in.pastDeadline = false
		if err == errOpening {
			in.timer.Reset(openPollInterval)
			return
		}
		in.malformed = cmp.Or(in.malformed, err)
		in.frames[0], in.frames = heldFrame{}, in.frames[1:]
	}
	in.frames = nil
}

// reset drops the held frames at the end of a session. in.mu must be held.
func (in *inbox) reset() {
	if in.timer != nil {
		in.timer.Stop()
	}
	if in.noSpace != nil {
		in.noSpace.timer.Stop()
	}
	in.frames, in.timedOut, in.noSpace = nil, nil, nil
}

// lookup returns the queue with that ID, or nil and the reason why this node does not host it.
func (s *Server) lookup(id uint64) (*queue.Queue, queueState) {
	if q := s.backend.LocalQueue(id); q != nil {
		return q, queueOpen
	}
	return nil, s.missingState(id)
}

// missingState returns the reason why this node does not host a queue. inbox.mu must be held.
func (s *Server) missingState(id uint64) queueState {
	in := &s.inbox
	switch isDeleted, expected := s.backend.MissingReason(id); {
	case isDeleted:
		return queueDeleted
	case !expected || in.timedOut[id]:
		return queueUnavailable
	case !in.pastDeadline:
		return queueOpening
	}
	if in.timedOut == nil {
		in.timedOut = map[uint64]bool{}
	}
	in.timedOut[id] = true
	return queueUnavailable
}

// err returns the error for a request to a queue that this node does not host.
func (p queueState) err(id uint64) error {
	if p == queueUnavailable {
		e := message.Errorf(message.NotFound, "queue with ID %d is not open on its home node; try again", id)
		e.Cause = queue.ErrNodeDown
		return e
	}
	return message.Errorf(message.NotFound, "no queue with ID %d on this node", id)
}

// session sends the responses of one inter-node session. A node that restarts numbers its requests
// from 1 again, so a late response from an earlier session would confirm a different batch.
type session struct {
	mu     sync.Mutex // guards to; held while a frame is sent
	sender Sender     // nil once the session has ended
}

// Send implements Sender.
func (s *session) Send(kind byte, encode func(dst []byte) []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sender == nil {
		return errDisconnected
	}
	return s.sender.Send(kind, encode)
}

// end drops all later responses.
func (s *session) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sender = nil
}
