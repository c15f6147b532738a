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
	"github.com/leveretmq/leveret/internal/upgrade"
)

// A node imports its configured definitions at every start. That must not undo a revocation, so the cluster remembers
// digests of the users and permissions of the last such import, and the next one applies only those that differ.
// It also remembers those of earlier imports, because a node may start with an outdated file.

// importedAccessParameter names the hidden global parameter that holds an importedAccess.
const importedAccessParameter = "internal_imported_access"

// maxEarlierDigests limits importedAccess.Earlier.
const maxEarlierDigests = 20_000

// importedAccess describes the imports so far. Its JSON keys are part of the data format.
type importedAccess struct {
	// Realm is Auth.LoginTokenRealm. The digests of passwords are keyed, and a copy of the cluster has another key.
	Realm   string   `json:"realm"`
	Digests []string `json:"digests"` // of the last import
	// Earlier has the digests that only earlier imports had, the most recent first.
	Earlier []string `json:"earlier,omitempty"`
	// Written has those of Digests whose tags or permissions an import has stored, rather than found on the broker.
	Written []string `json:"written,omitempty"`
}

// importedAccess returns the record, and whether there is one. mu must be held.
func (b *Broker) importedAccess() (record importedAccess, recorded bool) {
	stored := b.meta.GlobalParameters[importedAccessParameter]
	recorded = stored != nil && json.Unmarshal(stored.Value, &record) == nil
	return record, recorded
}

func digestSet(digests []string) map[string]bool {
	set := make(map[string]bool, len(digests))
	for _, digest := range digests {
		set[digest] = true
	}
	return set
}

// StartupImport imports the configured definitions, which may be several documents. It is not safe for concurrent use.
type StartupImport struct {
	b          *Broker
	digests    map[string]bool // of the documents so far
	created    map[string]bool // the users that they have created
	writes     []string        // see importedAccess.Written
	unrecorded upgrade.UnrecordedImport
}

// NewStartupImport begins an import. See upgrade.UnrecordedImport for firstStart.
func (b *Broker) NewStartupImport(firstStart bool) *StartupImport {
	return &StartupImport{b: b, digests: map[string]bool{}, created: map[string]bool{},
		unrecorded: upgrade.UnrecordedImport{FirstStart: firstStart}}
}

// Import is Broker.Import, but skips the users, passwords, tags and permissions that would undo a revocation.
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
	record := importedAccess{Realm: s.b.Auth.LoginTokenRealm(), Digests: slices.Sorted(maps.Keys(s.digests))}
	return s.b.updates.administer(ctx, func() ([]meta.Change, error) {
		old, recorded := s.b.importedAccess()
		if recorded && len(record.Digests) == 0 {
			return nil, nil
		}
		earlier := slices.Concat(old.Digests, old.Earlier)
		earlier = slices.DeleteFunc(earlier, func(d string) bool { return s.digests[d] })
		record.Earlier = earlier[:min(len(earlier), maxEarlierDigests)]
		written := digestSet(slices.Concat(old.Written, s.writes))
		record.Written = slices.DeleteFunc(slices.Clone(record.Digests), func(d string) bool { return !written[d] })
		p := &meta.GlobalParameter{Name: importedAccessParameter, Value: mustJSON(record)}
		return putIfChanged(s.b.meta.GlobalParameters[p.Name], p, s.b.meta.PutGlobalParameter), nil
	})
}

// accessFilter takes the unchanged entries out of one document. It is nil for any other import.
type accessFilter struct {
	*StartupImport
	realm   string
	entries map[string]UserOptions // the users as the document has them

	// Set by begin.
	last, earlier, written map[string]bool // see importedAccess
	allUnknown             bool            // the document was imported before, without a record
	otherKey               bool            // the digests of passwords cannot be compared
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
		tagsDigest(o.Name, o.Tags), accessDigest("", "limits", o.Name, string(canonical))
}

func tagsDigest(user string, tags []string) string {
	return accessDigest("", "tags", user, slices.Sorted(slices.Values(tags)))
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
	record, recorded := f.b.importedAccess()
	f.last, f.earlier, f.written = digestSet(record.Digests), digestSet(record.Earlier), digestSet(record.Written)
	f.otherKey = recorded && record.Realm != f.realm
	for name, o := range f.entries {
		password, tags, limits := f.userDigests(o)
		f.digests[password], f.digests[tags], f.digests[limits], f.digests[nameDigest(name)] = true, true, true, true
		if !f.created[name] {
			f.unrecorded.NoteUser(f.b.meta.Users[name], o.Password, o.PasswordHash)
		}
	}
	f.allUnknown = !recorded && f.unrecorded.Found
	for _, p := range i.permissions {
		f.digests[permissionDigest(p)], f.digests[nameDigest(p.User)] = true, true
	}
	for _, p := range i.topics {
		f.digests[topicDigest(p)], f.digests[nameDigest(p.User)] = true, true
	}
}

