package broker

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// The internal operator needs no permission. A regular user with the same name gets no such
// privilege.
func TestOperatorNeedsNoPermission(t *testing.T) {
	b, password := newNode(t), "p"
	if _, err := b.Users.Put(t.Context(), UserOptions{Name: Operator().Name(), Password: &password}); err != nil {
		t.Fatal(err)
	}
	s, err := b.OpenSession(SessionOptions{User: Operator(), VHost: "/", Close: func(*message.Error) {}})
	if err != nil {
		t.Fatal(err)
	}
	namesake, err := b.Auth.Login(context.Background(),
		LoginAttempt{User: Operator().Name(), Password: "p", Loopback: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.OpenSession(SessionOptions{User: namesake, VHost: "/", Close: func(*message.Error) {}}); err == nil {
		t.Error("a user with the operator's name opened a session without a permission")
	}
	done := make(chan error, 1)
	s.DeclareQueue(&QueueDeclare{Queue: "q"}, func(_ QueueInfo, err error) { done <- err })
	if err := <-done; err != nil {
		t.Errorf("the operator was refused: %v", err)
	}
	s.Close()
}

func TestLoopbackUsers(t *testing.T) {
	b := guestSession(t).b
	if !slices.Equal(b.opt.LoopbackUsers, []string{"guest"}) {
		t.Errorf("by default %q may log in from this machine only", b.opt.LoopbackUsers)
	}
	for name, c := range map[string]struct {
		users []string
		want  error
	}{
		"guest":        {[]string{"guest"}, ErrLoopback},
		"no user":      {[]string{}, nil},
		"another user": {[]string{"alice"}, nil},
	} {
		b.opt.LoopbackUsers = c.users
		if _, err := b.Auth.Login(context.Background(), LoginAttempt{User: "guest", Password: "guest"}); !errors.Is(err, c.want) {
			t.Errorf("%s: from another machine %v, want %v", name, err, c.want)
		}
		if _, err := b.Auth.Login(context.Background(),
			LoginAttempt{User: "guest", Password: "guest", Loopback: true}); err != nil {
			t.Errorf("%s: from this machine %v", name, err)
		}
		if _, err := b.Auth.Login(context.Background(), LoginAttempt{
			User: "guest", Password: "no",
		}); !errors.Is(err, ErrCredentials) {
			t.Errorf("%s: with a wrong password %v", name, err)
		}
	}
}
