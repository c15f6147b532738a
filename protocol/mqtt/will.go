package mqtt

import (
	"context"
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message/convert"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
)

// sendWill publishes the will of a closed connection, or stores it until its delay has passed. It waits for the result,
// so that the will precedes whatever the client publishes on its next connection.
func (c *conn) sendWill(ctx context.Context, cause error) {
	delay := time.Duration(min(c.will.Delay, c.expiry)) * time.Second
	switch {
	case cause == errReplaced: // the session ends
		delay = 0
	case cause == errTakenOver && delay > 0: // the session continues
		return
	}
	c.broker.SetContext(ctx) // a shutdown has ended the context in which an authorization backend is asked
	publisher := c.broker.NewProtocolPublisher(c.protocol(), 1, nil)
	defer publisher.Close()
	m, err := c.convertWill(publisher, delay)
	if err == nil && delay > 0 {
		err = c.srv.opt.State.DelayWill(ctx, c.client.vhost, c.client.id, state.Will{Content: m.Content,
			Topic: string(c.will.Topic), Retain: c.will.Retain, Due: c.srv.opt.Broker.Now().Add(delay)})
		if err == nil {
			return
		}
		c.warn("cannot delay the will of an MQTT client; publishing it now", err)
		m, err = c.convertWill(publisher, 0)
	}
	if err == nil {
		err = c.publishWill(ctx, publisher, m)
	}
	if err != nil {
		c.warn("cannot publish the will of an MQTT client", err)
	}
}

// convertWill converts the will, and checks that the user may publish it.
func (c *conn) convertWill(publisher *broker.Publisher, delay time.Duration) (*converted, error) {
	w, m := c.will, &converted{}
	from := convert.MQTT{QoS: w.QoS, Retain: w.Retain, Topic: w.Topic, Properties: w.Properties,
		Arrived: c.srv.now() + delay.Milliseconds()}
	if _, err := c.convert(nil, &from, m); err != nil {
		return nil, err
	}
	m.Body, m.route.Mandatory = w.Payload, false
	return m, errors.Join(publisher.CheckRoute(&m.route), publisher.CheckSize(uint64(len(m.Body))))
}

func (c *conn) publishWill(ctx context.Context, publisher *broker.Publisher, m *converted) (err error) {
	var retained chan error
	if c.will.Retain {
		done := make(chan error, 1)
		c.srv.opt.State.Retain(c.client.vhost, c.will.Topic, m.Content, func(err error) { done <- err })
		retained = done
	}
	confirmable := make(chan struct{}, 1)
	publisher.SelectConfirms(func() {
		select {
		case confirmable <- struct{}{}:
		default:
		}
	})
	if err := publisher.PublishNative(&m.route, m.Props, &m.view, m.Native, m.Body, nil); err != nil {
		return err
	}
	publisher.Flush()
	for confirmed := false; ; {
		publisher.Confirms().Take(func(_ uint64, _, ack bool) {
			if confirmed = true; !ack {
				err = errors.Join(err, errors.New("a queue is full or unavailable"))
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
			return errors.New("it has not been confirmed in time, but may still arrive")
		}
	}
}
