package amqp10proto

import (
	"bytes"
	"context"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// A message that waits for an authorization backend parks its session, as an attach does; see await.go.

// routeOrFetch is routeOf, unless that would wait for the backend.
func (l *publisherLink) routeOrFetch(
	m *incoming, parsed *amqp10.Message,
) (route message.Publish, fetch func(context.Context), err error) {
	var fields [amqp10.PropertyTo + 1]amqp10.Value
	if l.asksBackend && l.anonymous {
		parsed.Properties.Fields(fields[:])
	}
	if to := fields[amqp10.PropertyTo]; l.asksBackend && to.Type() == amqp10.String && string(to.Bytes()) != l.lastTo {
		if target, ok := parseV2(string(to.Bytes())); ok && l.isNewExchange(target) {
			if m.decisions == nil {
				m.decisions = new(broker.Preauthorization)
			}
			check := func(d broker.DryRun) { _ = d.CheckExchangeAccess(target.exchange, broker.Write) }
			if fetch = l.s.conn.broker.PreauthorizeAll(m.decisions, check); fetch != nil {
				return route, fetch, nil
			}
			defer l.s.conn.broker.EndPreauthorization()
		}
	}
	route, err = l.routeOf(parsed)
	return route, nil, err
}

// isNewExchange reports whether the previous message to the anonymous terminus had another exchange than target.
func (l *publisherLink) isNewExchange(target node) bool {
	return l.lastTo == "" || target.exchange != l.target.exchange
}

// preauthorize returns the function that fetches the missing decisions for a message, or nil.
func (l *publisherLink) preauthorize(route *message.Publish, headers []byte) func(context.Context) {
	if fetch, _ := l.publisher.Preauthorize(route); fetch != nil { // the publish reports the error
		return fetch
	}
	return l.publisher.PreauthorizeCC(headers)
}

// publishAfter calls publish again once fetch has returned.
func (l *publisherLink) publishAfter(fetch func(context.Context), m *incoming) {
	c, kept := l.s.conn, *m
	if kept.tag = bytes.Clone(m.tag[:min(len(m.tag), maxTagBytes)]); m.shared == nil {
		kept.encoded = bytes.Clone(m.encoded)
	}
	c.countParked(len(kept.encoded))
	l.s.await(func() { fetch(c.srv.Context()) }, func() error {
		if c.countParked(-len(kept.encoded)); !l.closed {
			l.touch()
			if err := l.publish(&kept); err != nil {
				l.fail(err)
			}
		}
		return nil
	})
}

// recheckAccess ends the sessions whose links the user's new token does not permit.
func (c *conn) recheckAccess() {
	for _, s := range c.sessions {
		var denial error
		links := s.sortedLinks()
		check := func() {
			for i := 0; i < len(links) && denial == nil; i++ {
				denial = links[i].checkAccess()
			}
		}
		finish := func() error {
			if denial != nil {
				s.failForToken(denial)
			}
			return nil
		}
		if c.broker.AsksBackend() {
			s.await(check, finish)
		} else if check(); denial != nil {
			s.failForToken(denial)
		}
	}
	if !c.broker.AsksBackend() {
		c.base.Recheck() // for the bindings of exclusive queues
	}
}

// Grants implements frontend.GrantHolder. A publisher is checked at its next message.
func (c *conn) Grants() (all []broker.Grant) {
	for _, s := range c.sessions {
		for _, l := range s.links {
			if l, ok := l.(*consumerLink); ok && l.consumer != nil && !l.closed {
				all = append(all, broker.Grant{Consumer: l.consumer, Revoke: l.revoke})
			}
		}
	}
	return all
}

// revoke detaches the link, and leaves the other links of its session alone. Any goroutine may call it.
func (l *consumerLink) revoke(denial error) {
	l.s.conn.post(func() error {
		if !l.closed {
			l.temporaryQueue = "" // it keeps its messages until the connection ends
			l.s.remove(l, wire.Detach{Handle: l.handle, Closed: true, Error: describe(denial)})
		}
		return nil
	})
}

// failForToken ends a session that the new token does not permit. Its auto-delete queues keep their messages.
func (s *session) failForToken(denial error) {
	for _, l := range s.links {
		if l, ok := l.(*consumerLink); ok && l.consumer != nil && !l.closed {
			s.conn.broker.SpareQueue(l.consumer)
		}
	}
	s.fail(denial)
}
