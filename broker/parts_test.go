package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// A part that held the Broker, or a later part, could reach everything again.
func TestPartsReferOnlyToEarlierParts(t *testing.T) {
	b := reflect.ValueOf(newNode(t).Broker).Elem()
	end, _ := b.Type().FieldByName("opt") // the first field that is no part
	rank := map[reflect.Type]int{b.Addr().Type(): end.Index[0]}
	for i := range end.Index[0] {
		rank[b.Field(i).Type()] = i
	}
	for i := range end.Index[0] {
		part := reflect.Indirect(b.Field(i))
		for field, value := range part.Fields() {
			switch r, isPart := rank[field.Type]; {
			case isPart && r >= i:
				t.Errorf("%v.%s points upward; give the part a function or a small interface", part.Type(), field.Name)
			case isPart && value.IsZero():
				t.Errorf("Broker.assemble does not set %v.%s", part.Type(), field.Name)
			}
		}
	}
}

func partOptions() *Options {
	return &Options{Meta: &memoryMeta{kv: map[string][]byte{}}, Clock: testkit.NewManualClock(clockStart),
		Rand:   rand.Reader,
		Logger: slog.New(slog.DiscardHandler)}
}

// newUpdater returns an updater with an empty topology, on which a test can build parts without a Broker.
func newUpdater(t *testing.T) *updater {
	o := partOptions()
	up := &updater{topology: &topology{meta: meta.New()}, opt: o, commits: newCommitter(*o), events: &events{},
		changed: func() {}, afterCommand: func(context.Context) {}}
	up.commits.start()
	t.Cleanup(up.commits.close)
	return up
}

func TestLoginTokenEnds(t *testing.T) {
	for name, end := range map[string]func(*Users) error{
		"expiry":   func(us *Users) error { us.opt.Clock.(*testkit.ManualClock).Advance(time.Hour); return nil },
		"deletion": func(us *Users) error { return us.Delete(t.Context(), "ann") },
		"new password": func(us *Users) error {
			_, err := us.Put(t.Context(), UserOptions{Name: "ann", Password: new("other")})
			return err
		},
	} {
		up := newUpdater(t)
		users := &Users{topology: up.topology, opt: up.opt, updates: up}
		auth := &Auth{topology: up.topology, opt: up.opt, updates: up, events: up.events, users: users}
		if _, err := users.Put(t.Context(), UserOptions{Name: "ann", Password: new("secret")}); err != nil {
			t.Fatal(err)
		}
		ann, err := auth.Login(t.Context(), LoginAttempt{User: "ann", Password: "secret"})
		if err != nil {
			t.Fatal(err)
		}
		token, err := auth.LoginToken(t.Context(), ann, up.opt.Clock.Now().Add(time.Hour))
		_, _, refusal := auth.LoginWithToken(token, false)
		if err := errors.Join(err, refusal, end(users)); err != nil {
			t.Fatal(err)
		}
		if _, _, err := auth.LoginWithToken(token, false); !errors.Is(err, ErrCredentials) {
			t.Errorf("after the %s, the token gives %v", name, err)
		}
	}
}

func TestNodeIDsAreNeverReused(t *testing.T) {
	up := newUpdater(t)
	nodes := &Nodes{topology: up.topology, opt: up.opt, updates: up}
	up.meta.PutNode(&meta.Node{ID: 0, Name: "a", Forgotten: true})
	for _, step := range []meta.Node{{Name: "b", ID: 1}, {Name: "a", ID: 2}, {Name: "b", ID: 1}} {
		if id, err := nodes.Add(t.Context(), step.Name, "address"); err != nil || id != step.ID {
			t.Errorf("node %s got ID %d (%v), want %d", step.Name, id, err, step.ID)
		}
	}
	if got := nodes.List(); len(got) != 2 {
		t.Errorf("members: %v", got)
	}
}

func TestUsageCountsOnlyEarlierApplicants(t *testing.T) {
	v := newVHost("/")
	v.sessions[&Session{}] = true
	limits := &Limits{topology: &topology{vhosts: map[string]*vhost{"/": v}}}
	limits.admissions.pending = []*applicant{{UsageQuery: UsageQuery{Ticket: Ticket{Clock: 5, Node: 1}, VHost: "/"}}}
	for ticket, want := range map[Ticket]int64{{4, 2}: 0, {5, 0}: 0, {5, 2}: 1, {6, 0}: 1} {
		if got := limits.LocalUsage(UsageQuery{Ticket: ticket, VHost: "/"}).VHostConnections; got != want {
			t.Errorf("ticket %v counts %d connections, want %d", ticket, got, want)
		}
	}
}

func TestRecoveryReservesUnknownQueueIDs(t *testing.T) {
	rc := &Recovery{topology: &topology{meta: meta.New()}, recoverDelayed: func(uint64) *delayed { return nil }}
	if rc.ReplayRecord(1, 1, 0, 5000, 7, nil) {
		t.Error("a record of an unknown queue was accepted")
	}
	if id, _ := rc.meta.NextID(); id <= 5000 {
		t.Errorf("a new queue gets ID %d, so a later one would inherit the records of queue 5000", id)
	}
}
