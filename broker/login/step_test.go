package login

import (
	"context"
	"errors"
	"testing"
	"time"
)

// denyAll authenticates every user and refuses every action.
type denyAll struct{}

func (denyAll) Login(_ context.Context, a *Attempt) (*Identity, error) {
	return &Identity{Name: a.User}, nil
}
func (denyAll) Lookup(_ context.Context, a *Attempt) (*Identity, error) {
	return &Identity{Name: a.User}, nil
}
func (denyAll) Authorize(context.Context, *Identity, AccessRequest) error { return ErrRefused }
func (denyAll) NonBlocking() bool                                         { return true }

// The configuration loader fills in Authz, but a caller of the Go API may leave it empty.
func TestStepWithoutAuthzUsesAuthnBackend(t *testing.T) {
	for name, o := range map[string]Options{
		"AMQP":       {Backends: []Step{{Authn: "internal"}}},
		"management": {Web: []Step{{Authn: "internal"}}},
		"cache":      {Backends: []Step{{Authn: "cache", Authz: []string{"cache"}}}, Cache: Cache{Of: Step{Authn: "internal"}}},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := New(o, Dependencies{Internal: denyAll{}, Now: time.Now})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			u, err := l.Login(t.Context(), Attempt{User: "alice", Password: "secret", Web: name == "management"})
			if err != nil {
				t.Fatal(err)
			}
			q := AccessRequest{VHost: "/", Kind: "queue", Name: "orders", Permission: "read"}
			if err := u.Authorize(t.Context(), q); !errors.Is(err, ErrRefused) {
				t.Errorf("reading a queue: error %v, want a refusal", err)
			}
		})
	}
}
