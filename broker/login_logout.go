package broker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// A user and an expiry time identify a login token. A logout stores that time in a hidden global parameter of the user,
// until the token has expired.

const (
	logoutsPrefix = "internal_logouts_"
	// maxLogouts limits the logouts that are stored for a user. One more also ends the user's oldest sessions.
	maxLogouts = 100
)

// logouts holds the expiry times, in Unix seconds, of a user's revoked tokens. Its JSON keys are part of the data
// format.
type logouts struct {
	Through int64   `json:"through,omitempty"` // all tokens that expire up to this time
	Tokens  []int64 `json:"tokens"`            // later ones, sorted
}

func logoutsName(user string) string { return userParameter(logoutsPrefix, user) }

// userParameter returns the name of a hidden global parameter that belongs to a user.
func userParameter(prefix, user string) string {
	sum := sha256.Sum256([]byte(user))
	return prefix + hex.EncodeToString(sum[:16])
}

// logouts returns the value of a parameter, which need not exist. mu must be held.
func (au *Auth) logouts(parameter string) (l logouts) {
	if p := au.meta.GlobalParameters[parameter]; p != nil {
		_ = json.Unmarshal(p.Value, &l) // Logout has written it
	}
	return l
}

func (l logouts) has(until int64) bool { return until <= l.Through || slices.Contains(l.Tokens, until) }

// Logout makes all nodes refuse the user's token that expires at until. It also removes the records of expired tokens.
func (au *Auth) Logout(ctx context.Context, user string, until time.Time) error {
	return au.updates.applyChange(ctx, func() (cs []meta.Change, _ error) {
		now, own := au.opt.Clock.Now().Unix(), logoutsName(user)
		isExpired := func(t int64) bool { return t <= now }
		for name := range au.meta.GlobalParameters {
			if strings.HasPrefix(name, logoutsPrefix) && name != own {
				if l := au.logouts(name); isExpired(slices.Max(append(l.Tokens, l.Through))) {
					cs = append(cs, au.meta.DeleteGlobalParameter(name)...)
				}
			}
		}
		l := au.logouts(own)
		if l.has(until.Unix()) {
			return cs, nil
		}
		l.Tokens = append(slices.DeleteFunc(l.Tokens, isExpired), until.Unix())
		if slices.Sort(l.Tokens); len(l.Tokens) > maxLogouts {
			l.Through, l.Tokens = l.Tokens[0], l.Tokens[1:]
		}
		return append(cs, au.meta.PutGlobalParameter(&meta.GlobalParameter{Name: own, Value: mustJSON(l)})...), nil
	})
}

// tokenTimes gives a user's tokens different expiry times, so that the logout of one browser leaves another alone.
type tokenTimes struct {
	mu     sync.Mutex // guards latest
	latest map[string]int64
}

// maxTokenShift limits how many seconds a burst of logins adds to the lifetime of a token.
const maxTokenShift = 60

// next returns the expiry time for a new token: until, or a little later.
func (t *tokenTimes) next(user string, until int64, revoked logouts) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, latest := range t.latest {
		if latest < until {
			delete(t.latest, name)
		}
	}
	if latest, ok := t.latest[user]; ok && latest < until+maxTokenShift {
		until = latest + 1
	}
	for until = max(until, revoked.Through+1); revoked.has(until); {
		until++
	}
	if t.latest == nil {
		t.latest = map[string]int64{}
	}
	t.latest[user] = max(until, t.latest[user])
	return until
}
