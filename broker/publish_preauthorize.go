package broker

import (
	"context"

	"github.com/leveretmq/leveret/message"
)

// Publish checks the permissions of every message itself, so for an external user it may have to
// wait for the backend. A caller that must not block calls Preauthorize first, which collects the
// decisions.

// publishPreauthorization holds the decisions for an external user's latest publish.
type publishPreauthorization struct {
	Preauthorization
	// active is true from Preauthorize until Publish. The decisions stay valid during that time,
	// even if the cache expires while a large message is arriving.
	active bool
}

// find is like Preauthorization.find, but does not allocate for the key. All requests of a
// publisher are for write permission in the same virtual host.
func (p *publishPreauthorization) find(kind, exchange string, key []byte) (allowed, known bool) {
	for i := range p.decisions {
		if v := &p.decisions[i]; v.Kind == kind && v.Name == exchange && v.Key == string(key) {
			return v.allowed, true
		}
	}
	return false, false
}

// covers reports whether the decisions for the previous publish allow this one too.
func (p *publishPreauthorization) covers(x *exchangeRef, key []byte) bool {
	allowed, _ := p.find("exchange", x.permissionName(), nil)
	if allowed && x.def.Kind == "topic" {
		allowed, _ = p.find("topic", x.def.Name, key)
	}
	return allowed
}

// Preauthorize is Session.Preauthorize for an external user's basic.publish. Once it has returned a
// nil function, neither Check nor the next Publish waits for the backend. An error means that the
// exchange was not found.
func (p *Publisher) Preauthorize(pub *message.Publish) (fetch func(context.Context), err error) {
	if !p.s.IsExternalUser() {
		return nil, nil
	}
	x := p.x
	if x == nil || x.deleted.Load() || x.def.Name != string(pub.Exchange) {
		if x, err = p.s.findExchange(pub.Exchange); err != nil {
			return nil, err
		}
	}
	if p.preauth == nil {
		p.preauth = new(publishPreauthorization)
	}
	c, cache := p.preauth, p.s.access.Load().cache
	if !c.retry && c.cache == cache && c.covers(x, pub.RoutingKey) {
		cache.touch()
		c.active = true
		return nil, nil
	}
	c.begin(cache)
	if c.collect(p.accessRequest("exchange", x, nil)) && x.def.Kind == "topic" {
		c.collect(p.accessRequest("topic", x, pub.RoutingKey))
	}
	fetch = c.fetchFunc()
	c.active = fetch == nil
	return fetch, nil
}

func (p *Publisher) accessRequest(kind string, x *exchangeRef, key []byte) AccessRequest {
	return AccessRequest{VHost: p.s.vhost.name, Kind: kind, Name: x.permissionName(),
		Permission: Write.String(), Key: string(key)}
}

// permissionName returns the name against which the exchange's permissions are checked.
func (x *exchangeRef) permissionName() string {
	if x.def.Name == "" {
		return "amq.default"
	}
	return x.def.Name
}

// checkWriteAccess checks the write permission on x.
func (p *Publisher) checkWriteAccess(x *exchangeRef) error {
	if c := p.preauth; c != nil && c.active {
		if allowed, known := c.find("exchange", x.permissionName(), nil); allowed {
			return nil
		} else if known {
			return p.s.accessRefused(Write, "exchange", x.permissionName())
		}
	}
	return p.s.checkAccess(Write, "exchange", x.def.Name)
}

// checkPublishAccess checks what can differ between two messages to the exchange of the last Check:
// the routing key and, for an external user, the write permission, because that decision expires.
func (p *Publisher) checkPublishAccess(key []byte) error {
	x := p.x
	if p.permissions.cache == nil {
		return p.s.checkTopicAccess(Write, x.def, string(key))
	}
	err := p.checkWriteAccess(x)
	c := p.preauth
	active := c != nil && c.active
	if active {
		c.active = false
	}
	switch {
	case err != nil || x.def.Kind != "topic":
		return err
	case !active:
		return p.s.checkTopicAccess(Write, x.def, string(key))
	}
	switch allowed, known := c.find("topic", x.def.Name, key); {
	case allowed:
		return nil
	case known:
		return p.s.topicAccessRefused(Write, x.def.Name, string(key))
	}
	// The exchange was deleted while the message was arriving, and a topic exchange has taken its
	// name.
	return message.Errorf(message.NotFound, "no exchange '%s' in vhost '%s'", x.def.Name, p.s.vhost.name)
}
