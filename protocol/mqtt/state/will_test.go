package state

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/queue"
)

func (f *fixture) session() *broker.Session {
	user, err := f.b.Auth.Login(f.t.Context(), broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
	f.check(err)
	s, err := f.b.OpenSession(broker.SessionOptions{User: user, VHost: "/"})
	f.check(err)
	f.t.Cleanup(s.Close)
	return s
}

// subscribe binds a queue to all topics, and returns a function that lists the payloads in it.
func (f *fixture) subscribe() func() []string {
	_, err := f.b.Import(f.t.Context(), []byte(`{"queues":[{"vhost":"/","name":"q"}],"bindings":[{"vhost":"/",
		"source":"amq.topic","destination":"q","destination_type":"queue","routing_key":"#"}]}`))
	f.check(err)
	q, err := f.session().Queue("q", broker.Read)
	f.check(err)
	return func() (payloads []string) {
		p, err := q.Browse(f.t.Context(), queue.BrowseOptions{Limit: 10, Truncate: -1})
		f.check(err)
		for _, m := range p.Items {
			payloads = append(payloads, string(m.Body))
		}
		return payloads
	}
}

// delay stores a will without a session record, as backups can contain them.
func (f *fixture) delay(clientID, payload string, d time.Duration, retain bool) error {
	h := f.willHeader(clientID, clientID, retain)
	h.deadline = f.clock.Now().Add(d).UnixMilli() + 1
	o := &op{row: h.wrap(f.content(clientID, payload)), creates: true}
	return f.await(f.t.Context(), tableID{"/", broker.WillTable}, o, leaderTimeout)
}

// reconnect opens the record of a client that stores nothing.
func (f *fixture) reconnect(clientID string, cleanStart bool) {
	_, err := f.call(f.t.Context(), tableID{"/", broker.WillTable}, call{Record: &record.Call{Verb: record.Open,
		ClientID: clientID, CleanStart: cleanStart, Owner: f.self, Epoch: takeover.Stamp{Time: 1}}})
	f.check(err)
}

func (f *fixture) awaitWills(n int) {
	f.t.Helper()
	f.eventually(fmt.Sprint(n, " waiting wills"), func() bool { return f.stats().Wills.Count == n })
}

func TestWillIsPublishedWhenDue(t *testing.T) {
	f := newFixture(t, Options{})
	received := f.subscribe()
	f.check(errors.Join(f.delay("a", "replaced", time.Second, false), f.delay("a", "first", time.Hour, true),
		f.delay("b", "second", 2*time.Hour, false)))
	f.clock.Advance(time.Hour - time.Second)
	f.reopen()
	equal(t, "wills", []int{f.stats().Wills.Count, len(received())}, 2, 0)
	f.clock.Advance(time.Second)
	f.awaitWills(1)
	equal(t, "published", received(), "first")
	f.clock.Advance(time.Hour)
	f.awaitWills(0)
	equal(t, "published", received(), "first", "second")
	equal(t, "retained", f.match("#"), "a=first")
	equal(t, "rows", []int{f.rows(broker.WillTable)}, 0)
}

func TestReconnectEndsTheDelay(t *testing.T) {
	f := newFixture(t, Options{})
	received := f.subscribe()
	f.check(errors.Join(f.delay("resumes", "cancelled", time.Hour, true), f.delay("restarts", "now", time.Hour, true)))
	f.reconnect("resumes", false)
	f.reconnect("restarts", true)
	f.reconnect("unknown", true)
	f.awaitWills(0)
	equal(t, "published", received(), "now")
	equal(t, "retained", f.match("#"), "restarts=now")
}

// The clients that have reconnected while there was no leader must be able to cancel their wills.
func TestNewLeaderHoldsOverdueWills(t *testing.T) {
	f := newFixture(t, Options{})
	received := f.subscribe()
	f.check(errors.Join(f.delay("back", "cancelled", time.Second, false), f.delay("gone", "bye", time.Second, false)))
	f.Close()
	f.clock.Advance(time.Minute)
	f.reopen()
	f.reconnect("back", false)
	f.awaitWills(0)
	equal(t, "published", received(), "bye")
}

func TestWillsAreLimited(t *testing.T) {
	f := newFixture(t, Options{MaxMessages: 1})
	received := f.subscribe()
	equal(t, "results", []error{f.retain("full", "x"), f.delay("a", "bye", time.Hour, true),
		f.delay("b", "refused", time.Hour, false)}, nil, nil, ErrLimit)
	f.clock.Advance(time.Hour)
	f.awaitWills(0)
	equal(t, "published", received(), "bye")
	equal(t, "retained", f.match("#"), "full=x")
}

func TestManyWillsAtOnce(t *testing.T) {
	f := newFixture(t, Options{})
	for i := range 3 * maxFlights {
		f.check(f.delay(fmt.Sprint(i), "bye", time.Hour, true))
	}
	f.clock.Advance(time.Hour)
	f.awaitWills(0)
	equal(t, "retained", []int{f.stats().Retained.Count}, 3*maxFlights)
}

func TestLateWillDoesNotReplaceWhatItsClientHasRetainedSince(t *testing.T) {
	f := newFixture(t, Options{})
	retain := func(payload string, epoch uint64, isWill bool) []string {
		f.Retain("/", []byte("t"), f.content("t", payload), FenceOf(takeover.Stamp{Time: epoch}, isWill), nil)
		return f.match("t")
	}
	retain("online", 2, false)
	f.reopen()
	equal(t, "after the old will", retain("offline", 1, true), "t=online")
	equal(t, "after an empty old will", retain("", 1, true), "t=online")
	equal(t, "after its own will", retain("offline", 2, true), "t=offline")
	equal(t, "after a clock was set back", retain("online", 1, false), "t=online")
}

func TestWillsOfARestartedNodeAreAuthorizedAgain(t *testing.T) {
	f := newFixture(t, Options{})
	received := f.subscribe()
	for _, id := range []string{"permitted", "revoked"} {
		claim, err := f.opt.ClientIDs.Claim(t.Context(), takeover.Client{VHost: "/", ID: id, CleanStart: true}, nil)
		f.check(err)
		c := f.content(id, id)
		_, _, err = f.Open(t.Context(), "/", claim, record.Call{ClientID: id, Expiry: 1, Will: &record.Will{
			Route: c.Route, Props: c.Props, Native: c.Native, Body: c.Body, Topic: id, User: "guest"}}, nil)
		f.check(err)
		claim.Release()
	}
	_, err := f.b.Users.PutTopicPermission(t.Context(),
		meta.TopicPermission{VHost: "/", User: "guest", Exchange: "amq.topic", Write: "^permitted$"})
	f.check(err)
	f.reopen()
	f.eventually("the end of the records", func() bool { return f.stats().Sessions == Usage{} })
	equal(t, "published", received(), "permitted")
	equal(t, "rows", []int{f.rows(broker.WillTable)}, 0)
}

// hangingBackend fails once release is closed.
type hangingBackend struct {
	login.Backend
	release chan struct{}
}

func (b hangingBackend) Authorize(ctx context.Context, _ *login.Identity, _ login.AccessRequest) error {
	select {
	case <-b.release:
	case <-ctx.Done():
	}
	return context.DeadlineExceeded
}

func TestHangingBackendDelaysOnlyItsOwnWills(t *testing.T) {
	backend := hangingBackend{release: make(chan struct{})}
	logins, err := login.New(login.Options{}, login.Dependencies{Internal: backend})
	f := newFixture(t, Options{Logins: logins})
	f.check(err)
	received := f.subscribe()
	for i := range maxFlights + 1 {
		id := strconv.Itoa(i)
		claim, err := f.opt.ClientIDs.Claim(t.Context(), takeover.Client{VHost: "/", ID: id, CleanStart: true}, nil)
		f.check(err)
		c := f.content(id, id)
		h, _, err := f.Open(t.Context(), "/", claim, record.Call{ClientID: id, Expiry: 1, Will: &record.Will{
			Route: c.Route, Props: c.Props, Native: c.Native, Body: c.Body, Topic: id,
			Principal: `[{"Backend": "internal"}]`}}, nil)
		f.check(err)
		h.End(t.Context(), record.Call{PublishWill: true, CheckWill: i < maxFlights, WillDelay: uint32(i / maxFlights)})
		claim.Release()
	}
	f.eventually("the checked will", func() bool { return f.stats().Sessions.Count == maxFlights })
	close(backend.release)
	f.eventually("the end of the retries", func() bool {
		f.clock.Advance(backendPatience)
		return f.stats().Sessions.Count == 0
	})
	equal(t, "published", received(), strconv.Itoa(maxFlights))
}
