package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// FirstBoot describes what a node without metadata creates. The zero value matches RabbitMQ: the
// virtual host / and the administrator guest with the password guest.
type FirstBoot struct {
	// Nothing disables VHost and Users, for a node that will import definitions. Otherwise a user
	// that the definitions do not list could log in with a well-known password.
	Nothing bool
	VHost   string
	Users   []FirstUser
}

// FirstUser is a user with permissions in a virtual host.
type FirstUser struct {
	Name, Password         string
	Tags                   []string
	Configure, Write, Read string // regular expressions
}

// withDefaults fills in RabbitMQ's defaults.
func (f FirstBoot) withDefaults() FirstBoot {
	if f.Nothing {
		return FirstBoot{Nothing: true}
	}
	if f.VHost == "" {
		f.VHost = "/"
	}
	if f.Users == nil {
		f.Users = []FirstUser{{Name: "guest", Password: "guest", Tags: []string{"administrator"},
			Configure: ".*", Write: ".*", Read: ".*"}}
	}
	return f
}

// firstBoot creates the initial metadata, including the permanent cluster ID.
func (b *Broker) firstBoot(ctx context.Context) error {
	f := b.opt.FirstBoot.withDefaults()
	if f.Nothing {
		b.opt.Logger.Info("Will not seed default virtual host and user: have definitions to load...")
	}
	hashes := make([]string, len(f.Users))
	for n, u := range f.Users {
		var err error
		if hashes[n], err = b.Users.saltedHash(u.Password); err == nil {
			err = checkPatterns([]string{u.Configure, u.Write, u.Read})
		}
		if err != nil {
			return fmt.Errorf("user %s: %w", u.Name, err)
		}
	}
	id, err := b.generateName("rabbitmq-cluster-id-")
	if err != nil {
		return err
	}
	defaults := b.opt.VHosts.forVHost(f.VHost)
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		cs := b.meta.PutGlobalParameter(&meta.GlobalParameter{Name: clusterIDName, Value: mustJSON(id)})
		if !f.Nothing {
			cs = append(cs, b.VHosts.addVHost(&meta.VHost{Name: f.VHost, Description: "Default virtual host"}, &defaults)...)
		}
		for n, u := range f.Users {
			cs = append(cs, b.meta.PutUser(&meta.User{Name: u.Name, PasswordHash: hashes[n],
				Algorithm: b.opt.Rules.hashing(), Tags: u.Tags})...)
			permission := meta.Permission{User: u.Name, VHost: f.VHost, Configure: u.Configure,
				Write: u.Write, Read: u.Read}
			cs = append(cs, b.meta.PutPermission(&permission)...)
		}
		return cs, nil
	})
}

// repairMetadata removes the permissions for virtual hosts that do not exist, so that they do not
// apply to a later virtual host of the same name. It also recreates missing predeclared exchanges,
// for example after metadata corruption, and stores the migrated definitions.
func (b *Broker) repairMetadata(ctx context.Context) error {
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		cs := append(b.storeMigrated(), b.meta.DeleteOrphanedPermissions()...)
		for name := range b.vhosts {
			cs = append(cs, b.VHosts.predeclare(name)...)
		}
		return cs, nil
	})
}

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
