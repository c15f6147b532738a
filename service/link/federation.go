package link

import (
	"context"
	"net/url"
	"strings"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// federation holds what the jobs of federated exchanges and federated queues share.
type federation struct {
	*upstream
	r       *runner
	nextURI int // see runner.connect
}

// connect returns a pump from the upstream to the local virtual host. The caller must close it.
func (f *federation) connect(ctx context.Context) (*pump, error) {
	p, err := f.r.newPump(ctx, f.transfer, func(ctx context.Context) (*endpoint, error) {
		escaped := strings.ReplaceAll(url.PathEscape(f.r.def.VHost), "@", "%40")
		local, err := client.ParseURI("amqp:///"+escaped, "")
		if err != nil {
			return nil, err
		}
		return f.r.connectTo(ctx, target{forceLocal: true}, local)
	})
	if err != nil {
		return nil, err
	}
	if p.source, err = f.r.connect(ctx, f.target, &f.nextURI); err != nil {
		_ = p.close()
		return nil, inStep(atUpstream, err)
	}
	if err := f.checkSelectors(p.source.uri); err != nil {
		_ = p.close()
		return nil, inStep("the user who set the policy or the upstream set must be able to read the upstream", err)
	}
	return p, nil
}

// checkSelectors checks the permissions of definition.selectors on a local upstream. A link to another upstream
// reads the name that it feeds, unless it has a borrower.
func (f *federation) checkSelectors(u client.URI) error {
	if d := f.r.def; d.borrower != "" {
		user, err := f.r.m.store.User(d.borrower)
		if err == nil {
			err = f.r.m.checkOtherSource(user, d.VHost, d.Kind, d.upstreamName)
		}
		if err != nil {
			return err
		}
	}
	if !f.isLocal(u) || u.HasLogin {
		return nil
	}
	for _, name := range f.r.def.selectors {
		user, err := f.r.m.store.User(name)
		if err == nil {
			err = f.r.m.checkUpstreamAccess(user, f.r.def, u.VHost)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkUpstreamAccess checks that a user may read what a valid federation link reads in a virtual host of this cluster.
func (m *Manager) checkUpstreamAccess(user *broker.User, d *definition, vhost string) error {
	session, err := m.broker.OpenSession(broker.SessionOptions{User: user, VHost: vhost})
	if err != nil {
		return err
	}
	defer session.Close()
	if d.Kind == FederatedQueue {
		return session.CheckQueueAccess(d.upstreamName, broker.Read)
	}
	return session.CheckAllKeysReadable(d.upstreamName)
}

const atUpstream = "upstream"

// dropUserID removes the user-id property, unless the upstream is trusted to have validated it. The envelope has
// the user ID too, so it is removed as well.
func (f *federation) dropUserID(it *item, p *message.Properties) {
	if !f.trustUserID && p.Has(message.FlagUserID) {
		p.Flags &^= message.FlagUserID
		it.native = nil
	}
}
