package broker

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// IsFirstBootState reports whether s has no more than a first boot with f creates. Unlike
// meta.State.IsPristine, it also detects a replaced user or virtual host, and a changed password.
func IsFirstBootState(s *meta.State, f FirstBoot) bool {
	f = f.withDefaults()
	for name := range s.VHosts {
		if name != f.VHost {
			return false
		}
	}
	for _, u := range s.Users {
		created := func(first FirstUser) bool { return first.Name == u.Name && u.Matches(first.Password) }
		if !slices.ContainsFunc(f.Users, created) {
			return false
		}
	}
	return s.IsPristine()
}
