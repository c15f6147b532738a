package remote

import (
	"sync"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/queue"
)

// Sender sends frames to one other node. They arrive in order. Send must not block.
type Sender = framing.Sender

// Backend gives other nodes access to this node's queues. Its methods must not block, and may call
// their callbacks on any goroutine.
type Backend interface {
	// LocalQueue returns the queue with that ID, or nil if this node does not host it.
	LocalQueue(id uint64) *queue.Queue
	// MissingReason explains why LocalQueue returned nil. deleted reports that the queue is known
	// to be deleted. expected reports that this node may host it soon.
	MissingReason(id uint64) (deleted, expected bool)
	// Store commits a batch, and calls stored when its effects are durable, with the tags of the
	// messages that a full queue refused. If ok is false, any message of the batch may be missing.
	Store(b *queue.Batch, stored func(refused []uint32, ok bool))
	// Reply delivers a direct reply to the channel with that reply-to name.
	Reply(to []byte, c queue.Content)
	// HasReplyConsumer reports whether a channel has that reply-to name.
	HasReplyConsumer(to string) bool
	// Purge removes the ready messages of a queue. reply gets their number.
	Purge(q *queue.Queue, reply func(messages, parked int, err error))
	// DeleteQueue deletes a queue. reply gets the number of messages that were ready.
	DeleteQueue(id uint64, ifUnused, ifEmpty bool, reply func(messages int, err error))
}

// Server executes the operations of one other node's clients on this node's queues. Handle must not
// be called concurrently.
type Server struct {
	backend Backend
	leader  LeaderBackend // nil unless this Server belongs to a replicated queue's leader
	sender  Sender

	inbox      inbox // inbox.mu also guards the following fields
	session    *session
	targets    []*queue.Queue    // queues of the message that is being decoded
	merging    *mergedBatch      // not nil while mergeBatches decodes and stores
	redirects  map[uint64]func() // by queue ID; called when msgRedirectAck arrives
	batchState queueState        // highest state among the queues of the batch that is being decoded

	mu        sync.Mutex // guards the fields below
	consumers map[uint32]*remoteConsumer
	channels  map[uint32]*remoteChannel
	waiting   map[uint32]*attachRequest // consumers that wait to attach; see LeaderBackend.Ready
}

// remoteChannel stands for a channel of the other node, so that queues can tell which consumers
// share a channel.
type remoteChannel struct{ consumers int }

// NewServer returns a Server for the node that is reached through to.
func NewServer(backend Backend, to Sender) *Server {
	return &Server{backend: backend, sender: to, session: &session{sender: to},
		consumers: map[uint32]*remoteConsumer{}, channels: map[uint32]*remoteChannel{},
		waiting: map[uint32]*attachRequest{}}
}

// handle executes a frame. It returns errOpening if the frame must wait, and another error if the
// frame is malformed.
func (s *Server) handle(kind byte, body []byte) error {
	p := newParser(body)
	switch kind {
	case msgBatch:
		return s.admitBatch(body)
	case msgAttach:
		if a := p.attachRequest(); p.err() == nil {
			return s.handleAttach(&a)
		}
	case msgReattach, msgReattachDone:
		if s.leader == nil {
			return errMalformed
		}
		s.handleReattach(kind, p)
	case msgRedirectAck:
		if id, w := p.Uvarint(), s.inbox.noSpace; w != nil { // the conversion must follow all earlier publishes
			w.add(kind, body)
		} else {
			s.handleRedirectAck(id)
		}
	case msgConsumerEvent:
		s.handleConsumerEvent(p)
	case msgWindowUpdate:
		s.handleWindowUpdate(p)
	case msgCredit:
		if rc := s.consumer(p.Uvarint()); rc != nil && p.err() == nil {
			rc.addCredit()
		}
	case msgReceived:
		if rc, last := s.consumer(p.Uvarint()), p.Uvarint(); rc != nil && p.err() == nil {
			rc.consumer.MarkReceived(last)
		}
	case msgGrant:
		s.handleGrant(p)
	case msgGet:
		s.handleGet(p)
	case msgRequest:
		return s.handleRequest(p)
	case msgDirectReply:
		number, to, c := p.Uvarint(), p.Bytes(), p.content()
		if p.err() == nil {
			s.backend.Reply(to, c)
			batchAck{sender: s.sender, number: number}.send(nil, true)
		}
	case msgReplyLookup:
		a := queueResponse{number: p.Uvarint()}
		if to := p.string(); p.err() == nil {
			if s.backend.HasReplyConsumer(to) {
				a.consumers = 1
			}
			_ = s.sender.Send(msgResponse, a.append)
		}
	default:
		return errMalformed
	}
	return p.err()
}

