package broker

import (
	"strings"
	"testing"
	"time"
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
