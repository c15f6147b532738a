package link

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// Serves reports whether a parameter component defines links, and its plugin is enabled on this node.
func (p Plugins) Serves(component string) bool {
	return broker.IsLinkComponent(component) &&
		(component == broker.ComponentShovel && p.Shovel || component != broker.ComponentShovel && p.Federation)
}

// ImportWarning returns why an imported link parameter will not run, or "".
func (p Plugins) ImportWarning(parameter meta.Parameter) string {
	if err := parseParameter(broker.LinkParameter{Parameter: parameter}).err; err != nil {
		return "the parameter is stored, but it is invalid and has no effect: " + oneLine(err)
	}
	if !p.Serves(parameter.Component) {
		return "the parameter is stored, and takes effect when you enable the plugin " +
			broker.LinkPlugin(parameter.Component)
	}
	return ""
}

// Set validates and stores a link parameter on behalf of a user who may set parameters in its virtual host. An
// invalid value and missing permissions are a *broker.Error of kind Invalid.
//
// A link never reaches more than its user could. A link of an administrator has all permissions, because an
// administrator can grant them. Any other link uses this cluster with the current permissions of its user.
func (m *Manager) Set(ctx context.Context, user *broker.User, p meta.Parameter) (created bool, err error) {
	if !m.Plugins().Serves(p.Component) {
		return false, m.broker.Parameters.Put(ctx, p) // which refuses it, and names the plugin
	}
	owner := user.Name()
	if hasMask(p.Value) {
		if p.Value, owner, err = m.restorePasswords(ctx, user, p); err != nil {
			return false, err
		}
	}
	parsed := parseParameter(broker.LinkParameter{Parameter: p})
	if parsed.err != nil {
		return false, parsed.err
	}
	if err := m.checkSize(p.Value); err != nil {
		return false, err
	}
	if err := m.authorize(ctx, user, parsed); err != nil {
		return false, invalid(err.Error())
	}
	if user.HasTag("administrator") {
		owner = ""
	}
	if created, err = m.store.Put(ctx, p, owner); err == nil {
		m.Invalidate()
	}
	return created, err
}

// checkSize refuses a valid value whose arguments or properties could exceed a frame.
func (m *Manager) checkSize(value []byte) error {
	v, _ := decodeValue(value)
	return m.broker.Limits.CheckArguments(message.Table{{Value: v}})
}

// Refresh makes the results of Local and Complete reflect the metadata changes that this node has applied. Without it,
// they do so a moment later.
func (m *Manager) Refresh(ctx context.Context) {
	m.load(ctx)
	m.wake.notify()
}

// Invalidate is Refresh, but leaves the work to the next call that needs it. Loading visits all links, so a script that
// sets or deletes thousands must not pay for it each time.
func (m *Manager) Invalidate() { m.invalidations.Add(1) }

// refreshIfInvalid does the work that Invalidate has left. m.mu must not be held.
func (m *Manager) refreshIfInvalid() {
	if m.loadedAt.Load() != m.invalidations.Load() {
		m.Refresh(m.abort)
	}
}

func (m *Manager) authorize(ctx context.Context, user *broker.User, p *parsedParameter) error {
	admin := user.HasTag("administrator")
	// The broker cannot ask an authentication backend about a user who is not logged in.
	canRunAs := admin || user.IsStored()
	if p.upstream != nil && !canRunAs {
		return fmt.Errorf("user %q is not in the internal user database, and so needs the administrator tag to set "+
			"an upstream", user.Name())
	}
	if err := m.checkMembers(user, p); err != nil {
		return err
	}
	for i, t := range p.targets() {
		for _, u := range t.uris {
			switch {
			case u.ReadsFiles() && !admin:
				return fmt.Errorf("user %q needs the administrator tag to use cacertfile, certfile or keyfile",
					user.Name())
			case !t.isLocal(u) || u.HasLogin: // the URI's own user is checked when the link connects
			case !canRunAs:
				return fmt.Errorf("user %q is not in the internal user database; add a user name and password to "+
					"the local URI, as in amqp://user:password@/vhost", user.Name())
			default:
				if err := m.checkLocalAccess(ctx, user, u, p.shovel, i == 0); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// checkLocalAccess checks that a user may use the virtual host of a local URI. If s is not nil, it also checks the
// queue or exchange of that shovel's source or destination.
func (m *Manager) checkLocalAccess(
	ctx context.Context, user *broker.User, u client.URI, s *shovel, isSource bool,
) error {
	session, err := m.broker.OpenSession(broker.SessionOptions{User: user, VHost: u.VHost, Context: ctx})
	if err != nil {
		return fmt.Errorf("user %q may not connect to vhost %q", user.Name(), u.VHost)
	}
	defer session.Close()
	switch {
	case s == nil:
	case isSource && s.source.hasQueue:
		err = session.CheckQueueAccess(s.source.queue, broker.Read)
	case isSource:
		err = session.CheckExchangeAccess(s.source.exchange, broker.Read)
	case s.dest.hasQueue || s.dest.hasExchange:
		err = session.CheckExchangeAccess(s.dest.exchange, broker.Write)
	}
	return err
}

// Restart restarts a link if this node runs it, and reports whether it does.
func (m *Manager) Restart(key Key) bool {
	m.refreshIfInvalid()
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.runners[key]
	if r != nil && m.links[key] != nil {
		m.stopLocked(r, r.def.replacesResources(m.links[key]))
		m.wake.notify()
	}
	return r != nil
}

// definition returns the current definition of a link, or nil.
func (m *Manager) definition(key Key) *definition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.links[key]
}

// Suspend stops the cluster's links to other brokers, and optionally its recurring schedules, until
// broker.LinkStore.Resume, if it has any. A node calls it before Start if it may be a copy that would take the messages
// of its original.
func (m *Manager) Suspend(ctx context.Context, schedules bool) error {
	schedules = schedules && len(m.broker.Schedules.Names()) > 0
	found := schedules || slices.ContainsFunc(slices.Collect(maps.Values(m.static)), (*definition).isRemote)
	for _, component := range []string{broker.ComponentShovel, broker.ComponentUpstream} {
		for _, p := range m.broker.Parameters.List(component) {
			targets := parseParameter(broker.LinkParameter{Parameter: p}).targets()
			found = found || slices.ContainsFunc(targets, target.isRemote)
		}
	}
	if !found {
		return nil
	}
	m.logger.Warn(suspendedReason+"; run `leveret ctl resume_links`, unless the original node or cluster still runs",
		"schedules_suspended", schedules)
	return m.store.Suspend(ctx, schedules)
}
