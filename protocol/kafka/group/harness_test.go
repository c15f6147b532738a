package group

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

const (
	session   = 45 * time.Second
	rebalance = 5 * time.Minute
)

// memoryStream is a group stream. While it is paused, it commits nothing, like a leader without a majority.
type memoryStream struct {
	mu      sync.Mutex
	values  map[string][]byte
	paused  bool
	pending []func(error)
	events  stream.Events
	history []stream.Value // every committed value
}

// run commits an operation now or after the pause. The operation gets an error if it is lost.
func (s *memoryStream) run(op func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.paused {
		s.pending = append(s.pending, op)
	} else {
		op(nil)
	}
}

func (s *memoryStream) pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = true
}

// resume ends a pause. With an error, the leadership is lost with the pending operations.
func (s *memoryStream) resume(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, op := range s.pending {
		op(err)
	}
	if s.pending, s.paused = nil, false; err != nil {
		s.events.Ended(err)
	}
}

func (s *memoryStream) size() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.values)
}

func (s *memoryStream) SetValues(_ stream.Space, values []stream.Value, done func(error)) {
	s.run(func(err error) {
		for _, v := range values {
			if len(v.Key) > stream.MaxValueKeyBytes || len(v.Data) > stream.MaxValueBytes {
				err = stream.ErrValueLimit
			} else if err == nil {
				s.history = append(s.history, v)
			}
			if err == nil && len(v.Data) == 0 {
				delete(s.values, v.Key)
			} else if err == nil {
				s.values[v.Key] = v.Data
			}
		}
		done(err)
	})
}

func (s *memoryStream) Values(_ stream.Space, done func([]stream.Value, error)) {
	s.run(func(err error) {
		var all []stream.Value
		for _, key := range slices.Sorted(maps.Keys(s.values)) {
			all = append(all, stream.Value{Key: key, Data: s.values[key]})
		}
		done(all, err)
	})
}

func (s *memoryStream) Query(_ stream.Query, done func(stream.Answer, error)) {
	s.run(func(err error) { done(stream.Answer{}, err) })
}

func (s *memoryStream) Close() {}

// rig is a coordinator in a synctest bubble. Its helpers use the group "g".
type rig struct {
	*Coordinator
	t      *testing.T
	stream *memoryStream
	delay  time.Duration
}

func withRig(t *testing.T, initialDelay time.Duration, f func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, stream: &memoryStream{values: map[string][]byte{}}, delay: initialDelay}
		r.open()
		defer func() { r.Close() }()
		f(t, r)
	})
}

func (r *rig) open() {
	r.t.Helper()
	var err error
	r.Coordinator, err = Open(r.t.Context(), Options{InitialDelay: r.delay, Logger: slog.New(slog.DiscardHandler)},
		func(events stream.Events) (Store, error) {
			r.stream.events = events
			return r.stream, nil
		})
	expect(r.t, "Open", err, nil)
}

// failOver replaces the coordinator after the given outage.
func (r *rig) failOver(outage time.Duration) {
	r.t.Helper()
	r.stream.resume(stream.ErrUnavailable)
	r.Close()
	time.Sleep(outage)
	r.open()
}

func (r *rig) expectState(want State, members int) {
	r.t.Helper()
	synctest.Wait()
	d, err := r.Describe("g")
	if err != nil || d.State != want || len(d.Members) != members {
		r.t.Fatalf("the group is %s with %d members and the error %v, want %s with %d", d.State, len(d.Members), err,
			want, members)
	}
}

// offset returns the committed offset in a stream, or -1.
func (r *rig) offset(streamID uint64) int64 {
	r.t.Helper()
	all, err := r.Offsets(r.t.Context(), "g")
	expect(r.t, "Offsets", err, nil)
	if o, ok := all[streamID]; ok {
		return o.Offset
	}
	return -1
}

var simple = Identity{Group: "g", Generation: -1}

func (r *rig) commitAs(id Identity, offset int64) error {
	return r.Commit(r.t.Context(), id, []Offset{{Stream: 1, Topic: "t", Offset: offset}})
}

func expect(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got the error %v, want %v", what, got, want)
	}
}

// call is a request that may still be waiting.
type call chan error

func start(f func() error) call {
	c := make(call, 1)
	go func() { c <- f() }()
	synctest.Wait()
	return c
}

func (c call) expectWaiting(t *testing.T) {
	t.Helper()
	if synctest.Wait(); len(c) > 0 {
		t.Fatalf("the request has returned %v, but should still wait", <-c)
	}
}

func (c call) expectDone(t *testing.T, want error) {
	t.Helper()
	if synctest.Wait(); len(c) == 0 {
		t.Fatal("the request is still waiting")
	}
	expect(t, "response", <-c, want)
}

// consumer is a client of the group "g".
type consumer struct {
	r          *rig
	request    JoinRequest
	result     JoinResult
	assignment string
}

func (r *rig) consumer(name string, protocols ...string) *consumer {
	c := &consumer{r: r, request: JoinRequest{Group: "g", MemberInfo: MemberInfo{ClientID: name},
		SessionTimeout: session, RebalanceTimeout: rebalance, ProtocolType: consumerProtocol}}
	if protocols == nil {
		protocols = []string{"range"}
	}
	for _, p := range protocols {
		c.request.Protocols = append(c.request.Protocols, Protocol{p, []byte(name + " " + p)})
	}
	return c
}

func (r *rig) static(instance string) *consumer {
	c := r.consumer(instance)
	c.request.InstanceID, c.request.RequireMemberID = instance, true
	return c
}

func (c *consumer) id() Identity {
	return Identity{"g", c.result.MemberID, c.request.InstanceID, c.result.Generation}
}

func (c *consumer) join() call {
	request, coordinator := c.request, c.r.Coordinator
	request.ID = c.result.MemberID
	return start(func() error {
		result, err := coordinator.Join(c.r.t.Context(), &request)
		if result.MemberID != "" {
			c.result = result
		}
		return err
	})
}

// sync asks for the assignment. The leader assigns each member its own client ID.
func (c *consumer) sync() call {
	assignments := map[string][]byte{}
	for _, m := range c.result.Members {
		assignments[m.ID] = []byte(m.ClientID)
	}
	return start(func() error {
		got, err := c.r.Sync(c.r.t.Context(), SyncRequest{Identity: c.id(), Assignments: assignments})
		c.assignment = string(got.Assignment)
		return err
	})
}

// stabilize takes the consumers through a rebalance. New members must come before existing ones.
func (r *rig) stabilize(all ...*consumer) {
	r.t.Helper()
	for _, step := range []func(*consumer) call{(*consumer).join, (*consumer).sync} {
		var calls []call
		for _, c := range all {
			calls = append(calls, step(c))
		}
		for _, c := range calls {
			expect(r.t, "rebalance", <-c, nil)
		}
	}
	r.expectState(Stable, len(all))
}

// pass advances the bubble's virtual time.
func (r *rig) pass(d time.Duration) { time.Sleep(d) }

// keepAlive lets time pass while the consumers send heartbeats.
func (r *rig) keepAlive(d time.Duration, all ...*consumer) {
	for ; d > 0; d -= time.Second {
		for _, c := range all {
			_ = r.heartbeat(c.id()) // it also renews the session during a rebalance
		}
		time.Sleep(min(d, time.Second))
	}
	synctest.Wait()
}

func (r *rig) heartbeat(id Identity) error { return r.Heartbeat(r.t.Context(), id) }
