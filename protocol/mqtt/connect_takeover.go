package mqtt

import (
	"context"
	"errors"

	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// A user can always replace their own connection and will, even if they may only publish. Those of another user need
// the permissions of session.CheckTakeover.

// claimClientID closes the other connections with the client ID, unless a missing permission refuses the CONNECT.
func (c *conn) claimClientID(ctx context.Context, wanted session.Options) error {
	if err := session.CheckAccess(c.broker, wanted); err != nil {
		return err
	}
	err := c.takeOver(func(ownOnly bool) (err error) {
		c.claim, err = c.srv.opt.ClientIDs.Claim(ctx, takeover.Client{VHost: c.client.vhost, ID: c.client.id,
			User: c.client.user, CleanStart: c.client.cleanStart, OwnOnly: ownOnly}, c)
		return err
	})
	if errors.Is(err, takeover.ErrLost) {
		return wire.Errorf(wire.ServerUnavailable, "another client is connecting with the same client ID")
	}
	return err
}

// openRecord takes over the session's record, which ends the will of the previous connection.
func (c *conn) openRecord(open record.Call) (a record.Answer, err error) {
	err = c.takeOver(func(ownOnly bool) (err error) {
		if !c.srv.opt.Broker.Version.MixedCluster() {
			open.User, open.OwnOnly = c.client.user, ownOnly
		}
		c.record, a, err = c.srv.opt.State.Open(c.acceptor.Context(), c.client.vhost, c.claim, open, c.base)
		return err
	})
	return a, err
}

// takeOver checks the permissions only if the first attempt has met another user. Otherwise, each CONNECT would cost
// requests to the authorization backend.
func (c *conn) takeOver(attempt func(ownOnly bool) error) error {
	if err := attempt(true); !errors.Is(err, takeover.ErrForeign) {
		return err
	}
	if err := session.CheckTakeover(c.broker, c.client.id, c.client.cleanStart); err != nil {
		return wire.Errorf(wire.NotAuthorized, "another user's connection or will has the client ID '%s'; use another "+
			"ID, or get the permission to take it over: %v", c.client.id, err)
	}
	return attempt(false)
}
