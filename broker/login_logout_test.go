package broker

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

func TestLogoutsAreBoundedAndExpire(t *testing.T) {
	b := newNode(t)
	now := b.Now()
	for i := range 3 * maxLogouts {
		if err := b.Auth.Logout(t.Context(), "ann", now.Add(time.Hour+time.Duration(i)*time.Second)); err != nil {
			t.Fatal(err)
		}
	}
	l := b.Auth.logouts(logoutsName("ann"))
	for i := range int64(3*maxLogouts + 1) {
		if until := now.Add(time.Hour).Unix() + i; l.has(until) != (i < 3*maxLogouts) || len(l.Tokens) > maxLogouts {
			t.Fatalf("token %d: revoked is %t, with %d entries", i, l.has(until), len(l.Tokens))
		}
	}
	if next := b.Auth.tokenTimes.next("ann", now.Add(time.Hour).Unix(), l); l.has(next) {
		t.Error("a new token is revoked")
	}
	for _, user := range []string{"expired", "ann"} {
		if err := b.Auth.Logout(t.Context(), user, now); err != nil {
			t.Fatal(err)
		}
	}
	for name := range b.meta.GlobalParameters {
		if strings.HasPrefix(name, logoutsPrefix) && (name != logoutsName("ann") || !isHiddenName(name)) {
			t.Errorf("parameter %s is left, or visible", name)
		}
	}
}

func TestEndedTokenStaysInvalid(t *testing.T) {
	b, hash := newNode(t), meta.HashPassword(meta.SHA256, [4]byte{}, "x")
	put := func(hash string, tags ...string) {
		_, err := b.Users.Put(t.Context(), UserOptions{Name: "ann", PasswordHash: &hash, Tags: tags})
		b.must(err)
	}
	restores := []func(){func() { put(hash, "administrator") }, func() {
		_, err := b.Import(t.Context(),
			fmt.Appendf(nil, `{"users":[{"name":"ann","password_hash":%q,"tags":"administrator"}]}`, hash))
		b.must(err)
	}}
	remove := func() { b.must(b.Users.Delete(t.Context(), "ann")) }
	for i, restore := range restores {
		for name, end := range map[string]func(){"no tags": func() { put(hash) }, "deletion": remove,
			"other tags": func() { put(hash, "management") }, "password": func() { put("", "administrator") }} {
			restore()
			u, err := b.Auth.Login(t.Context(), LoginAttempt{User: "ann", Password: "x"})
			b.must(err)
			token, err := b.Auth.LoginToken(t.Context(), u, b.Now().Add(time.Hour))
			b.must(err)
			restore()
			b.restart()
			if _, _, err := b.Auth.LoginWithToken(token, true); err != nil {
				t.Errorf("%d, before %s: %v", i, name, err)
			}
			end()
			restore()
			if _, _, err := b.Auth.LoginWithToken(token, true); !errors.Is(err, ErrCredentials) {
				t.Errorf("%d, after %s: %v", i, name, err)
			}
		}
	}
	name := userParameter(generationPrefix, "ann")
	if remove(); b.meta.GlobalParameters[name] != nil || !isHiddenName(name) {
		t.Error("the generation is left, or visible")
	}
}