// Close ends the session. It releases all consumers of the other node, which requeues their
// unacknowledged messages. The Server can then be used for the next session.
func (s *Server) Close() {
	s.inbox.mu.Lock()
	defer s.inbox.mu.Unlock()
	s.inbox.reset()
	defer s.endRedirects() // after the consumers' messages are requeued
	s.session.end()
	s.session = &session{sender: s.sender}
	var all []*queue.Consumer
	s.mu.Lock()
	for _, rc := range s.consumers {
		all = append(all, rc.consumer)
	}
	clear(s.consumers)
	clear(s.channels)
	clear(s.waiting)
	s.mu.Unlock()
	for _, c := range all { // the node cannot say which deliveries have arrived
		c.MarkReceived(0)
	}
	queue.ReleaseAll(all...)
}

// consumer returns the consumer with that ID, or nil.
func (s *Server) consumer(number uint64) *remoteConsumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.consumers[uint32(number)]
}

// removeIfFinished removes a cancelled consumer once it has no unacknowledged messages.
func (s *Server) removeIfFinished(rc *remoteConsumer) {
	if s.consumer(uint64(rc.id)) == rc && rc.consumer.Finished() {
		s.remove(rc)
		rc.notify(eventFinished, 0)
	}
}

func (s *Server) remove(rc *remoteConsumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.consumers, rc.id)
	if ch := s.channels[rc.channelID]; ch != nil {
		if ch.consumers--; ch.consumers == 0 {
			delete(s.channels, rc.channelID)
		}
	}
}

// handleAttach attaches a consumer, immediately or when the leader is ready for new consumers.
func (s *Server) handleAttach(a *attachRequest) error {
	q, state := s.lookup(a.queueID)
	// The other node did not know yet that the queue is replicated. Only a LeaderClient takes a consumer to the next
	// leader, so that node must try again with one. A getter is replaced as soon as its node knows.
	_, isPeer := s.backend.(Redirector) // neither a leader's Server nor a Loopback, whose leaders never change
	if isPeer && q != nil && !a.getter && q.Options().Replicated {
		q, state = nil, queueUnavailable
	}
	switch {
	case state == queueOpening:
		return errOpening
	case q == nil && a.getter: // handleGet responds to its gets
		return nil
	case q == nil:
		_ = s.sender.Send(msgAttachResult, func(dst []byte) []byte {
			return appendAttachResult(dst, a.consumerID, state.err(a.queueID))
		})
		return nil
	}
	if s.leader != nil && !a.getter {
		s.mu.Lock()
		s.waiting[a.consumerID] = a
		s.mu.Unlock()
		if !a.opt.Eager && !s.leader.Ready(func() { s.finishAttach(q, a) }) {
			return nil
		}
	}
	s.finishAttach(q, a)
	return nil
}

// finishAttach attaches a consumer and sends the result. It does nothing if the consumer was
// released while it waited.
func (s *Server) finishAttach(q *queue.Queue, a *attachRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leader != nil && !a.getter {
		if s.waiting[a.consumerID] != a {
			return
		}
		delete(s.waiting, a.consumerID)
	}
	rc, err := s.attachLocked(q, a)
	if !a.getter {
		_ = s.sender.Send(msgAttachResult, func(dst []byte) []byte { return appendAttachResult(dst, rc.id, err) })
	}
}

