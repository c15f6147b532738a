package meta

import (
	"cmp"
	"slices"
	"strings"
)

// userIndex lists the keys of each user's permissions in ascending order, so that neither a login nor a change of one
// user visits all users. A key is a virtual host and, for a topic permission, an exchange.
type userIndex map[string][][2]string

func (x userIndex) search(user, vhost, exchange string) (at int, found bool) {
	return slices.BinarySearchFunc(x[user], [2]string{vhost, exchange}, func(a, b [2]string) int {
		return cmp.Or(strings.Compare(a[0], b[0]), strings.Compare(a[1], b[1]))
	})
}

func (x userIndex) add(user, vhost, exchange string) {
	if at, found := x.search(user, vhost, exchange); !found {
		x[user] = slices.Insert(x[user], at, [2]string{vhost, exchange})
	}
}

func (x userIndex) remove(user, vhost, exchange string) {
	if at, found := x.search(user, vhost, exchange); found {
		if x[user] = slices.Delete(x[user], at, at+1); len(x[user]) == 0 {
			delete(x, user)
		}
	}
}

// PermissionsOf returns a user's permissions, sorted by virtual host.
func (s *State) PermissionsOf(user string) (all []Permission) {
	for _, k := range s.permissionKeys[user] {
		all = append(all, *s.Permissions[[2]string{user, k[0]}])
	}
	return all
}

// TopicPermissionsOf returns a user's topic permissions, sorted by virtual host and exchange.
func (s *State) TopicPermissionsOf(user string) (all []TopicPermission) {
	for _, k := range s.topicKeys[user] {
		all = append(all, *s.TopicPermissions[[3]string{user, k[0], k[1]}])
	}
	return all
}

// dropPermission is DeletePermission without a call of State.OnChange.
func (s *State) dropPermission(p *Permission) Change {
	s.permissionKeys.remove(p.User, p.VHost, "")
	delete(s.Permissions, [2]string{p.User, p.VHost})
	return Change{Key: p.key()}
}

// dropTopicPermission is DeleteTopicPermission without a call of State.OnChange.
func (s *State) dropTopicPermission(p *TopicPermission) Change {
	s.topicKeys.remove(p.User, p.VHost, p.Exchange)
	delete(s.TopicPermissions, [3]string{p.User, p.VHost, p.Exchange})
	return Change{Key: p.key()}
}
