package login

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"sync"
	"time"
)

// Cache configures the cache backend, which caches the results of other backends (auth_cache.*).
type Cache struct {
	// Of names the backends to cache. If Of.Authn is empty, the internal backend is cached.
	Of Step
	// TTL is the lifetime of a cache entry. Revoked credentials and permissions keep working for up
	// to this long. 0 means 15 s.
	TTL time.Duration
	// Refusals makes the cache store refusals as well. Errors are never cached.
	Refusals bool
}

// cacheBackend implements the cache backend. Entries are keyed by a salted hash of the request, so
// the keys contain no passwords.
type cacheBackend struct {
	inner step
	opt   Cache
	now   func() time.Time
	salt  []byte

	mu         sync.Mutex // guards the fields below
	entries    map[[sha256.Size]byte]cacheEntry
	generation uint64 // incremented whenever entries is cleared
	sweepIsDue bool
}

type cacheEntry struct {
	user      *User
	err       error
	expiresAt time.Time
}

const maxCacheEntries = 100_000

func newCache(inner step, o Cache, now func() time.Time) *cacheBackend {
	o.TTL = cmp.Or(o.TTL, 15*time.Second)
	c := &cacheBackend{
		inner: inner, opt: o, now: now, salt: make([]byte, 32), entries: map[[sha256.Size]byte]cacheEntry{},
	}
	_, _ = rand.Read(c.salt) // never fails
	return c
}

// NonBlocking returns false, because a cache miss calls the inner backends.
func (*cacheBackend) NonBlocking() bool { return false }

// Login authenticates through the cache. The password is part of the key, so a different password
// is a cache miss.
func (c *cacheBackend) Login(ctx context.Context, a *Attempt) (*Identity, error) {
	return c.cachedIdentity("login", a, func() (*User, error) { return c.inner.login(ctx, *a) })
}

// Lookup looks the user up in the inner authorization backends, through the cache.
func (c *cacheBackend) Lookup(ctx context.Context, a *Attempt) (*Identity, error) {
	return c.cachedIdentity("know", a, func() (*User, error) { return c.inner.lookup(ctx, *a, &User{Name: a.User}) })
}

func (c *cacheBackend) cachedIdentity(op string, a *Attempt, fetch func() (*User, error)) (*Identity, error) {
	u, err := c.getOrFetch(fetch, op, a.User, a.Password, a.VHost, a.ClientID,
		boolKey(a.Preauthenticated), boolKey(a.Loopback))
	if err != nil {
		return nil, err
	}
	return &Identity{Name: u.Name, Tags: u.Tags, BackendData: u, ExpiresAt: u.ExpiresAt}, nil
}

func boolKey(b bool) string {
	if b {
		return "yes"
	}
	return ""
}

// Authorize caches a decision for all connections of the user. A non-blocking backend bypasses the
// cache: its decision can depend on the credential, and two tokens can have the same user name.
func (c *cacheBackend) Authorize(ctx context.Context, e *Identity, q AccessRequest) (err error) {
	for i, v := range e.BackendData.(*User).authorizers {
		fetch := func() (*User, error) { return nil, v.backend.Authorize(ctx, v.identity, q) }
		if v.backend.NonBlocking() {
			_, err = fetch()
		} else {
			key := []string{
				"allows", strconv.Itoa(i), v.identity.Name, q.VHost, q.Kind, q.Name, q.Permission, q.Key, q.ClientIP,
				q.ClientID,
			}
			_, err = c.getOrFetch(fetch, append(key, v.identity.Tags...)...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// getOrFetch returns the cached result for keyParts, or calls fetch and caches its result.
func (c *cacheBackend) getOrFetch(fetch func() (*User, error), keyParts ...string) (*User, error) {
	h := hmac.New(sha256.New, c.salt)
	for _, part := range keyParts {
		_, _ = h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part)))) // a hash never fails
		_, _ = io.WriteString(h, part)
	}
	key := [sha256.Size]byte(h.Sum(nil))
	c.mu.Lock()
	got, known := c.entries[key]
	generation := c.generation
	c.mu.Unlock()
	if known && c.now().Before(got.expiresAt) {
		return got.user, got.err
	}
	u, err := fetch()
	if err == nil || c.opt.Refusals && errors.Is(err, ErrRefused) {
		until := c.now().Add(c.opt.TTL)
		if u != nil && !u.ExpiresAt.IsZero() && u.ExpiresAt.Before(until) {
			until = u.ExpiresAt
		}
		c.store(key, cacheEntry{u, err, until}, generation)
	}
	return u, err
}

// store adds an entry, unless the cache was cleared while the backend call was in flight. It evicts
// expired entries, and arbitrary ones if the cache is full.
func (c *cacheBackend) store(key [sha256.Size]byte, a cacheEntry, generation uint64) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.generation != generation {
		return
	}
	scanned := 0
	for old, have := range c.entries {
		if len(c.entries) >= maxCacheEntries || now.After(have.expiresAt) {
			delete(c.entries, old)
		}
		if scanned++; scanned == 10 { // incremental eviction, so that no login waits for a full scan
			break
		}
	}
	c.entries[key] = a
	c.scheduleSweep()
}

// scheduleSweep frees the expired entries even if no further request arrives. mu must be held.
func (c *cacheBackend) scheduleSweep() {
	if c.sweepIsDue || len(c.entries) == 0 {
		return
	}
	c.sweepIsDue = true
	time.AfterFunc(c.opt.TTL+time.Minute, func() {
		now, valid := c.now(), map[[sha256.Size]byte]cacheEntry{} // a map never shrinks
		c.mu.Lock()
		defer c.mu.Unlock()
		for key, e := range c.entries {
			if now.Before(e.expiresAt) {
				valid[key] = e
			}
		}
		c.entries, c.sweepIsDue = valid, false
		c.scheduleSweep()
	})
}

// clear removes all entries.
func (c *cacheBackend) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.entries)
	c.generation++
}
