package meta

import "testing"

func TestPermissionsOfUserFollowEachChange(t *testing.T) {
	s := New()
	for _, vhost := range []string{"c", "a", "d", "b", "a"} {
		for _, user := range []string{"ann", "bob"} {
			s.PutPermission(&Permission{User: user, VHost: vhost})
			s.PutTopicPermission(&TopicPermission{User: user, VHost: vhost, Exchange: "x"})
		}
	}
	expect := func(cs []Change, changes int, want string) {
		t.Helper()
		got := ""
		for _, p := range s.PermissionsOf("ann") {
			got += p.VHost
		}
		for _, p := range s.TopicPermissionsOf("ann") {
			got += " " + p.VHost + p.Exchange
		}
		if got != want || len(cs) != changes {
			t.Fatalf("%q after %d changes, want %q after %d", got, len(cs), want, changes)
		}
	}
	expect(s.DeleteUser("bob"), 8, "abcd ax bx cx dx")
	expect(s.DeletePermission("ann", "a"), 1, "bcd ax bx cx dx")
	expect(s.DeleteTopicPermission("ann", "b", "x"), 1, "bcd ax cx dx")
	expect(s.DeleteVHost("c"), 2, "bd ax dx")
	expect(s.DeleteOrphanedPermissions(), 2, " ax dx")
	expect(s.DeleteUser("ann"), 2, "")
	if len(s.permissionKeys)+len(s.topicKeys) > 0 {
		t.Error("left in the index:", s.permissionKeys, s.topicKeys)
	}
}