// attachLocked attaches a consumer to q. s.mu must be held.
func (s *Server) attachLocked(q *queue.Queue, a *attachRequest) (rc *remoteConsumer, err error) {
	rc = &remoteConsumer{server: s, id: a.consumerID, channelID: a.channelID}
	rc.window.Store(windowSize)
	switch {
	case q == nil:
		err = queueDeleted.err(a.queueID)
	case a.getter:
		rc.consumer = queue.NewWorkerGetter(q, a.opt.Worker)
	default:
		// A stream keeps the messages that were read.
		rc.noAck = a.opt.NoAck && q.Options().Arguments.Type != "stream"
		rc.consumer, err = q.Attach(s.consumerOptions(rc, a))
		rc.noAck = rc.noAck && s.leader == nil // a LeaderClient sends the settlements itself
	}
	if err == nil {
		if s.leader == nil && s.redirects[a.queueID] != nil {
			rc.freeze()
		}
		s.consumers[rc.id] = rc
		if !a.getter {
			s.channels[a.channelID].consumers++
		}
		rc.consumer.OnTimeout(rc.notifyTimeout)
		if s.leader != nil && q.IsStream() { // the next leader must not evaluate "next" again
			rc.notify(eventPosition, rc.consumer.NextSeq())
		}
	} else if ch := s.channels[a.channelID]; ch != nil && ch.consumers == 0 {
		delete(s.channels, a.channelID)
	}
	return rc, err
}

// consumerOptions returns the options with which a consumer attaches to the local queue. A no-ack
// consumer attaches as one that acknowledges, because messages in flight would otherwise be lost
// when its client disconnects.
func (s *Server) consumerOptions(rc *remoteConsumer, a *attachRequest) queue.ConsumerOptions {
	ch := s.channels[a.channelID]
	if ch == nil {
		ch = &remoteChannel{}
		s.channels[a.channelID] = ch
	}
	o := a.opt
	o.Sink, o.Channel = rc, ch
	if rc.noAck {
		o.NoAck, o.Prefetch, o.AutoSettled = false, 0, true
	}
	return o
}

func (s *Server) handleConsumerEvent(p *parser) {
	event := queue.ConsumerEvent(p.Byte())
	var rcs []*remoteConsumer
	var cs []*queue.Consumer
	for p.More() {
		number := p.Uvarint()
		if rc := s.consumer(number); rc != nil {
			rcs, cs = append(rcs, rc), append(cs, rc.consumer)
		} else if event == queue.ConsumerRelease {
			s.mu.Lock()
			delete(s.waiting, uint32(number))
			s.mu.Unlock()
		}
	}
	switch {
	case len(rcs) == 0:
	case event == queue.ConsumerOpen:
		for _, c := range cs {
			c.Start()
		}
	case event == queue.ConsumerSharePrefetch:
		for _, c := range cs {
			c.SharePrefetch()
		}
	case event == queue.ConsumerSpare:
		for _, c := range cs {
			c.SpareQueue()
		}
	case event == queue.ConsumerDetach:
		for _, rc := range rcs {
			rc.detached = true
			rc.consumer.Cancel()
			s.removeIfFinished(rc)
		}
	case event == queue.ConsumerRelease:
		for _, rc := range rcs {
			s.remove(rc)
		}
		queue.ReleaseAll(cs...)
	default:
		p.Fail()
	}
}

