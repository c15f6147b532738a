package mgmt

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// externalSessionStore holds the sessions of users that an external backend authenticated. These
// users have no stored password hash with which to sign a token. The store therefore keeps their
// credentials, and the cookie holds only a session ID. Such sessions are valid only on this node,
// and are lost when it stops.
type externalSessionStore struct {
	log  *slog.Logger
	mu   sync.Mutex // guards the fields below
	byID map[string]*externalSession

	stopSweep func() bool // nil unless a sweep is scheduled
}

type externalSession struct {
	expiresAt time.Time       // immutable
	provider  ProviderSession // immutable; nil unless the login used the authorization code flow

	lock      chan struct{} // a lock whose waiters can give up; it guards the following fields
	user      *broker.User
	attempt   broker.LoginAttempt
	checkedAt time.Time // when the backends last accepted the login
	stored    string    // the result of storedLogin at that time
}

const (
	maxExternalSessions = 10_000              // a new session beyond this evicts an arbitrary one
	reloginInterval     = time.Minute         // between repeated logins at the backends
	tokenRefreshMargin  = 2 * reloginInterval // a token that expires sooner than this is refreshed
)

// add stores a new session. It first removes expired sessions, and others if the store is full.
func (st *externalSessionStore) add(b *broker.Broker, id string, s *externalSession) {
	now := b.Now()
	s.stored = storedLogin(b, s.user.Name())
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.byID == nil {
		st.byID = map[string]*externalSession{}
	}
	for id, old := range st.byID {
		if len(st.byID) >= maxExternalSessions || now.After(old.expiresAt) {
			delete(st.byID, id)
		}
	}
	s.checkedAt, s.lock = now, make(chan struct{}, 1)
	st.byID[id] = s
	st.scheduleSweep(b)
}

// scheduleSweep drops expired sessions, with their credentials, even if no further user logs in. mu must be held.
func (st *externalSessionStore) scheduleSweep(b *broker.Broker) {
	if st.stopSweep != nil || len(st.byID) == 0 {
		return
	}
	st.stopSweep = b.AfterFunc(10*time.Minute, func() {
		now := b.Now()
		st.mu.Lock()
		defer st.mu.Unlock()
		maps.DeleteFunc(st.byID, func(_ string, s *externalSession) bool { return now.After(s.expiresAt) })
		st.stopSweep = nil
		st.scheduleSweep(b)
	})
}

// clear drops all sessions. Otherwise the sweep would keep a stopped node in memory until they expire.
func (st *externalSessionStore) clear() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.stopSweep != nil {
		st.stopSweep()
	}
	st.byID, st.stopSweep = nil, nil
}

func (st *externalSessionStore) remove(id string) {
	st.mu.Lock()
	defer st.mu.Unlock()
	delete(st.byID, id)
}

// needsRelogin reports whether a login that the backends accepted at the time checked must be
// repeated.
func needsRelogin(user *broker.User, checked, now time.Time) bool {
	if expiry := user.ExpiresAt(); !expiry.IsZero() && !now.Before(expiry) {
		return true
	}
	return now.Sub(checked) >= reloginInterval
}

// storedLogin describes the password and the tags of a stored user, on which an external login may depend too. It is
// empty if there is no such user.
func storedLogin(b *broker.Broker, name string) string {
	u, err := b.Users.Get(name)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%q %q", u.PasswordHash, u.Tags)
}

// find returns a copy of a session, or nil if the session has ended. It repeats the login once a
// minute, when the token has expired, and when the stored user has changed. All requests of the session wait for that
// login, so that a client cannot avoid its result by cancelling the request that runs it.
func (st *externalSessionStore) find(ctx context.Context, b *broker.Broker, id string) *externalSession {
	s := st.get(id)
	if s == nil {
		return nil
	}
	select {
	case s.lock <- struct{}{}:
		defer func() { <-s.lock }()
	case <-ctx.Done():
		return nil
	}
	now, found := b.Now(), *s
	if st.get(id) != s || now.After(s.expiresAt) {
		return nil
	}
	stored := storedLogin(b, s.user.Name())
	if !needsRelogin(s.user, s.checkedAt, now) && stored == s.stored {
		return &found
	}
	err := st.relogin(ctx, b, &found)
	s.attempt = found.attempt // keeps a refreshed token, even if the request was cancelled afterwards
	if err != nil {
		if ctx.Err() == nil {
			st.remove(id)
			st.log.Info("management session ended because its login could not be repeated",
				"user", s.user.Name(), "err", err)
		}
		return nil
	}
	s.user, s.checkedAt, s.stored = found.user, now, stored
	return &found
}

func (st *externalSessionStore) get(id string) *externalSession {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.byID[id]
}

// relogin repeats the login of a session. It first refreshes the token if that expires soon.
func (st *externalSessionStore) relogin(ctx context.Context, b *broker.Broker, s *externalSession) (err error) {
	end := s.user.ExpiresAt()
	if s.provider != nil && s.provider.CanRefresh() && !end.IsZero() && end.Sub(b.Now()) < tokenRefreshMargin {
		token, err := s.provider.Refresh(ctx)
		if err != nil {
			return fmt.Errorf("refresh the token: %w", err)
		}
		s.attempt.Password = token
	}
	s.user, err = b.Auth.Login(ctx, s.attempt)
	return err
}

// externalLoginHeader passes an external user's credentials to another node, whose own backends
// must also accept them.
const externalLoginHeader = "Leveret-Guest"

// setExternalLoginHeader adds the user's credentials to a request to another node.
func (c *request) setExternalLoginHeader(r *http.Request) {
	text, _ := json.Marshal(c.attempt) // cannot fail: it has only strings and booleans
	r.Header.Set(externalLoginHeader, base64.StdEncoding.EncodeToString(text))
}

// loginExternalFromPeer authenticates the external user on whose behalf another node sent the
// request. It caches the login as a session.
func (c *request) loginExternalFromPeer(header string) error {
	text, err := base64.StdEncoding.DecodeString(header)
	if err == nil {
		err = json.Unmarshal(text, &c.attempt)
	}
	if err != nil {
		return badRequest("invalid " + externalLoginHeader + " header")
	}
	sum := sha256.Sum256(text)
	id := "visitor " + string(sum[:])
	if s := c.srv.externalSessions.find(c.r.Context(), c.broker(), id); s != nil {
		c.setUser(s.user)
		return nil
	}
	user, err := c.broker().Auth.Login(c.r.Context(), c.attempt)
	if err != nil {
		return loginFailed("Login failed")
	}
	c.srv.externalSessions.add(c.broker(), id, &externalSession{user: user, attempt: c.attempt,
		expiresAt: c.broker().Now().Add(defaultSessionTTL)})
	c.setUser(user)
	return nil
}