func (f *accessFilter) isUnchanged(digest string) bool { return f.allUnknown || f.last[digest] }

func (f *accessFilter) wasImported(digest string) bool {
	return f.isUnchanged(digest) || f.earlier[digest]
}

// hadUser reports whether an import had a user, who need not exist any more.
func (f *accessFilter) hadUser(name string) bool { return f != nil && f.wasImported(nameDigest(name)) }

// admits reports whether a user's tags or permissions replace the stored ones, whose digest is empty if there are none.
// An earlier entry replaces only what an import has stored: reverting the file works, but undoes no change that was
// made on the broker.
func (f *accessFilter) admits(user, digest, stored, what string) bool {
	switch {
	case digest == stored:
		return true
	case f.created[user] || !f.wasImported(digest):
	case !f.isUnchanged(digest) && f.written[stored]:
		f.b.opt.Logger.Warn("the definitions restore an earlier version of a user's access; "+
			"check that this node's file is current", "entry", EscapeForLog(what), "user", EscapeForLog(user))
	default:
		f.logSkipped(what, user)
		return false
	}
	f.writes = append(f.writes, digest)
	return true
}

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
	skips := func(user, digest, stored, what string) bool {
		_, imported := i.users[user]
		return !imported && m.Users[user] == nil || !f.admits(user, digest, stored, what)
	}
	i.permissions = slices.DeleteFunc(i.permissions, func(p meta.Permission) bool {
		var stored string
		if old := m.Permissions[[2]string{p.User, p.VHost}]; old != nil {
			stored = permissionDigest(*old)
		}
		return skips(p.User, permissionDigest(p), stored, "permissions in vhost "+p.VHost)
	})
	i.topics = slices.DeleteFunc(i.topics, func(p meta.TopicPermission) bool {
		var stored string
		if old := m.TopicPermissions[[3]string{p.User, p.VHost, p.Exchange}]; old != nil {
			stored = topicDigest(*old)
		}
		return skips(p.User, topicDigest(p), stored,
			fmt.Sprintf("topic permissions on exchange %s in vhost %s", p.Exchange, p.VHost))
	})
}

// mergeUser returns an imported user with the stored values of the fields that the document has not changed. wanted is
// false if the user stays deleted.
func (f *accessFilter) mergeUser(u meta.User, stored *meta.User) (_ meta.User, wanted bool) {
	password, tags, limits := f.userDigests(f.entries[u.Name])
	keepPassword := f.wasImported(password) || f.otherKey && f.hadUser(u.Name) // a replaced one may have leaked
	switch {
	case stored == nil && keepPassword && f.wasImported(tags):
		f.logSkipped("user", u.Name)
		return u, false
	case stored == nil || f.created[u.Name]:
		f.created[u.Name], f.writes = true, append(f.writes, tags)
		return u, true
	}
	if keepPassword && u.PasswordHash != stored.PasswordHash {
		if given := f.entries[u.Name].Password; given == nil || !stored.Matches(*given) {
			f.logSkipped("password", u.Name)
			u.PasswordHash, u.Algorithm = stored.PasswordHash, stored.Algorithm
		}
	}
	if !f.admits(u.Name, tags, tagsDigest(u.Name, stored.Tags), "tags") {
		u.Tags = stored.Tags
	}
	if f.isUnchanged(limits) {
		u.Limits = stored.Limits
	}
	return u, true
}

func (f *accessFilter) logSkipped(what, user string) {
	cause := "it was imported before, and has been changed or deleted since"
	if f.allUnknown || f.otherKey && (what == "user" || what == "password") {
		cause = "it differs on the broker, and after an upgrade or a restore it is unknown which side has changed"
	}
	f.b.opt.Logger.Warn("definitions: skipping an entry, because "+cause+
		"; update the definitions, or apply them with `leveret ctl import_definitions`",
		"entry", EscapeForLog(what), "user", EscapeForLog(user))
}
