package remotestream

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// recorder collects the calls of a stream.Leader or of stream.Events.
type recorder struct {
	refusal error      // of Mark
	mu      sync.Mutex // guards the fields below
	calls   []string
	pending []func()
}

func (r *recorder) note(values ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls = append(r.calls, fmt.Sprintf("%v", values))
}

func (r *recorder) later(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending = append(r.pending, f)
}

func (r *recorder) Append(a *stream.Append, done func(error)) {
	r.note(a.Producer, a.IDs, a.Batch.Count, string(a.Batch.Filters), string(a.Batch.Data))
	r.later(func() { done(nil) })
}

func (r *recorder) Query(q stream.Query, done func(stream.Answer, error)) {
	r.note(q)
	r.later(func() { done(stream.Answer{Start: 1, End: 2, Value: 3, Found: true}, nil) })
}

func (r *recorder) Mark(m stream.Marker, done func(error)) {
	r.note(m)
	r.later(func() { done(r.refusal) })
}

func (r *recorder) WriteOffset(w stream.OffsetWrite)           { r.StoreOffset(w.Name, w.Offset) }
func (r *recorder) StoreOffset(name string, offset uint64)     { r.note("store", name, offset) }
func (r *recorder) Join(m uint64, group string, partition int) { r.note("join", m, group, partition) }
func (r *recorder) Deactivated(m uint64)                       { r.note("deactivated", m) }
func (r *recorder) Leave(m uint64)                             { r.note("leave", m) }
func (r *recorder) Close()                                     { r.note("close") }
func (r *recorder) SetActive(m uint64, active bool)            { r.note(m, active) }
func (r *recorder) Ended(err error)                            { r.note("ended", err) }

// expect checks the calls since the last check.
func (r *recorder) expect(t *testing.T, want string) {
	t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := fmt.Sprint(r.calls); got != want {
		t.Fatalf("%s, want %s", got, want)
	}
	r.calls = nil
}

// backend has the stream 1.
type backend struct {
	leader recorder
	events stream.Events
	store  *stream.Store
	opened chan struct{} // if it is not nil, ConnectStream waits for it
	full   atomic.Bool
}

func (b *backend) ConnectStream(_ context.Context, id uint64, events stream.Events) (stream.Leader, error) {
	if b.opened != nil {
		<-b.opened
	}
	if b.events = events; id != 1 {
		return nil, stream.ErrUnavailable
	}
	return &b.leader, nil
}

func (b *backend) StreamSource(uint64) (stream.Source, error) { return b.store, nil }

func (b *backend) HasDiskSpace(int) bool { return !b.full.Load() }

// wire carries the frames in one direction.
type wire chan []byte

func (w wire) Send(kind byte, encode func([]byte) []byte) error {
	w <- encode([]byte{kind})
	return nil
}

// connect returns the two ends of an inter-node session. The second has the stream.
func connect(t *testing.T) (near, far *Peer, b *backend) {
	b = &backend{store: stream.NewMemoryStore()}
	out, back := make(wire, 100), make(wire, 100)
	near, far = NewPeer(nil, out), NewPeer(b, back)
	near.OnUp()
	far.OnUp()
	for p, in := range map[*Peer]wire{near: back, far: out} {
		go func() {
			for {
				select {
				case frame := <-in:
					if err := p.Handle(frame[0], frame[1:]); err != nil {
						t.Error(err)
					}
				case <-t.Context().Done():
					p.Close()
					return
				}
			}
		}()
	}
	return near, far, b
}

func open(t *testing.T, p *Peer) (stream.Leader, *recorder) {
	t.Helper()
	events := &recorder{}
	l, err := p.Connect(t.Context(), 1, events)
	if err != nil {
		t.Fatal(err)
	}
	return l, events
}

var testAppend = stream.Append{Producer: "p", IDs: []uint64{5, 1<<64 - 1},
	Batch: stream.Batch{Count: 3, Entries: 2, Filters: []byte("f"), Data: []byte("d")}}

func TestSessionForwardsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _, b := connect(t)
		l, events := open(t, near)
		l.Append(&testAppend, func(err error) { events.note("appended", err) })
		l.StoreOffset("o", 7)
		l.Query(stream.Query{Kind: stream.QueryOffset, Name: "o"},
			func(a stream.Answer, err error) { events.note(a, err) })
		l.Join(4, "g", -1)
		l.Deactivated(4)
		l.Leave(4)
		b.leader.expect(t, "[[p [5 18446744073709551615] 3 f d] [store o 7] [{1 o}] [join 4 g -1] [deactivated 4] [leave 4]]")
		events.expect(t, "[]")
		for _, f := range b.leader.pending {
			f()
		}
		b.events.SetActive(4, true)
		events.expect(t, "[[appended <nil>] [{1 2 3 true} <nil>] [4 true]]")
		l.Close()
		b.leader.expect(t, "[[close]]")
		events.expect(t, "[]")
	})
}

func TestAppendWaitsForDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _, b := connect(t)
		l, events := open(t, near)
		other, _ := open(t, near)
		b.full.Store(true)
		l.Append(&testAppend, func(err error) { events.note(err) })
		l.StoreOffset("o", 7)
		other.StoreOffset("o", 8)
		other.Append(&testAppend, func(error) {})
		other.Close()
		time.Sleep(time.Minute)
		b.leader.expect(t, "[[store o 8] [close]]")
		events.expect(t, "[]")
		b.full.Store(false)
		time.Sleep(time.Second)
		b.leader.expect(t, "[[p [5 18446744073709551615] 3 f d] [store o 7]]")
	})
}

// TestSessionEnds checks that pending appends fail first, and that nothing is sent afterwards.
func TestSessionEnds(t *testing.T) {
	for name, end := range map[string]func(near, far *Peer, b *backend){
		"leadership": func(_, _ *Peer, b *backend) { b.events.Ended(stream.ErrUnavailable) },
		"suspect":    func(near, _ *Peer, _ *backend) { near.SetSuspect(true); near.SetSuspect(false) },
		"down":       func(near, far *Peer, _ *backend) { far.OnUp(); near.OnUp() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far, b := connect(t)
				l, events := open(t, near)
				failed := func(err error) { events.note(errors.Is(err, stream.ErrUnavailable)) }
				l.Append(&testAppend, failed)
				b.leader.expect(t, "[[p [5 18446744073709551615] 3 f d]]")
				end(near, far, b)
				events.expect(t, "[[true] [ended the stream has no reachable leader]]")
				b.leader.pending[0]()
				l.Append(&testAppend, failed)
				events.expect(t, "[[true]]")
				b.leader.expect(t, map[bool]string{true: "[]", false: "[[close]]"}[name == "leadership"])
			})
		})
	}
}

func TestAbandonedOpenIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _, b := connect(t)
		if _, err := near.Connect(t.Context(), 2, nil); !errors.Is(err, stream.ErrUnavailable) {
			t.Fatal(err)
		}
		b.opened = make(chan struct{})
		ctx, cancel := context.WithTimeout(t.Context(), readWait)
		defer cancel()
		if _, err := near.Connect(ctx, 1, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		synctest.Wait()
		close(b.opened)
		b.leader.expect(t, "[[close]]")
	})
}

func TestRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _, b := connect(t)
		var buf []byte
		if p, err := near.Read(t.Context(), 1, 0, &buf); !p.Empty() || err != nil {
			t.Fatal(p, err)
		}
		batch := stream.Batch{Time: 9, Count: 3, Entries: 1, Format: stream.FormatEntries, Data: []byte("x")}
		_ = b.store.Append(new(batch.Record(nil)))
		b.store.Commit(3)
		if p, err := near.Read(t.Context(), 1, 1, &buf); p.Offset != 0 || p.End != 3 || err != nil {
			t.Fatal(p, err)
		}
		if offset, err := near.OffsetAtTime(t.Context(), 1, 10); offset != 3 || err != nil {
			t.Fatal(offset, err)
		}
		b.store.Delete()
		if _, err := near.Read(t.Context(), 1, 1, &buf); !errors.Is(err, stream.ErrDeleted) {
			t.Fatal(err)
		}
	})
}

type discard struct{}

func (discard) Send(byte, func([]byte) []byte) error { return nil }

// FuzzHandle checks that no frame makes either end of an open session panic.
func FuzzHandle(f *testing.F) {
	f.Add(false, appendAppend([]byte{opAppend, 1}, &testAppend))
	for op := range byte(opEnded + 2) {
		f.Add(op >= opResult, []byte{op, 1, 1, 1, 1, 1})
	}
	f.Fuzz(func(_ *testing.T, isResponse bool, frame []byte) {
		p, kind := NewPeer(&backend{store: stream.NewMemoryStore()}, discard{}), byte(KindRequest)
		p.OnUp()
		defer p.Close()
		p.server.sessions[1] = &servedSession{server: p.server, number: 1, leader: &recorder{}}
		p.client.sessions[1] = &session{client: &p.client, number: 1, events: &recorder{},
			pending: []pendingOp{{answered: func(stream.Answer, error) {}}}}
		if isResponse {
			kind = KindResponse
		}
		_ = p.Handle(kind, frame)
	})
}

func TestMarkersAndTheirRefusalsCrossTheNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _, b := connect(t)
		l, events := open(t, near)
		refusals := []error{nil, stream.FloorError(7), stream.ErrProducerLimit, stream.ErrTransactionLimit}
		for i, refusal := range refusals {
			b.leader.refusal = refusal
			l.Mark(stream.Marker{ProducerID: 1, Epoch: 2, Number: 3, First: true, Floor: 4},
				func(err error) { events.note(err == refusal) })
			b.leader.expect(t, "[[{0 1 2 3 true 4}]]")
			b.leader.pending[i]()
			events.expect(t, "[[true]]")
		}
	})
}
