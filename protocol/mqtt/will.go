package mqtt

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// A connection publishes its own will if it can do so at once, so that the will precedes whatever the client publishes
// on its next connection. Otherwise, and if its node is lost, the leader of the session records publishes the copy that
// CONNECT has stored.

// ownerCheckTimeout leaves a will enough of the time for which the client's next connection waits.
const ownerCheckTimeout = 2 * time.Second

var (
	errWillUnconfirmed = errors.New("it has not been confirmed in time, but may still arrive")
	errWillRefused     = errors.New("a queue is full or unavailable")
)

// willToStore returns the will of a CONNECT for the session record, or nil if the user may not publish it now.
func (c *conn) willToStore(w *wire.Will) *record.Will {
	publisher := c.broker.NewProtocolPublisher(c.protocol(), 1, nil)
	defer publisher.Close()
	m, err := c.convertWill(w, publisher)
	if err != nil {
		return nil // as in RabbitMQ, the client is accepted; sendWill checks again, and logs the refusal
	}
	return c.storedWill(w, m)
}

func (c *conn) storedWill(w *wire.Will, m *converted) *record.Will {
	stored := &record.Will{Route: m.Route, Props: m.Props, Native: m.Native, Body: m.Body, Topic: string(w.Topic),
		Retain: w.Retain}
	if stored.Principal = c.broker.Principal(); !c.broker.IsExternalUser() {
		stored.User = c.client.user
	}
	return stored
}

// sendWill publishes the will of a closed connection, or makes end leave that to the leader.
func (c *conn) sendWill(ctx context.Context, cause error, end *record.Call) {
	switch end.WillDelay = min(c.will.Delay, c.expiry); {
	case cause == errSuperseded:
		return
	case cause == errReplaced: // the session ends
		end.WillDelay = 0
	case cause == errTakenOver && end.WillDelay > 0: // the session continues
		return
	}
	hasRecord := c.record != nil
	expires := c.broker.ExpiresAt()
	expired := cause == frontend.ErrExpired || !expires.IsZero() && !time.Now().Before(expires)
	if expired && hasRecord && c.willStored {
		end.PublishWill, end.CheckWill = true, true // an expired token permits nothing, but has permitted this
		return
	}
	c.broker.SetContext(ctx) // a shutdown has ended the context in which an authorization backend is asked
	publisher := c.broker.NewProtocolPublisher(c.protocol(), 1, nil)
	defer publisher.Close()
	var m *converted
	var err error
	undecided := c.broker.BackendFailsIn(func() { m, err = c.convertWill(c.will, publisher) })
	canCheckLater := c.srv.opt.State.CanAuthorize(c.broker.Principal())
	switch waits := end.WillDelay > 0 || c.acceptor.Alarm() != ""; {
	case undecided && hasRecord && c.willStored && canCheckLater: // only a stored will has passed the other checks
		end.PublishWill, err = true, nil // the leader asks the backend again
	case err != nil:
	case hasRecord && (waits || c.record.Check(ctx, ownerCheckTimeout) != nil):
		end.PublishWill = true
	case hasRecord && c.claim.IsOvertaken(ctx): // the will would follow the messages of the newer connection
	default:
		err = c.publishWill(ctx, publisher, m)
		// The leader tries again until the unavailable queues have returned. QoS 0 forbids the possible duplicate.
		retry := err == errWillUnconfirmed || errors.Is(err, errWillRefused) && c.broker.Clustered()
		if retry && hasRecord && c.will.QoS > 0 {
			end.PublishWill, err = true, nil
		}
	}
	if end.PublishWill && !c.willStored {
		end.Will = c.storedWill(c.will, m)
	}
	// The user may lose access while the will waits.
	end.CheckWill = end.PublishWill && canCheckLater
	if err != nil {
		c.warn("cannot publish the will of an MQTT client", err)
	}
}

// convertWill converts a will, and checks that the user may publish it.
func (c *conn) convertWill(w *wire.Will, publisher *broker.Publisher) (*converted, error) {
	m := &converted{}
	from := convert.MQTT{QoS: w.QoS, Retain: w.Retain, Topic: w.Topic, Properties: w.Properties,
		Arrived: c.srv.now()}
	if epoch := c.claim.Stamp(); w.QoS == 2 {
		from.ID = epoch.Time ^ epoch.Origin // the same for the stored copy
	}
	if _, err := c.convert(nil, &from, m); err != nil {
		return nil, err
	}
	m.Body, m.route.Mandatory = w.Payload, false
	return m, errors.Join(publisher.CheckRoute(&m.route), c.checkLevels(m, w.Topic),
		publisher.CheckSize(uint64(len(m.Body))))
}

// fenceFor returns the fence for a retained message of this connection.
func (c *conn) fenceFor(topic []byte, isWill bool) state.Fence {
	if c.will == nil || !c.will.Retain || !bytes.Equal(topic, c.will.Topic) {
		return 0
	}
	return state.FenceOf(c.claim.Stamp(), isWill)
}

func (c *conn) publishWill(ctx context.Context, publisher *broker.Publisher, m *converted) (err error) {
	var retained chan error
	if c.will.Retain {
		done := make(chan error, 1)
		c.srv.opt.State.Retain(c.client.vhost, c.will.Topic, m.Content, c.fenceFor(c.will.Topic, true),
			func(err error) { done <- err })
		retained = done
	}
	confirmable := make(chan struct{}, 1)
	publisher.SelectConfirms(func() {
		select {
		case confirmable <- struct{}{}:
		default:
		}
	})
	publisher.SetAtMostOnce(true) // not every will is stored for another attempt
	if err := publisher.PublishOnce(state.WillSequence(m.Native), &m.route, &m.Content, &m.view); err != nil {
		return err
	}
	publisher.Flush()
	for confirmed := false; ; {
		publisher.Confirms().Take(func(_ uint64, _, ack bool) {
			if confirmed = true; !ack {
				err = errors.Join(err, errWillRefused)
			}
		})
		if confirmed && retained == nil {
			return err
		}
		select {
		case <-confirmable:
		case failed := <-retained:
			retained, err = nil, errors.Join(err, failed)
		case <-ctx.Done():
			return errWillUnconfirmed
		}
	}
}
