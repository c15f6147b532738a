package broker

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/pcre"
)

// A policy can send the messages of a queue or exchange to a place where others can read them. Unless its author is an
// administrator, it needs the permissions that the argument of the same name needs. The author is stored in a
// LinkRecord, so that the policy also skips the queues and exchanges that appear later and that the author cannot read.

// exportingKeys are the policy keys that copy or move messages.
var exportingKeys = []struct {
	name       string
	ofExchange bool   // the key concerns exchanges, not queues
	targetKind string // what the value names, if the author needs the write permission on it
}{
	{"alternate-exchange", true, "exchange"},
	{"archive", false, ""},
	{"dead-letter-exchange", false, "exchange"},
	{"dead-letter-routing-key", false, ""}, // redirects the dead letters of x-dead-letter-exchange
	{"export", false, ""},
	{"history-stream", false, "queue"},
}

// exportingKey returns a key by which the policy would copy or move the messages of t, or "".
func (p *policy) exportingKey(t policyTarget) string {
	for _, k := range exportingKeys {
		if k.ofExchange == (t.kind == "exchanges") && p.values[k.name] != nil {
			return k.name
		}
	}
	return ""
}

func (p *policy) exports() bool {
	return p.exportingKey(policyTarget{kind: "exchanges"}) != "" || p.exportingKey(policyTarget{}) != ""
}

// policyAuthor limits a policy that exports messages. It is immutable.
type policyAuthor struct {
	name     string
	read     string // the author's read permission
	readable *pcre.Pattern
	onSkip   func(t policyTarget)
}

// authorMayRead reports whether the permissions of the policy's author let it apply to t.
func (p *policy) authorMayRead(t policyTarget) bool {
	if p.author == nil || p.exportingKey(t) == "" {
		return true
	}
	found, _ := p.author.readable.Try(cmp.Or(t.name, "amq.default"))
	if !found {
		p.author.onSkip(t)
	}
	return found
}

// authorOf returns nil for a policy that no permissions limit: it exports nothing, an administrator has set it, or it
// was stored before policies were checked. mu must be held.
//
// The permission is the one that the author had on setting the policy, as for a binding or a queue's argument. If the
// policy followed a revocation, queues would lose their dead-letter exchange, and drop messages.
func (pc *Policies) authorOf(p *policy) *policyAuthor {
	if !p.exports() {
		return nil
	}
	r := pc.links.policyAuthor(p.def)
	if r.Read == nil {
		return nil
	}
	logged := new(sync.Once)
	return &policyAuthor{r.User, *r.Read, compilePermissionPattern(*r.Read), func(t policyTarget) {
		logged.Do(func() {
			pc.opt.Logger.Warn("policy not applied where its author lacks the read permission, because it copies or "+
				"moves messages; set the policy again with that permission, or as an administrator",
				"vhost", p.def.VHost, "policy", p.def.Name, "user", r.User, "name", t.name)
		})
	}}
}

// reviewAuthors applies a change of link records to the policies of a virtual host. mu must be held.
func (pc *Policies) reviewAuthors(vhost string) {
	pc.updates.onCommit(func() {
		v := pc.vhosts[vhost]
		if v == nil {
			return
		}
		for _, p := range v.policies.ordinary {
			if pc.meta.Policies[p.def.PolicyName] != p.def { // its record is gone, and setPolicy will replace it
				continue
			}
			if old, now := p.author, pc.authorOf(p); (old == nil) != (now == nil) ||
				old != nil && (old.name != now.name || old.read != now.read) {
				pc.installPolicy(v, p.def.PolicyName, &policy{def: p.def, pattern: p.pattern, prefix: p.prefix,
					values: p.values, types: p.types, onTimeout: p.onTimeout})
			}
		}
	})
}

// noteParameter must be called when another node has changed a parameter. mu must be held.
func (pc *Policies) noteParameter(n meta.ParameterName) {
	if n.Component == meta.LinkRecordComponent && strings.HasPrefix(n.Name, componentPolicy+"/") {
		pc.reviewAuthors(n.VHost)
	}
}

// policyUserKey is the context key of WithPolicyUser.
type policyUserKey struct{}

// WithPolicyUser returns a context for Policies.Put that names the policy's author. The permissions of an author who is
// not an administrator limit which messages the policy can copy, move or federate.
func WithPolicyUser(ctx context.Context, u *User) context.Context {
	return context.WithValue(ctx, policyUserKey{}, u)
}

// limitedAuthor returns the user of WithPolicyUser, or nil for an administrator.
func limitedAuthor(ctx context.Context) *User {
	if u, _ := ctx.Value(policyUserKey{}).(*User); u != nil && !u.HasTag("administrator") {
		return u
	}
	return nil
}

// checkAuthor refuses a policy that would copy or move messages beyond the permissions of its author. mu must not be
// held, because patterns may be slow.
func (pc *Policies) checkAuthor(u *User, def meta.Policy) error {
	if _, err := pcre.Compile(def.Pattern); u == nil || err != nil { // validation reports the error
		return nil
	}
	p := pc.compilePolicy(&def)
	if !p.exports() {
		return nil
	}
	const failed = "Validation failed\n\n"
	if !u.IsStored() { // the broker cannot ask a backend about later queues, when the user is not logged in
		return invalidf(failed+"user %s is not in the internal user database, and so needs the administrator tag to "+
			"set a policy that copies or moves messages\n", u.Name())
	}
	granted, _ := pc.users.Permission(def.VHost, u.Name()) // without one, nothing is granted
	readable, writable := compilePermissionPattern(granted.Read), compilePermissionPattern(granted.Write)
	for _, k := range exportingKeys {
		if name, ok := p.values[k.name].(string); ok && k.targetKind != "" {
			if name = cmp.Or(name, "amq.default"); !writable.Match(name) {
				return invalidf(failed+"%s needs the write permission on %s %s, which user %s lacks\n",
					k.name, k.targetKind, name, u.Name())
			}
		}
	}
	var unreadable []policyTarget
	for _, t := range pc.policyTargets(def.VHost) {
		if p.exportingKey(t) != "" && p.matches(t) && !readable.Match(cmp.Or(t.name, "amq.default")) {
			unreadable = append(unreadable, t)
		}
	}
	if unreadable == nil {
		return nil
	}
	first := slices.MinFunc(unreadable, func(x, y policyTarget) int { return strings.Compare(x.name, y.name) })
	return invalidf(failed+"%s copies or moves messages, so user %s needs the read permission on all that the pattern "+
		"matches, and lacks it on %s; narrow the pattern, or ask an administrator to set the policy\n",
		p.exportingKey(first), u.Name(), cmp.Or(first.name, "amq.default"))
}

// recordAuthor gives a policy that federates, copies or moves messages a link record, unless u is nil. mu must be held.
func (pc *Policies) recordAuthor(u *User, def *meta.Policy) []meta.Change {
	var p policy
	p.values, _ = decodeObject(def.Definition)
	parameter := policyParameter(*def)
	if u == nil || !namesUpstreams(p.values) && !p.exports() {
		return pc.links.deleteLinkRecord(parameter.ParameterName)
	}
	r := LinkRecord{Digest: meta.LinkDigest(parameter.Value), User: u.Name(), Read: new("")}
	if granted := pc.meta.Permissions[[2]string{u.Name(), def.VHost}]; granted != nil {
		*r.Read = granted.Read
	}
	return pc.links.storeLinkRecord(parameter.ParameterName, r)
}
