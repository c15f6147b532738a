package broker

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// A node imports its configured definitions at every start. That must not undo a revocation, so the cluster remembers
// digests of the users and permissions of the last such import, and the next one applies only those that differ.

// importedAccessParameter names the hidden global parameter that holds an importedAccess.
const importedAccessParameter = "internal_imported_access"

// importedAccess describes the last import. Its JSON keys are part of the data format.
type importedAccess struct {
	// Realm is Auth.LoginTokenRealm. The digests of passwords are keyed, and a copy of the cluster has another key.
	Realm   string   `json:"realm"`
	Digests []string `json:"digests"`
}

// StartupImport imports the configured definitions, which may be several documents. It is not safe for concurrent use.
type StartupImport struct {
	b       *Broker
	digests map[string]bool // of the documents so far
	created map[string]bool // the users that they have created
	// upgraded says that an older version, which remembers nothing, may have imported the documents.
	upgraded, importedBefore bool
}

// NewStartupImport begins an import. upgraded is true at the first start after an upgrade.
func (b *Broker) NewStartupImport(upgraded bool) *StartupImport {
	return &StartupImport{b: b, digests: map[string]bool{}, created: map[string]bool{}, upgraded: upgraded}
}

// Import is Broker.Import, but skips the users, passwords, tags and permissions that the last StartupImport had too.
func (s *StartupImport) Import(ctx context.Context, definitions json.RawMessage) error {
	i, err := s.newImporter(ctx)
	if err == nil {
		_, err = i.run(ctx, definitions)
	}
	return err
}

// Remember is for documents that are known to be imported. It records them, unless an import is recorded.
func (s *StartupImport) Remember(ctx context.Context, documents ...[]byte) error {
	s.b.mu.RLock()
	recorded := s.b.meta.GlobalParameters[importedAccessParameter] != nil
	s.b.mu.RUnlock()
	if recorded {
		return nil
	}
	for _, definitions := range documents {
		i, err := s.newImporter(ctx)
		if err != nil {
			return err
		}
		if i.dryRun = true; i.read(ctx, definitions) != nil {
			continue // an older version was less strict
		}
		s.b.mu.RLock()
		i.access.begin(i)
		s.b.mu.RUnlock()
	}
	return s.Finish(ctx)
}

func (s *StartupImport) newImporter(ctx context.Context) (*importer, error) {
	i := s.b.newImporter("")
	i.access = &accessFilter{StartupImport: s, entries: map[string]UserOptions{}}
	err := s.b.Auth.EnsureLoginKey(ctx)
	i.access.realm = s.b.Auth.LoginTokenRealm()
	return &i, err
}

// Finish records the imported documents. Documents without users and permissions replace no record, because nodes may
// have different files.
func (s *StartupImport) Finish(ctx context.Context) error {
	record := importedAccess{s.b.Auth.LoginTokenRealm(), slices.Sorted(maps.Keys(s.digests))}
	p := &meta.GlobalParameter{Name: importedAccessParameter, Value: mustJSON(record)}
	return s.b.updates.administer(ctx, func() ([]meta.Change, error) {
		old := s.b.meta.GlobalParameters[p.Name]
		if old != nil && len(record.Digests) == 0 {
			return nil, nil
		}
		return putIfChanged(old, p, s.b.meta.PutGlobalParameter), nil
	})
}

// accessFilter takes the unchanged entries out of one document. It is nil for any other import.
type accessFilter struct {
	*StartupImport
	realm   string
	entries map[string]UserOptions // the users as the document has them

	// Set by begin.
	last       map[string]bool // importedAccess.Digests
	allUnknown bool            // an older version has imported the document
	otherKey   bool            // the digests of passwords cannot be compared
}

// noteUser must be called before the password of o is hashed.
func (f *accessFilter) noteUser(o UserOptions) {
	if f != nil {
		f.entries[o.Name] = o
	}
}

func accessDigest(key string, parts ...any) string {
	h := hmac.New(sha256.New, []byte(key))
	_, _ = h.Write(mustJSON(parts)) // writing to a hash never fails
	return base64.RawStdEncoding.EncodeToString(h.Sum(nil)[:12])
}

// userDigests returns the digests of an entry's password, tags and limits. mu must be held.
func (f *accessFilter) userDigests(o UserOptions) (password, tags, limits string) {
	canonical, _ := canonicalJSON(o.Limits)
	return accessDigest(f.b.meta.LoginKey, "password", o.Name, o.Password, o.PasswordHash, o.Algorithm),
		accessDigest("", "tags", o.Name, slices.Sorted(slices.Values(o.Tags))),
		accessDigest("", "limits", o.Name, string(canonical))
}

func nameDigest(user string) string { return accessDigest("", "user", user) }

func permissionDigest(p meta.Permission) string {
	return accessDigest("", "permission", p.User, p.VHost, p.Configure, p.Write, p.Read)
}

