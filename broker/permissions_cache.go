package broker

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Limits of the authorization cache. RabbitMQ caches the last 12 decisions of each channel instead:
// they never expire while the channel is busy, and the cache is useless if the channel cycles
// through 13.
const (
	authzCacheTTL         = time.Minute // maximum age of the cache
	authzCacheIdleSeconds = 2           // the cache is dropped after this many seconds without use
	maxAuthzCacheEntries  = 1000        // per connection
	denialTTL             = time.Second // long enough for the requesting method to see the denial
)

// authzCache caches the backend's decisions for one session. When it expires, the session gets new
// permissions with an empty cache. Publishers notice the changed pointer; see Publisher.Check.
type authzCache struct {
	s        *Session
	used     atomic.Bool  // used since the last call of expire
	inFlight atomic.Int32 // requests waiting for the backend; they count as use

	mu           sync.Mutex // guards the following fields
	entries      map[AccessRequest]cachedDecision
	firstEntryAt time.Time
	idleSeconds  int
}

type cachedDecision struct {
	denial    error     // nil if the request is allowed
	expiresAt time.Time // applies only to a denial
}

// newExternalAccess returns the permissions holder of a new session of an external user.
func (s *Session) newExternalAccess() *sharedPermissions {
	a := &sharedPermissions{}
	a.Store(newExternalPermissions(s))
	return a
}

// newExternalPermissions returns permissions with an empty cache. The topics map is non-nil so that
// publishers check every routing key.
func newExternalPermissions(s *Session) *permissions {
	return &permissions{topics: map[string]topicPatterns{},
		cache: &authzCache{s: s, entries: map[AccessRequest]cachedDecision{}}}
}

// authorize returns the cached decision, or waits for the backend.
func (a *authzCache) authorize(q AccessRequest) bool {
	if allowed, known := a.find(q); known {
		return allowed
	}
	return a.fetch(a.s.context(), q)
}

// find returns the cached decision, if there is one.
func (a *authzCache) find(q AccessRequest) (allowed, known bool) {
	a.touch()
	a.mu.Lock()
	defer a.mu.Unlock()
	got, known := a.entries[q]
	if known && got.denial != nil && a.s.b.Now().After(got.expiresAt) {
		return false, false
	}
	if errors.Is(got.denial, ErrUndecided) {
		a.s.undecided.Store(true)
	}
	return known && got.denial == nil, known
}

// isUndecided reports whether the backend failed when it was last asked about q.
func (a *authzCache) isUndecided(q AccessRequest) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return errors.Is(a.entries[q].denial, ErrUndecided)
}

// touch marks the cache as used, which postpones its idle expiry.
func (a *authzCache) touch() {
	if !a.used.Load() {
		a.used.Store(true)
	}
}

// fetch asks the backend and caches its decision.
func (a *authzCache) fetch(ctx context.Context, q AccessRequest) bool {
	a.inFlight.Add(1)
	defer a.inFlight.Add(-1)
	defer a.touch()
	asked := q // the cache belongs to one session, so its keys need no client ID
	asked.ClientID = a.s.opt.ClientID
	denial := a.s.b.Auth.authorizeExternal(ctx, a.s.opt.User, asked)
	if errors.Is(denial, ErrUndecided) {
		a.s.undecided.Store(true)
	}
	now := a.s.b.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.entries) == 0 {
		a.firstEntryAt = now
		a.s.b.opt.Clock.AfterFunc(time.Second, a.expire)
	}
	for old := range a.entries { // evict arbitrary entries
		if len(a.entries) < maxAuthzCacheEntries {
			break
		}
		delete(a.entries, old)
	}
	a.entries[q] = cachedDecision{denial: denial, expiresAt: now.Add(denialTTL)}
	return denial == nil
}

// expire drops the cache if it is too old or has been idle for too long. It runs once a second.
func (a *authzCache) expire() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.idleSeconds++; a.used.Swap(false) || a.inFlight.Load() > 0 {
		a.idleSeconds = 0
	}
	if a.idleSeconds < authzCacheIdleSeconds && a.s.b.Now().Sub(a.firstEntryAt) < authzCacheTTL {
		a.s.b.opt.Clock.AfterFunc(time.Second, a.expire)
		return
	}
	a.s.access.Store(newExternalPermissions(a.s))
}