// handleWindowUpdate enlarges a consumer's window. For a no-ack consumer it also settles the
// deliveries that the client has accepted.
func (s *Server) handleWindowUpdate(p *parser) {
	rc, freed, last := s.consumer(p.Uvarint()), int64(p.Uvarint()), p.Uvarint()
	if rc == nil || p.err() != nil {
		return
	}
	if rc.noAck && last > rc.lastSettled {
		b := getBatch()
		b.Settle(rc.consumer, rc.lastSettled+1, last)
		rc.lastSettled = last
		s.backend.Store(b, func([]uint32, bool) {})
		batchPool.Put(b)
	}
	if rc.window.Add(freed) > 0 {
		rc.consumer.Resume()
	}
	if rc.detached {
		s.removeIfFinished(rc)
	}
}

// handleGet responds to every basic.get, including that of a getter that found no queue.
func (s *Server) handleGet(p *parser) {
	number := p.Uvarint()
	noAck := p.More() && p.Byte() == 1
	if p.err() != nil {
		return
	}
	rc, to := s.consumer(number), s.session
	if rc == nil {
		(&remoteConsumer{server: s, id: uint32(number)}).Cancelled()
		return
	}
	if rc.frozen.Load() { // the client's LeaderClient repeats the get
		return
	}
	rc.consumer.GetForProxy(noAck, func(d queue.Delivery, remaining int, ok bool) {
		if rc.frozen.Load() { // redirected while the message was read from disk
			return
		}
		_ = to.Send(msgGetResult, func(dst []byte) []byte {
			if dst = appendGetResult(dst, rc.id, &d, remaining, ok); ok {
				dst = rc.appendSeq(dst, d.ID)
			}
			return dst
		})
	})
}

func (s *Server) handleRequest(p *parser) error {
	req, to := p.queueRequest(), s.session
	if p.err() != nil {
		return errMalformed
	}
	reply := func(messages, consumers int, err error) {
		a := queueResponse{req.number, messages, consumers, err}
		_ = to.Send(msgResponse, a.append)
	}
	q, state := s.lookup(req.queueID)
	switch {
	case state == queueOpening:
		return errOpening
	case q == nil:
		reply(0, 0, state.err(req.queueID))
	case req.request == queue.RequestDelete:
		s.backend.DeleteQueue(req.queueID, req.ifUnused, req.ifEmpty, func(n int, err error) { reply(n, 0, err) })
	case req.request == queue.RequestTouch && !q.Touch():
		reply(0, 0, queueDeleted.err(req.queueID))
	// The response must imply that the client's earlier operations are committed.
	case req.request == queue.RequestTouch && s.leader != nil:
		messages, consumers := q.DeclareOkCounts()
		s.leader.ConfirmDuplicate(0, nil, func([]uint32, bool) { reply(messages, consumers, nil) })
	case req.request == queue.RequestTouch:
		messages, consumers := q.DeclareOkCounts()
		reply(messages, consumers, nil)
	case req.request == queue.RequestCount && s.leader != nil: // the commit shows that the leader is not deposed
		stored := new(q.Stats()).Stored()
		s.leader.ConfirmDuplicate(0, nil, func([]uint32, bool) { reply(stored, 0, nil) })
	case req.request == queue.RequestCount:
		reply(new(q.Stats()).Stored(), 0, nil)
	case req.request == queue.RequestPurge:
		s.backend.Purge(q, reply)
	default:
		reply(0, 0, errMalformed)
	}
	return nil
}

// RemoteConsumers returns the status of the other node's consumers on local queues, by consumer ID.
func (s *Server) RemoteConsumers() map[uint32]queue.ConsumerStatus {
	s.mu.Lock()
	consumers := make(map[uint32]*queue.Consumer, len(s.consumers))
	for number, rc := range s.consumers {
		consumers[number] = rc.consumer
	}
	s.mu.Unlock()
	all := make(map[uint32]queue.ConsumerStatus, len(consumers))
	for number, c := range consumers {
		all[number] = c.Status()
	}
	return all
}

// RemoteConsumers calls Server.RemoteConsumers.
func (n *Peer) RemoteConsumers() map[uint32]queue.ConsumerStatus { return n.server.RemoteConsumers() }