func topicDigest(p meta.TopicPermission) string {
	return accessDigest("", "topic", p.User, p.VHost, p.Exchange, p.Write, p.Read)
}

// begin reads the record of the last import, and collects the document's digests for the next. mu must be held.
func (f *accessFilter) begin(i *importer) {
	if f == nil {
		return
	}
	var record importedAccess
	stored := f.b.meta.GlobalParameters[importedAccessParameter]
	recorded := stored != nil && json.Unmarshal(stored.Value, &record) == nil
	f.last, f.otherKey = make(map[string]bool, len(record.Digests)), recorded && record.Realm != f.realm
	for _, digest := range record.Digests {
		f.last[digest] = true
	}
	for name, o := range f.entries {
		password, tags, limits := f.userDigests(o)
		f.digests[password], f.digests[tags], f.digests[limits], f.digests[nameDigest(name)] = true, true, true, true
		if u := f.b.meta.Users[name]; u != nil && f.upgraded && !f.created[name] {
			f.importedBefore = f.importedBefore || o.Password != nil && u.Matches(*o.Password) ||
				o.PasswordHash != nil && *o.PasswordHash == u.PasswordHash
		}
	}
	f.allUnknown = !recorded && f.importedBefore
	for _, p := range i.permissions {
		f.digests[permissionDigest(p)], f.digests[nameDigest(p.User)] = true, true
	}
	for _, p := range i.topics {
		f.digests[topicDigest(p)], f.digests[nameDigest(p.User)] = true, true
	}
}

func (f *accessFilter) isUnchanged(digest string) bool { return f.allUnknown || f.last[digest] }

// hadUser reports whether the last import had a user, who need not exist any more.
func (f *accessFilter) hadUser(name string) bool { return f != nil && f.isUnchanged(nameDigest(name)) }

// apply follows the importer's checks. mu must be held.
func (f *accessFilter) apply(i *importer) {
	if f == nil {
		return
	}
	m := f.b.meta
	for _, name := range slices.Sorted(maps.Keys(i.users)) {
		if u, wanted := f.mergeUser(i.users[name], m.Users[name]); wanted {
			i.users[name] = u
		} else {
			delete(i.users, name)
		}
	}
	skips := func(user, digest string, isStored bool, what string) bool {
		if _, imported := i.users[user]; !imported && m.Users[user] == nil {
			return true
		}
		skip := f.isUnchanged(digest) && !f.created[user]
		if skip && !isStored {
			f.logSkipped(what, user)
		}
		return skip
	}
	i.permissions = slices.DeleteFunc(i.permissions, func(p meta.Permission) bool {
		old := m.Permissions[[2]string{p.User, p.VHost}]
		return skips(p.User, permissionDigest(p), old != nil && *old == p,
			"permissions in vhost "+p.VHost)
	})
	i.topics = slices.DeleteFunc(i.topics, func(p meta.TopicPermission) bool {
		old := m.TopicPermissions[[3]string{p.User, p.VHost, p.Exchange}]
		return skips(p.User, topicDigest(p), old != nil && *old == p,
			fmt.Sprintf("topic permissions on exchange %s in vhost %s", p.Exchange, p.VHost))
	})
}

// mergeUser returns an imported user with the stored values of the fields that the document has not changed. wanted is
// false if the user stays deleted.
func (f *accessFilter) mergeUser(u meta.User, stored *meta.User) (_ meta.User, wanted bool) {
	password, tags, limits := f.userDigests(f.entries[u.Name])
	keepPassword, keepTags := f.isUnchanged(password) || f.otherKey && f.hadUser(u.Name), f.isUnchanged(tags)
	switch {
	case stored == nil && keepPassword && keepTags:
		f.logSkipped("user", u.Name)
		return u, false
	case stored == nil || f.created[u.Name]:
		f.created[u.Name] = true
		return u, true
	}
	if keepPassword && u.PasswordHash != stored.PasswordHash {
		if given := f.entries[u.Name].Password; given == nil || !stored.Matches(*given) {
			f.logSkipped("password", u.Name)
			u.PasswordHash, u.Algorithm = stored.PasswordHash, stored.Algorithm
		}
	}
	if keepTags && !slices.Equal(u.Tags, stored.Tags) {
		f.logSkipped("tags", u.Name)
		u.Tags = stored.Tags
	}
	if f.isUnchanged(limits) {
		u.Limits = stored.Limits
	}
	return u, true
}

func (f *accessFilter) logSkipped(what, user string) {
	cause := "it was changed or deleted on the broker, and is unchanged in the definitions"
	if f.allUnknown || f.otherKey && (what == "user" || what == "password") {
		cause = "it differs on the broker, and after an upgrade or a restore it is unknown which side has changed"
	}
	f.b.opt.Logger.Warn("definitions: skipping an entry, because "+cause+
		"; update the definitions, or apply them with `leveret ctl import_definitions`",
		"entry", EscapeForLog(what), "user", EscapeForLog(user))
}
