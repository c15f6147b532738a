package broker

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// Users keeps the users and permissions in the metadata, and applies their changes to open sessions.
type Users struct {
	*topology
	opt     *Options
	updates *updater
}

// UserOptions holds the values that Users.Put sets. The password and the tags are normally replaced. As
// in RabbitMQ, a user with neither Password nor PasswordHash can no longer log in with a password.
type UserOptions struct {
	Name string
	// Password is hashed with a new salt; see Rules.PasswordHashing. PasswordHash is stored
	// unchanged, and is in RabbitMQ's base64 format. At most one of them may be set.
	Password, PasswordHash *string
	Algorithm              string // the algorithm of PasswordHash; empty means meta.SHA256
	Tags                   []string
	// Limits is a JSON object with max-connections and max-channels. Limits that it omits stay
	// unchanged.
	Limits json.RawMessage
	// KeepPassword and KeepTags leave those fields as they are, and need a user who exists. IfAbsent needs one who does
	// not, and otherwise fails with ErrExists.
	KeepPassword, KeepTags, IfAbsent bool
}

// ErrExists refuses to create a user or a virtual host whose name is in use.
var ErrExists = errors.New("the name is in use")

// ParseUser reads a user from the JSON of the management API or of definitions.
// It refuses one without tags, as RabbitMQ does. Other fields are ignored.
func ParseUser(name string, body json.RawMessage) (UserOptions, error) {
	var u struct {
		Password     *string         `json:"password"`
		PasswordHash *string         `json:"password_hash"`
		Algorithm    string          `json:"hashing_algorithm"`
		Tags         tagList         `json:"tags"`
		Limits       json.RawMessage `json:"limits"`
	}
	if err := decodeItem("users", body, &u); err != nil {
		return UserOptions{}, err
	}
	if u.Tags == nil {
		return UserOptions{}, &Error{Invalid, "tags_not_present", "", "tags_not_present"}
	}
	return UserOptions{Name: name, Password: u.Password, PasswordHash: u.PasswordHash, Algorithm: u.Algorithm,
		Tags: u.Tags, Limits: u.Limits}, nil
}

// List lists the users by name.
func (us *Users) List() []meta.User {
	return sortedCopies(&us.mu, us.meta.Users, func(x, y meta.User) int { return strings.Compare(x.Name, y.Name) })
}

// Get returns one user, or a NotFound *Error.
func (us *Users) Get(name string) (meta.User, error) {
	us.mu.RLock()
	defer us.mu.RUnlock()
	if u := us.meta.Users[name]; u != nil {
		return *u, nil
	}
	return meta.User{}, userNotFound(name)
}

// Put creates or updates a user. As in RabbitMQ, the user's connections stay open, and a new
// password applies from the next login.
func (us *Users) Put(ctx context.Context, o UserOptions) (created bool, err error) {
	if o.KeepPassword {
		o.Password, o.PasswordHash = nil, nil
	}
	if err := us.hashPassword(&o); err != nil {
		return false, err
	}
	return administerResult(ctx, us.updates, func() ([]meta.Change, bool, error) {
		return us.putUser(o)
	})
}

func (us *Users) putUser(o UserOptions) (cs []meta.Change, created bool, err error) {
	old := us.meta.Users[o.Name]
	switch created = old == nil; {
	case created && (o.KeepPassword || o.KeepTags):
		return nil, false, userNotFound(o.Name)
	case !created && o.IfAbsent:
		return nil, false, ErrExists
	}
	def, err := us.makeUser(o)
	if err != nil {
		return nil, false, err
	}
	if o.KeepPassword {
		def.PasswordHash, def.Algorithm = old.PasswordHash, old.Algorithm
	}
	if o.KeepTags {
		def.Tags = old.Tags
	}
	return us.storeUser(&def), created, nil
}

// hashPassword replaces the password in o by its hash. Hashing and the password pattern may be
// slow, so mu must not be held.
func (us *Users) hashPassword(o *UserOptions) error {
	switch {
	case o.Password == nil:
		return nil
	case o.PasswordHash != nil:
		return &Error{Invalid, "both_password_and_password_hash_are_provided",
			"", "both_password_and_password_hash_are_provided"}
	}
	hash, err := us.saltedHash(*o.Password)
	o.Password, o.PasswordHash, o.Algorithm = nil, &hash, us.opt.Rules.hashing()
	return err
}

