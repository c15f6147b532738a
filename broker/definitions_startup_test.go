package broker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

func (n *node) importAtStartup(definitions string) {
	n.t.Helper()
	im := n.NewStartupImport(false)
	n.must(im.Import(n.t.Context(), []byte(definitions)))
	n.must(im.Finish(n.t.Context()))
}

func annDefinitions(password, tags, read string) string {
	return fmt.Sprintf(`{"users":[{"name":"ann","password":%q,"tags":%q}],
		"permissions":[{"user":"ann","vhost":"/","configure":"","write":"","read":%[3]q}],
		"topic_permissions":[{"user":"ann","vhost":"/","exchange":"amq.topic","write":"","read":%[3]q}]}`,
		password, tags, read)
}

func (n *node) expectAnn(password, tags, read string) {
	n.t.Helper()
	u, p, topic := n.meta.Users["ann"], n.meta.Permissions[[2]string{"ann", "/"}],
		n.meta.TopicPermissions[[3]string{"ann", "/", "amq.topic"}]
	if u == nil || !u.Matches(password) || strings.Join(u.Tags, ",") != tags || p == nil || p.Read != read ||
		topic == nil || topic.Read != read {
		n.t.Fatalf("got %+v, %+v and %+v; want %s, %s and %s", u, p, topic, password, tags, read)
	}
}

func TestOutdatedDefinitionsRestoreNoUser(t *testing.T) {
	n, old := newNode(t), annDefinitions("x", "administrator", ".*")
	for _, definitions := range []string{old, annDefinitions("x", "monitoring", "a"),
		`{"users":[{"name":"bob","password":"x","tags":""}]}`} {
		n.importAtStartup(definitions)
	}
	n.must(n.Users.Delete(t.Context(), "ann"))
	for range 2 {
		if n.importAtStartup(old); n.meta.Users["ann"] != nil {
			t.Fatal("the deleted user is back")
		}
	}
	n.importAtStartup(annDefinitions("new", "administrator", ".*"))
	n.expectAnn("new", "administrator", ".*")
}

func TestOutdatedDefinitionsUndoNoChangeOnTheBroker(t *testing.T) {
	n, old, updated := newNode(t), annDefinitions("x", "administrator", ".*"), annDefinitions("y", "monitoring", "a")
	n.importAtStartup(old)
	_, err := n.Import(t.Context(), []byte(updated))
	n.must(err)
	for _, definitions := range []string{updated, old, old, updated, old} {
		n.importAtStartup(definitions)
		n.expectAnn("y", "monitoring", "a")
	}
}

func TestRevertedDefinitionsApplyExceptPasswords(t *testing.T) {
	n, narrow, wide := newNode(t), annDefinitions("x", "monitoring", "a"), annDefinitions("y", "administrator", ".*")
	n.importAtStartup(narrow)
	for range 2 {
		n.importAtStartup(wide)
		n.importAtStartup(wide)
		n.expectAnn("y", "administrator", ".*")
		n.importAtStartup(narrow)
		n.expectAnn("y", "monitoring", "a")
	}
}

func TestEarlierImportsAreBounded(t *testing.T) {
	n := newNode(t)
	for _, prefix := range []string{"first", "second", "third"} {
		im := n.NewStartupImport(false)
		for i := range maxEarlierDigests - 1 {
			im.digests[permissionDigest(meta.Permission{User: fmt.Sprint(prefix, i)})] = true
		}
		n.must(im.Finish(t.Context()))
	}
	record, _ := n.importedAccess()
	earlier := digestSet(record.Earlier)
	for i := range maxEarlierDigests - 1 {
		digest := permissionDigest(meta.Permission{User: fmt.Sprint("second", i)})
		if len(record.Earlier) != maxEarlierDigests || !earlier[digest] {
			t.Fatalf("%d digests, or entry %d of the previous import is forgotten", len(record.Earlier), i)
		}
	}
}
