package mgmt

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/link"
)

// This file serves Leveret's endpoints that show, edit, pause and resume a shovel or an upstream.

const linkPath = "links/{component}/{vhost}/{name}" // below /api/leveret

// pauseWait limits how long a pause waits for its links to stop. It exceeds their wait for outstanding confirms.
const pauseWait = 8 * time.Second

// checkLinkPath checks that the path names a shovel or an upstream.
func (c *request) checkLinkPath() error {
	if component := c.vars["component"]; component != broker.ComponentShovel && component != broker.ComponentUpstream {
		return notFoundBecause("the component must be shovel or federation-upstream")
	}
	return c.checkVHost()
}

func (c *request) getLink() error {
	if err := c.checkLinkPath(); err != nil {
		return err
	}
	p, err := c.broker().Parameters.Get(c.parameterName())
	if err != nil {
		return err
	}
	value, err := json.Marshal(link.HidePasswords(p.Value))
	if err != nil {
		return err
	}
	r := c.broker().Links.Record(p)
	return c.respond(object{{"component", p.Component}, {"vhost", p.VHost}, {"name", p.Name},
		{"value", json.RawMessage(value)}, {"paused", r.Paused}, {"user", orNull(r.User)}, {"revision", r.Revision}})
}

// changeLink calls change for the parameter that the path names, and responds.
func (c *request) changeLink(change func(link.Request) error) error {
	if err := cmp.Or(c.checkLinkPath(), c.checkLinkPlugin(c.vars["component"])); err != nil {
		return err
	}
	err := change(link.Request{ParameterName: c.parameterName(), User: c.user, Statuses: c.clusterLinks(),
		Force: c.query.Get("force") == "true"})
	if _, risky := errors.AsType[*link.RiskError](err); risky {
		return &apiError{http.StatusConflict, "needs_force", err.Error()}
	}
	if errors.Is(err, broker.ErrLinkChanged) {
		return &apiError{http.StatusConflict, "conflict", err.Error()}
	}
	return c.respondChange(err)
}

func (c *request) editLink() error {
	b, err := c.readObject("changes")
	if err != nil {
		return err
	}
	var changes link.Keys
	if json.Unmarshal(broker.NormalizeParameter(c.vars["component"], b["changes"]), &changes) != nil ||
		len(changes) == 0 {
		return badField("changes", "must be an object with at least one key; null removes a key")
	}
	var revision uint64
	if b["revision"] != nil && json.Unmarshal(b["revision"], &revision) != nil {
		return badField("revision", "must be the number that a GET of the link has returned")
	}
	return c.changeLink(func(q link.Request) error { return c.srv.opt.Links.Edit(c.r.Context(), q, changes, revision) })
}

func (c *request) resumeLink() error {
	return c.changeLink(func(q link.Request) error { return c.srv.opt.Links.SetPaused(c.r.Context(), q, false) })
}

// pauseLink responds when the links have stopped, so that the caller can rely on no further message being moved.
func (c *request) pauseLink() error {
	return c.changeLink(func(q link.Request) error {
		if err := c.srv.opt.Links.SetPaused(c.r.Context(), q, true); err != nil {
			return err
		}
		isActive := func(s link.Status) bool {
			return s.Parameter() == q.ParameterName && s.Node != "" && s.State != link.Paused
		}
		started := time.Now()
		for time.Since(started) < pauseWait && slices.ContainsFunc(c.clusterLinks(), isActive) {
			select {
			case <-time.After(20*time.Millisecond + time.Since(started)/4):
			case <-c.r.Context().Done():
				return nil
			}
		}
		return nil
	})
}

// linkUses lists the links that read from or write to a virtual host. Every user of that virtual host learns that
// they exist, but only those who could list a link get its name.
func (c *request) linkUses() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	all, canSee := []object{}, c.vhostFilter()
	if c.srv.opt.Links == nil {
		return c.respond(all)
	}
	for _, u := range c.srv.opt.Links.Uses(c.vhost()) {
		var vhost, name any
		if c.isAdmin() || u.Kind != link.StaticShovel && canSee(u.VHost) && c.hasAnyTag("monitoring", "policymaker") {
			vhost, name = orNull(u.VHost), u.Parameter().Name
		}
		role := "destination"
		if u.IsSource {
			role = "source"
		}
		all = append(all, object{{"type", string(u.Kind)}, {"vhost", vhost}, {"name", name}, {"paused", u.Paused},
			{"role", role}, {"queue", orNull(u.Queue)}, {"exchange", orNull(u.Exchange)}})
	}
	return c.respond(all)
}

// withLinkSpecs adds the OpenAPI descriptions of the endpoints for links.
func withLinkSpecs(all map[string]operationSpec) map[string]operationSpec {
	maps.Copy(all, map[string]operationSpec{
		"GET link-uses/{vhost}":       {response: arraySchema(objectSchema("type:string vhost:string? name:string? paused:boolean role:string queue:string? exchange:string?"))},
		"GET " + linkPath:             {response: objectSchema("component:string vhost:string name:string value:object paused:boolean user:string? revision:integer")},
		"PUT " + linkPath + "/edit":   {query: "force:boolean", request: withoutRequired(objectSchema("changes:object revision:integer")), status: "204"},
		"PUT " + linkPath + "/pause":  {query: "force:boolean", status: "204"},
		"PUT " + linkPath + "/resume": {query: "force:boolean", status: "204"},
		"POST links/resume":           {status: "200", response: objectSchema("resumed:boolean")},
	})
	maps.Copy(all, dependentSpecs())
	return all
}