// makeUser returns the user definition for o, which must have passed through hashPassword. Limits
// that o omits stay unchanged. mu must be held.
func (us *Users) makeUser(o UserOptions) (meta.User, error) {
	if err := checkNames(o.Name); err != nil {
		return meta.User{}, err
	}
	def := meta.User{Name: o.Name, Algorithm: meta.SHA256, Tags: o.Tags}
	if old := us.meta.Users[o.Name]; old != nil {
		def.Limits = old.Limits
	}
	if o.Limits != nil {
		set, err := userLimits.parse(o.Limits)
		if err != nil {
			return meta.User{}, err
		}
		def.Limits = mergedLimits(def.Limits, set)
	}
	return def, us.setPassword(&def, o)
}

// setPassword sets the password hash in def.
func (us *Users) setPassword(def *meta.User, o UserOptions) error {
	switch {
	case o.PasswordHash != nil:
		// A hash with any other algorithm is stored, but matches no password.
		known := slices.Contains([]string{"", meta.SHA256, meta.SHA512, meta.MD5}, o.Algorithm)
		if _, err := base64.StdEncoding.DecodeString(*o.PasswordHash); err != nil && known {
			// Unlike RabbitMQ, do not repeat the value in the error, because it may be a password.
			return &Error{Invalid, "not_base64", "", "the password hash is not base64"}
		}
		def.PasswordHash = *o.PasswordHash
		if o.Algorithm != "" {
			def.Algorithm = o.Algorithm
		}
	case us.meta.Users[o.Name] == nil: // as in RabbitMQ, a new user without a password has an empty one
		return us.opt.Rules.checkPassword("")
	}
	return nil
}

// saltedHash checks a password against the rules, and hashes it with a new salt.
func (us *Users) saltedHash(password string) (string, error) {
	if err := us.opt.Rules.checkPassword(password); err != nil {
		return "", err
	}
	var salt [4]byte
	if _, err := io.ReadFull(us.opt.Rand, salt[:]); err != nil {
		return "", fmt.Errorf("cannot generate a password salt: %w", err)
	}
	return meta.HashPassword(us.opt.Rules.hashing(), salt, password), nil
}

// SetLimit changes one limit of a user. value is a JSON number, and a negative value means no
// limit.
func (us *Users) SetLimit(ctx context.Context, name, limit string, value json.RawMessage) error {
	return us.changeUser(ctx, name, func(u *meta.User) (err error) {
		u.Limits, err = userLimits.withLimit(u.Limits, limit, value)
		return err
	})
}

// ClearLimit removes one limit of a user, or all limits if limit is empty. It succeeds if the
// limit is not set.
func (us *Users) ClearLimit(ctx context.Context, name, limit string) error {
	return us.changeUser(ctx, name, func(u *meta.User) error {
		u.Limits = withoutLimit(u.Limits, limit)
		return nil
	})
}

// changeUser replaces a user's definition by a changed copy.
func (us *Users) changeUser(ctx context.Context, name string, change func(*meta.User) error) error {
	return us.updates.administer(ctx, func() ([]meta.Change, error) {
		old := us.meta.Users[name]
		if old == nil {
			return nil, userNotFound(name)
		}
		def := *old
		if err := change(&def); err != nil {
			return nil, err
		}
		return us.storeUser(&def), nil
	})
}

// Delete deletes a user with all permissions, and closes the user's
// connections with 320 as RabbitMQ does.
func (us *Users) Delete(ctx context.Context, name string) error {
	return us.updates.administer(ctx, func() ([]meta.Change, error) {
		if us.meta.Users[name] == nil {
			return nil, userNotFound(name)
		}
		return us.dropUser(name), nil
	})
}

// dropUser implements Users.Delete. mu must be held.
func (us *Users) dropUser(name string) []meta.Change {
	cs := append(us.meta.DeleteUser(name), us.meta.DeleteGlobalParameter(userParameter(generationPrefix, name))...)
	for vhost := range us.vhosts {
		us.recompilePermissions(vhost, name)
	}
	if p := us.usageByUser[name]; p != nil {
		sessions := maps.Clone(p.sessions)
		us.updates.onCommit(func() {
			us.updates.afterUnlock = append(us.updates.afterUnlock, func() {
				closeAll(sessions, message.Errorf(message.ConnectionForced, "user '%s' is deleted", name))
			})
		})
	}
	return cs
}

// DeleteAll deletes users one at a time, like RabbitMQ's bulk delete. It stops at the first user
// that does not exist, and returns that error.
func (us *Users) DeleteAll(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := us.Delete(ctx, name); err != nil {
			return err
		}
	}
	return nil
}
