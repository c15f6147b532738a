package broker

import (
	"context"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/history"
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
	x      *exchangeRef      // of the latest Preauthorize
	cc     *Preauthorization // see PreauthorizeCC; nil if the headers need no decision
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
			p.preauth = nil
			return nil, err
		}
	}
	if p.preauth == nil {
		p.preauth = new(publishPreauthorization)
	}
	c, cache := p.preauth, p.s.access.Load().cache
	if c.x = x; !c.retry && c.cache == cache && c.covers(x, pub.RoutingKey) {
		cache.touch()
		c.active = true
		return nil, nil
	}
	c.begin(p.s)
	if c.collect(p.accessRequest("exchange", x, nil)) && x.def.Kind == "topic" {
		c.collect(p.accessRequest("topic", x, pub.RoutingKey))
	}
	fetch = c.fetchFunc()
	c.active = fetch == nil
	return fetch, nil
}

// PreauthorizeCC is Preauthorize for the routing keys in a message's CC and BCC headers, and for the queue in its
// x-outcome. It follows a call of Preauthorize that has returned a nil function.
func (p *Publisher) PreauthorizeCC(headers []byte) (fetch func(context.Context)) {
	c := p.preauth
	if c == nil || !p.s.AsksBackend() {
		return nil
	}
	cc, err := parseCC(headers)
	if c.x.def.Kind != "topic" {
		cc.keys = nil
	}
	if err != nil || len(cc.keys) == 0 && !cc.hasOutcome { // Publish reports the error
		return nil
	}
	if c.cc == nil {
		c.cc = new(Preauthorization)
	}
	c.cc.begin(p.s)
	for _, key := range cc.keys {
		if !c.cc.collect(p.accessRequest("topic", c.x, []byte(key))) {
			break
		}
	}
	if cc.hasOutcome {
		t, _ := message.ParseFields(headers) // parseCC has checked them
		history.Distrust(t, func(name string) bool { return c.cc.collect(p.readRequest(name)) })
	}
	return c.cc.fetchFunc()
}

func (p *Publisher) readRequest(name string) AccessRequest {
	return AccessRequest{VHost: p.s.vhost.name, Kind: "queue", Name: name, Permission: Read.String()}
}

// takeHeaderDecisions returns the result of PreauthorizeCC, or nil.
func (p *Publisher) takeHeaderDecisions() (decided *Preauthorization) {
	if p.preauth != nil {
		decided, p.preauth.cc = p.preauth.cc, nil
	}
	return decided
}

// checkCCAccess checks the keys in the CC and BCC headers. They route the message, so the topic permission applies.
func (p *Publisher) checkCCAccess(keys []string, decided *Preauthorization) error {
	if p.x.def.Kind != "topic" {
		return nil
	}
	for _, key := range keys {
		q := p.accessRequest("topic", p.x, nil)
		q.Key = key
		if allowed, known := decided.find(q); known && !allowed {
			return p.s.topicAccessRefused(Write, q.Name, key)
		} else if allowed {
			continue
		}
		if err := p.s.checkRoutingKey(Write, q.Name, key); err != nil {
			return err
		}
	}
	return nil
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
