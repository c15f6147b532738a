package broker

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// A login token replaces a password login, so that a browser does not have to keep the password.
// The token holds the user's name and an expiry time. Its signature also covers the password hash
// and the tags, so changing either invalidates it. Until its Logout, nothing is stored for a token: it is
// valid on every node that has the metadata, and across restarts.
//
// The old hash and tags may return, so each change also gives the user a new generation: a random number in a hidden
// global parameter, which extends the signing key. It is not written at a login, which must work without a majority.

const generationPrefix = "internal_login_generation_"

// storeUser is meta.State.PutUser for a user whose password or tags may be new. mu must be held.
func (us *Users) storeUser(u *meta.User) []meta.Change {
	old, name := us.meta.Users[u.Name], userParameter(generationPrefix, u.Name)
	cs := us.meta.PutUser(u)
	switch {
	case old != nil && old.PasswordHash == u.PasswordHash && slices.Equal(old.Tags, u.Tags):
	case len(u.Tags) == 0: // such a user cannot log in to the management UI
		cs = append(cs, us.meta.DeleteGlobalParameter(name)...)
	case us.meta.LoginKey != "" && !us.version.MixedCluster():
		cs = append(cs, us.meta.PutGlobalParameter(&meta.GlobalParameter{Name: name, Value: mustJSON(rand.Int64())})...)
	}
	return cs
}

// tokenKey returns the key that signs a user's tokens, or "" if there is no login key yet. mu must be held.
func (au *Auth) tokenKey(user string) string {
	if p := au.meta.GlobalParameters[userParameter(generationPrefix, user)]; p != nil && au.meta.LoginKey != "" {
		return au.meta.LoginKey + string(p.Value)
	}
	return au.meta.LoginKey
}

// LoginToken returns a token for an authenticated user that expires at until, or slightly later; see tokenTimes.
func (au *Auth) LoginToken(ctx context.Context, u *User, until time.Time) (string, error) {
	if err := au.EnsureLoginKey(ctx); err != nil {
		return "", err
	}
	au.mu.RLock()
	defer au.mu.RUnlock()
	expiry := au.tokenTimes.next(u.Name(), until.Unix(), au.logouts(logoutsName(u.Name())))
	payload := binary.BigEndian.AppendUint64(nil, uint64(expiry))
	payload = append(payload, u.Name()...)
	signed := signature(au.tokenKey(u.Name()), payload, u.def)
	return base64.RawURLEncoding.EncodeToString(append(signed, payload...)), nil
}

// EnsureLoginKey creates the key that signs tokens, unless it exists. The key is created only when
// it is first needed.
func (au *Auth) EnsureLoginKey(ctx context.Context) error {
	if au.LoginTokenRealm() != "" {
		return nil
	}
	return au.updates.administer(ctx, func() ([]meta.Change, error) {
		if au.meta.LoginKey != "" { // a concurrent call has created it
			return nil, nil
		}
		var key [sha256.Size]byte
		if _, err := io.ReadFull(au.opt.Rand, key[:]); err != nil {
			return nil, fmt.Errorf("cannot generate the login token key: %w", err)
		}
		return au.meta.PutLoginKey(string(key[:])), nil
	})
}

// LoginTokenRealm returns an identifier for this cluster's tokens, so that a browser can
// distinguish them from those of another cluster on the same host. It is empty until the key
// exists.
func (au *Auth) LoginTokenRealm() string {
	au.mu.RLock()
	key := au.meta.LoginKey
	au.mu.RUnlock()
	if key == "" {
		return ""
	}
	return hex.EncodeToString(signature(key, nil, &meta.User{})[:8])
}

// signature returns the HMAC of a payload and of the user's password hash and tags.
func signature(key string, payload []byte, u *meta.User) []byte {
	h := hmac.New(sha256.New, []byte(key))
	for _, part := range append([]string{string(payload), u.PasswordHash}, u.Tags...) {
		_, _ = h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part)))) // writing to a hash never fails
		_, _ = io.WriteString(h, part)
	}
	return h.Sum(nil)
}

// LoginWithToken authenticates a user with a token, and returns the token's expiry time. It
// publishes no login event. It returns the same errors as Login.
func (au *Auth) LoginWithToken(token string, loopback bool) (u *User, until time.Time, err error) {
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(raw) < sha256.Size+8 {
		return nil, until, ErrCredentials
	}
	signed, payload := raw[:sha256.Size], raw[sha256.Size:]
	name := string(payload[8:])
	until = time.Unix(int64(binary.BigEndian.Uint64(payload)), 0)
	au.mu.RLock()
	key, def, revoked := au.tokenKey(name), au.meta.Users[name], au.logouts(logoutsName(name))
	au.mu.RUnlock()
	switch {
	case key == "" || def == nil || !hmac.Equal(signed, signature(key, payload, def)) ||
		au.opt.Clock.Now().Unix() >= until.Unix() || revoked.has(until.Unix()):
		return nil, until, ErrCredentials
	case !loopback && au.IsLoopbackUser(name):
		return nil, until, ErrLoopback
	}
	return &User{def: def}, until, nil
}
