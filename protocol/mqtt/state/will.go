package state

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/queue"
)

const (
	// endWillTimeout is how long a CONNECT waits for the leader. The call continues in the background.
	endWillTimeout = time.Second
	// flightWait is how long the leader lets that call wait for a will that is being published.
	flightWait = endWillTimeout / 2
	// willGrace is how long a new leader holds back the wills that it has loaded, so that the calls for the
	// clients that have reconnected in the meantime arrive first.
	willGrace = 2 * time.Second
	// willRetry is the pause before a will is published again to the queues that were unavailable.
	willRetry = 5 * time.Second
	// backendPatience is how long a will waits for an authorization backend that fails. Some backends fail for every
	// deleted user, and those wills must not occupy their session records and client IDs permanently.
	backendPatience = 24 * time.Hour
	// maxBackendRetry is the longest pause before an authorization backend that fails is asked again.
	maxBackendRetry = 5 * time.Minute
	// alarmRetry is how often the wills that wait for the end of an alarm check for it.
	alarmRetry = time.Second / 2
	// memoryAlarmPatience is how long a due will waits for the end of a memory alarm. Only publishing frees the memory
	// of its session, which may be what keeps the alarm raised.
	memoryAlarmPatience = 10 * time.Minute

	// maxFlights and maxFlightBytes limit the wills of a virtual host that are being published.
	maxFlights     = 1024
	maxFlightBytes = 32 << 20
)

func (st *Store) willHeader(clientID, topic string, retain bool) header {
	h := header{kind: rowWill, stamp: st.stamp(), key: []byte(clientID), topic: []byte(topic)}
	if retain {
		h.kind = rowRetainedWill
	}
	return h
}

// stamp returns the time in Unix nanoseconds, but never the same twice.
func (st *Store) stamp() int64 {
	now := st.b.Now().UnixNano()
	st.mu.Lock()
	defer st.mu.Unlock()
	st.lastStamp = max(now, st.lastStamp+1)
	return st.lastStamp
}

// willState is what a leader knows about a will besides its row. The queue's mutex guards it.
type willState struct {
	stamp int64
	held  bool           // its connection is open
	epoch takeover.Stamp // of that connection, once it has ended; zero without a session record
	// flight is not nil while the will is being published, and is closed afterwards. Meanwhile, the will has no
	// deadline, and the fields below belong to the goroutine that publishes it.
	flight          chan struct{}
	user, principal string // see record.Head.WillUser
	undecidedSince  int64  // when the backend first failed, in Unix milliseconds; 0 unless it still fails
	retained        bool
	served          []uint64 // see broker.Table.Forward
}

// scheduleWill starts the delay of a will if the head of its record says so. The queue's mutex must be held.
func (l *leader) scheduleWill(clientID string, h record.Head) {
	x := l.index
	e := x.get(clientID)
	if e == nil || e.will == nil || !e.will.held || h.WillDue == 0 {
		return
	}
	e.will.held, e.will.epoch, e.will.user, e.will.principal = false, h.Epoch, h.WillUser, h.WillPrincipal
	if x.count(e, 1); h.WillDelay > 0 && (x.used.rows > x.limits.rows || x.used.bytes > x.limits.bytes) {
		h.WillDue = 1
	}
	x.setDeadline(e, h.WillDue)
}

// endWill cancels the pending will of a client that has connected again or, if publish is set, publishes it now. A will
// that is being published should arrive before anything that the new connection publishes, so it adds the flight to w.
func (l *leader) endWill(clientID string, publish bool, w *work) error {
	_, err := l.q.UseTable(func(t *queue.Table) {
		e := l.index.get(clientID)
		if e == nil || e.will == nil || e.will.held {
			return
		}
		switch w.changed = true; {
		case !publish:
			l.remove(t, e)
		case e.will.flight != nil:
		case l.flights.rows < maxFlights+maxBatchOps && l.flights.bytes < 2*maxFlightBytes:
			l.startFlight(e, true)
		default:
			l.index.setDeadline(e, 1)
		}
		if e.will.flight != nil {
			w.flights = append(w.flights, e.will.flight)
		}
	})
	return err
}

// awaitFlights waits until wills are published, but for no longer than flightWait.
func awaitFlights(ctx context.Context, flights []chan struct{}) {
	if len(flights) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, flightWait)
	defer cancel()
	for _, flight := range flights {
		select {
		case <-flight:
		case <-ctx.Done():
		}
	}
}

// startFlight starts to publish a will. Each has a goroutine, so that an unavailable queue delays only the wills
// for that queue. If awaited is set, the client's next connection waits for it. The queue's mutex must be held.
func (l *leader) startFlight(e *entry, awaited bool) {
	if l.ctx.Err() != nil { // run may be waiting for the flights already
		return
	}
	l.index.setDeadline(e, 0)
	flight := make(chan struct{})
	e.will.flight, l.flights = flight, limits{l.flights.rows + 1, l.flights.bytes + e.size}
	l.flightsDone.Go(func() {
		defer close(flight)
		err := l.publishWill(e, awaited)
		retryAt := e.will.retryAt(l.now())
		_, _ = l.q.UseTable(func(t *queue.Table) { // after an error, the next leader publishes the will again
			e.will.flight, l.flights = nil, limits{l.flights.rows - 1, l.flights.bytes - e.size}
			if l.index.get(e.key) != e {
				return
			} else if err == nil {
				l.remove(t, e)
			} else {
				l.index.setDeadline(e, retryAt)
			}
		})
		l.wake()
	})
}

