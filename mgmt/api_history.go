package mgmt

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

const defaultHistoryAge = "7D"

// The actions of an api.HistorySetup.
const (
	setupCreated   = "created"
	setupUpdated   = "updated"
	setupUnchanged = "unchanged"
)

// enableHistory gives one queue a history stream. It validates the stream and the policy before it changes either.
func (c *request) enableHistory(in *api.HistoryRequest) (*api.HistorySetup, error) {
	if err := c.checkVHost(); err != nil {
		return nil, err
	}
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := s.CatchUp(); err != nil { // a stale copy of the policy would undo a change
		return nil, fromAMQPError(err)
	}
	q, exists := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	if !exists {
		return nil, notFound()
	} else if q.Type() == "stream" {
		return nil, badRequest(fmt.Sprintf("queue '%s' is a stream; only classic and quorum queues have a history", q.Name))
	}
	settings, changes, err := historySettings(&q, in)
	if err != nil {
		return nil, err
	}
	setup := &api.HistorySetup{DryRun: in.DryRun, IDBy: settings["id-by"]}
	if setup.Stream, err = c.planHistoryStream(s, settings["history-stream"], in.MaxAge); err != nil {
		return nil, err
	}
	if !c.user.HasTag("administrator") {
		err := cmp.Or(s.CheckQueueAccess(q.Name, broker.Read), s.CheckQueueAccess(setup.Stream.Name, broker.Write))
		if err != nil {
			return nil, fromAMQPError(err)
		}
	}
	if setup.Policy, err = c.planHistoryPolicy(&q, changes); err != nil || in.DryRun {
		return setup, err
	}
	err = c.applyHistorySetup(setup)
	if st, ok := c.broker().Views.Queue(c.vhost(), setup.Stream.Name); ok { // a policy can override the argument
		setup.Stream.MaxAge = nonZero(maxAgeOf(&st))
	}
	return setup, err
}

// textSetting returns the value of a policy key for a queue, or "", and whether an argument sets it.
func textSetting(q *broker.QueueView, key string) (text string, byArgument bool) {
	v, byArgument := q.Arguments.Get("x-" + key)
	if key == queue.KeyByKey || key == queue.TaskEventsKey || key == queue.HistoryBodiesKey || !byArgument {
		v, byArgument = q.Effective[key], false // these keys have no argument
	}
	text, _ = v.(string)
	return text, byArgument
}

// historySettings returns the values that a request leads to by policy key, and those among them that are new.
func historySettings(q *broker.QueueView, in *api.HistoryRequest) (all, changes map[string]string, _ error) {
	defaults := map[string]string{"id-by": "message-id", "history-stream": q.Name + ".history"}
	if in.Celery {
		defaults["id-by"], defaults[queue.TaskEventsKey], defaults["schedule-header"] = "correlation-id", "celeryev", "eta"
	}
	all, changes = map[string]string{}, map[string]string{}
	for _, k := range []struct{ key, requested string }{{"id-by", in.IDBy}, {"history-stream", in.Stream},
		{queue.KeyByKey, in.KeyBy}, {queue.TaskEventsKey, in.TaskEvents}, {queue.HistoryBodiesKey, in.Bodies},
		{"schedule-header", ""}} {
		present, byArgument := textSetting(q, k.key)
		value := cmp.Or(k.requested, present, defaults[k.key])
		if all[k.key] = value; value == present {
			continue
		} else if byArgument {
			return nil, nil, badRequest(fmt.Sprintf("queue '%s' has the argument x-%s '%s', which would override '%s' in "+
				"a policy; keep that value, or declare the queue without the argument", q.Name, k.key, present, value))
		}
		changes[k.key] = value
	}
	return all, changes, nil
}

// maxAgeOf returns the lower of a stream's argument and its policy key, or "".
func maxAgeOf(st *broker.QueueView) string {
	byPolicy, _ := st.Effective["max-age"].(string)
	byArgument, _ := textSetting(st, "max-age")
	a, _ := units.ParseAge(byPolicy)
	if b, _ := units.ParseAge(byArgument); byPolicy == "" || byArgument != "" && b < a {
		return byArgument
	}
	return byPolicy
}