// retryAt returns the time of a will's next attempt. The pause grows while its backend fails, so that a long outage
// does not cost a request for every will every few seconds.
func (w *willState) retryAt(now int64) int64 {
	return now + min(max(w.undecidedFor(now)/10, willRetry.Milliseconds()), maxBackendRetry.Milliseconds())
}

func (w *willState) undecidedFor(now int64) int64 { return now - cmp.Or(w.undecidedSince, now) }

// publishWill publishes a will, unless it has been cancelled. After an error it must be called again.
func (l *leader) publishWill(e *entry, awaited bool) error {
	// This comes first, because the client may reconnect while a backend decides.
	if ok, err := l.mayPublish(e); !ok {
		return err
	}
	// A connection that stores nothing leaves no trace in the table if its call overtakes that of an earlier one.
	if epoch := e.will.epoch; !awaited && epoch != (takeover.Stamp{}) &&
		l.st.opt.ClientIDs.HasSuccessor(l.ctx, l.table.VHost, e.key, epoch) {
		return nil
	}
	// A deposed leader does not know that the client has reconnected.
	if err := l.table.Confirm(l.ctx, false); err != nil {
		return err
	}
	h, c, ok, err := l.readWill(e)
	if !ok {
		return err
	}
	if h.deadline == 0 {
		convert.RestartMQTTExpiry(c.Props, c.Native, l.now())
	}
	// Retain first, so that a client that subscribes meanwhile gets the will one way or the other.
	if h.kind == rowRetainedWill && !e.will.retained {
		if err := l.retainWill(h.topic, c, e.will.epoch); errors.Is(err, ErrLimit) {
			l.st.opt.Logger.Warn("MQTT will is not retained; raise mqtt.max_retained_messages or mqtt.max_retained_bytes",
				"vhost", l.table.VHost, "client_id", e.key, "err", err)
		} else if err != nil {
			return err
		}
		e.will.retained = true
	}
	e.will.served, err = l.table.Forward(l.ctx, c, WillSequence(c.Native), e.will.served)
	return err
}

// readWill returns neither ok nor an error if a will is cancelled or corrupt.
func (l *leader) readWill(e *entry) (h header, c queue.Content, ok bool, err error) {
	rows, err := l.q.UseTable(func(t *queue.Table) {
		if l.index.get(e.key) == e {
			t.Select(e.seq)
		}
	})
	if len(rows) == 0 {
		return h, c, false, err
	}
	if rows[0].Route == nil {
		l.st.opt.Logger.Error("cannot read a delayed MQTT will from disk; trying again",
			"vhost", l.table.VHost, "client_id", e.key)
		return h, c, false, ErrUnavailable
	}
	if h, c, ok = unwrap(rows[0].Content); !ok {
		l.st.opt.Logger.Error("a delayed MQTT will is corrupt; it will not be published",
			"vhost", l.table.VHost, "client_id", e.key)
	}
	return h, c, ok, nil
}

// WillSequence returns the sequence with which a QoS 2 will reaches each queue once, however many nodes publish it.
func WillSequence(native []byte) (s queue.Sequence) {
	if client, id := convert.MQTTOrigin(native); id != 0 {
		s = queue.Sequence{Producer: ^client, Epoch: id, Number: 1}
	}
	return s
}

// CanAuthorize reports whether the permissions of a principal, which may be empty, can be checked without its
// connection.
func (st *Store) CanAuthorize(principal string) bool {
	return principal == "" || st.opt.Logins != nil && !st.opt.Logins.NeedsPassword(principal)
}

// mayPublish checks the permissions for a will that is due. An error means that there is no decision yet.
func (l *leader) mayPublish(e *entry) (bool, error) {
	w := e.will
	if w.user == "" && w.principal == "" {
		return true, nil
	}
	_, c, ok, err := l.readWill(e)
	if !ok {
		return false, err
	}
	exchange, key := message.SplitRoute(c.Route)
	q := broker.AccessRequest{VHost: l.table.VHost, Kind: "exchange", Name: string(exchange), Permission: "write",
		ClientID: e.key}
	x, exists := l.st.b.Views.Exchange(q.VHost, q.Name)
	if err = l.authorize(w, q); err == nil && (!exists || x.Kind == "topic") {
		q.Kind, q.Key = "topic", string(key)
		err = l.authorize(w, q)
	}
	switch {
	case err == nil:
		w.user, w.principal, w.undecidedSince = "", "", 0 // once, as for any other will
		return true, nil
	case l.ctx.Err() != nil:
	case errors.Is(err, login.ErrRefused), w.undecidedFor(l.now()) >= backendPatience.Milliseconds():
		l.st.opt.Logger.Warn("dropping the will of an MQTT client because its permission check has failed",
			"vhost", l.table.VHost, "client_id", e.key, "user", cmp.Or(w.user, w.principal), "err", err)
		return false, nil
	case w.undecidedSince == 0:
		w.undecidedSince = l.now()
		l.st.opt.Logger.Warn("the will of an MQTT client waits because its authorization backend has failed; check the backend",
			"vhost", l.table.VHost, "client_id", e.key, "err", err)
	}
	return false, err
}

func (l *leader) authorize(w *willState, q broker.AccessRequest) error {
	switch logins := l.st.opt.Logins; {
	case w.principal != "" && logins != nil:
		return logins.AuthorizePrincipal(l.ctx, w.principal, login.AccessRequest(q))
	case w.principal == "" && l.st.b.Users.HasPermission(w.user, q):
		return nil
	}
	return login.ErrRefused
}

func (l *leader) retainWill(topic []byte, c queue.Content, epoch takeover.Stamp) error {
	done := make(chan error, 1)
	l.st.Retain(l.table.VHost, topic, c, FenceOf(epoch, true), func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
}