// planHistoryStream checks that a stream exists or that the user may declare it. maxAge may be empty.
func (c *request) planHistoryStream(s *broker.Session, name, maxAge string) (st api.HistoryStream, _ error) {
	wanted, isValid := units.ParseAge(cmp.Or(maxAge, defaultHistoryAge))
	if !isValid {
		return st, badField("max_age", "must be a positive number followed by Y, M, D, h, m or s, such as 7D")
	} else if len(name) > maxNameBytes {
		return st, badField("stream", "must not be longer than 255 bytes")
	}
	old, exists := c.broker().Views.Queue(c.vhost(), name)
	if !exists {
		return api.HistoryStream{Name: name, Action: setupCreated, MaxAge: new(cmp.Or(maxAge, defaultHistoryAge))},
			fromAMQPError(s.CheckQueueAccess(name, broker.Configure))
	} else if old.Type() != "stream" {
		return st, badRequest(fmt.Sprintf("queue '%s' exists and is not a stream; select another name for the stream", name))
	}
	present := maxAgeOf(&old)
	if age, _ := units.ParseAge(present); maxAge != "" && age != wanted {
		return st, badRequest(fmt.Sprintf("stream '%s' exists with max-age %s; omit the maximum age, and change the "+
			"stream's retention with a policy", name, cmp.Or(present, "unlimited")))
	}
	return api.HistoryStream{Name: name, Action: setupUnchanged, MaxAge: nonZero(present)}, nil
}

// planHistoryPolicy returns a policy that has the keys of the queue's policy and the changes, and that changes no other
// queue. It returns nil if the queue has no policy and there are no changes.
func (c *request) planHistoryPolicy(q *broker.QueueView, changes map[string]string) (*api.HistoryPolicy, error) {
	policies, pattern := c.broker().Policies, "^"+regexp.QuoteMeta(q.Name)+"$"
	var p *api.HistoryPolicy
	definition := map[string]json.RawMessage{}
	if q.Policy != "" {
		old, err := policies.Get(meta.PolicyName{VHost: c.vhost(), Name: q.Policy})
		if err = cmp.Or(err, json.Unmarshal(old.Definition, &definition)); err != nil {
			return nil, err
		}
		p = &api.HistoryPolicy{Name: old.Name, Action: setupUnchanged, Pattern: old.Pattern, ApplyTo: old.ApplyTo,
			Priority: old.Priority, Definition: json.RawMessage(old.Definition)}
	}
	switch {
	case len(changes) == 0:
		return p, nil
	case p != nil && p.Pattern == pattern:
		p.Action = setupUpdated
	default:
		own := &api.HistoryPolicy{Name: c.unusedPolicyName(q.Name + ".history"), Action: setupCreated, Pattern: pattern,
			ApplyTo: "queues"}
		if p != nil {
			own.CopiedFrom, own.Priority = &p.Name, p.Priority+1
		}
		p = own
	}
	for key, value := range changes {
		definition[key], _ = json.Marshal(value) // cannot fail
	}
	p.Definition, _ = json.Marshal(definition)
	planned := c.storedPolicy(p)
	if err := policies.Check(broker.WithPolicyUser(c.r.Context(), c.user), planned); err != nil {
		return nil, err
	}
	effect, err := policies.Preview(&planned)
	if err == nil && (effect.Queues != 1 || !slices.Contains(effect.Names, q.Name)) {
		err = badRequest(fmt.Sprintf("a policy with the pattern %s would not apply to queue '%s' alone; add the keys "+
			"to a policy yourself", pattern, q.Name))
	}
	return p, err
}

func (c *request) storedPolicy(p *api.HistoryPolicy) meta.Policy {
	return meta.Policy{PolicyName: meta.PolicyName{VHost: c.vhost(), Name: p.Name}, Pattern: p.Pattern,
		ApplyTo: p.ApplyTo, Priority: p.Priority, Definition: p.Definition}
}

// unusedPolicyName returns base, with a number after it if a policy has that name.
func (c *request) unusedPolicyName(base string) string {
	for name, n := base, 2; ; name, n = fmt.Sprint(base, "-", n), n+1 {
		if _, err := c.broker().Policies.Get(meta.PolicyName{VHost: c.vhost(), Name: name}); err != nil {
			return name
		}
	}
}

// applyHistorySetup declares the stream first, so that no finished message waits for it.
func (c *request) applyHistorySetup(setup *api.HistorySetup) error {
	if st := &setup.Stream; st.Action == setupCreated {
		m := &broker.QueueDeclare{Queue: st.Name, Durable: true,
			Arguments: message.Table{{Name: "x-max-age", Value: *st.MaxAge}, {Name: "x-queue-type", Value: "stream"}}}
		if err := c.changeTopology(func(s *broker.Session, reply func(error)) {
			s.DeclareQueue(m, func(_ broker.QueueInfo, err error) { reply(err) })
		}); err != nil {
			return err
		}
	}
	p := setup.Policy
	if p == nil || p.Action == setupUnchanged {
		return nil
	}
	_, err := c.broker().Policies.Put(broker.WithPolicyUser(c.r.Context(), c.user), c.storedPolicy(p))
	return err
}
