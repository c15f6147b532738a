package link

import (
	"bytes"
	"cmp"
	"strconv"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// parsedParameter is a link parameter with its parsed value.
type parsedParameter struct {
	broker.LinkParameter
	err      error
	shovel   *shovel
	upstream *upstream
	members  []setMember
}

func parseParameter(p broker.LinkParameter) *parsedParameter {
	parsed := &parsedParameter{LinkParameter: p}
	switch p.Component {
	case broker.ComponentShovel:
		parsed.shovel, parsed.err = parseShovel(p.Name, p.Value, false)
	case broker.ComponentUpstream:
		parsed.upstream, parsed.err = parseUpstream(p.VHost, p.Name, p.Value)
	default:
		parsed.members, parsed.err = parseUpstreamSet(p.Name, p.Value)
	}
	return parsed
}

// targets returns the brokers that a valid parameter names.
func (p *parsedParameter) targets() []target {
	switch {
	case p.shovel != nil:
		return []target{p.shovel.source.target, p.shovel.dest.target}
	case p.upstream != nil:
		return []target{p.upstream.target}
	}
	return nil
}

// planner derives the links of the cluster from its metadata.
type planner struct {
	// accessDigest is broker.LinkStore.AccessDigest.
	accessDigest func(user string) string
	// parameters holds the parameters of the last call of plan, so that unchanged ones are not parsed again.
	parameters map[meta.ParameterName]*parsedParameter
	links      map[Key]*definition // its result
}

func (pl *planner) plan(d broker.LinkDefinitions) map[Key]*definition {
	previous := pl.parameters
	pl.parameters = make(map[meta.ParameterName]*parsedParameter, len(d.Parameters))
	links, upstreams, access := map[Key]*definition{}, map[string][]string{}, map[string]string{}
	for _, p := range d.Parameters {
		parsed := previous[p.ParameterName]
		if parsed == nil || !bytes.Equal(parsed.Value, p.Value) || parsed.Unowned != p.Unowned ||
			parsed.Revision != p.Revision || parsed.Paused != p.Paused || parsed.User != p.User {
			parsed = parseParameter(p)
		}
		pl.parameters[p.ParameterName] = parsed
		switch p.Component {
		case broker.ComponentShovel:
			def := pl.newDefinition(Key{Kind: DynamicShovel, VHost: p.VHost, Name: p.Name}, parsed, access)
			def.setShovel(parsed.shovel)
			links[def.Key] = def
		case broker.ComponentUpstream:
			upstreams[p.VHost] = append(upstreams[p.VHost], p.Name)
		}
	}
	matchers := map[string]func(string) bool{}
	for _, r := range d.Federated {
		members, set := pl.members(r, upstreams[r.VHost], matchers)
		if set != nil && set.err != nil { // its members are unknown, and must not count as removed
			keepAsInvalid(links, pl.links, r, set)
			continue
		}
		for _, member := range members {
			if p := pl.parameter(broker.ComponentUpstream, r.VHost, member.upstream); p != nil {
				def := pl.federationLink(r, p, member, access)
				pl.addSelector(def, r.Author.User, access)
				if r.Author.Read != nil && p.User != r.Author.User && def.upstreamName != r.Name &&
					hasPasswords(p.Value) {
					def.borrower = r.Author.User
					def.version += " borrowed "
				}
				if set != nil {
					pl.addSelector(def, set.User, access)
				}
				links[def.Key] = def
			}
		}
	}
	pl.links = links
	return links
}

// keepAsInvalid adds the links that r had in previous to links, as invalid ones.
func keepAsInvalid(links, previous map[Key]*definition, r broker.FederatedResource, set *parsedParameter) {
	for key := range previous {
		if key.VHost == r.VHost && key.Name == r.Name && key.Kind == kindOf(r) {
			links[key] = &definition{Key: key,
				invalid: "upstream set '" + set.Name + "' is invalid; set it again: " + oneLine(set.err)}
		}
	}
}

func kindOf(r broker.FederatedResource) Kind {
	if r.Queue != nil {
		return FederatedQueue
	}
	return FederatedExchange
}

func (pl *planner) parameter(component, vhost, name string) *parsedParameter {
	return pl.parameters[meta.ParameterName{Component: component, VHost: vhost, Name: name}]
}

// newDefinition returns the part of a link's definition that all kinds share. access caches the access digests.
func (pl *planner) newDefinition(key Key, p *parsedParameter, access map[string]string) *definition {
	d := &definition{Key: key, version: strconv.FormatUint(p.Revision, 10), parameter: p.Parameter,
		revision: p.Revision, user: p.User, unowned: p.Unowned, paused: p.Paused}
	if p.Paused {
		d.version += " paused "
	}
	if p.err != nil {
		d.invalid = "the parameter is invalid; set it again: " + oneLine(p.err)
		return d
	}
	// A local consumer is checked only when it starts, so the link restarts when one of its users changes.
	users := []string{p.User}
	for _, t := range p.targets() {
		for _, u := range t.uris {
			if t.isLocal(u) && u.HasLogin {
				users = append(users, u.User)
			}
		}
	}
	for _, user := range users {
		pl.dependOn(d, user, access)
	}
	return d
}

// dependOn makes the version of d change with the access of a user, unless the name is empty.
func (pl *planner) dependOn(d *definition, user string, access map[string]string) {
	if user != "" && access[user] == "" {
		access[user] = user + pl.accessDigest(user)
	}
	d.version += access[user]
}

func (pl *planner) addSelector(d *definition, user string, access map[string]string) {
	if user != "" {
		d.selectors = append(d.selectors, user)
		pl.dependOn(d, user, access)
	}
}

func (d *definition) setShovel(s *shovel) {
	if d.invalid != "" {
		return
	}
	d.shovel, d.reconnectDelay = s, s.reconnectDelay
	for _, end := range []*shovelEnd{&s.dest, &s.source} { // the source takes precedence
		if u := end.uris[0]; end.queue != "" && end.isLocal(u) {
			d.follows = meta.Name{VHost: u.VHost, Name: end.queue}
		}
	}
}

// members returns the upstreams that the policy of r names, and the upstream set if it names one. all lists the
// upstreams of r's virtual host, and matchers caches compiled patterns.
func (pl *planner) members(
	r broker.FederatedResource, all []string, matchers map[string]func(string) bool,
) (members []setMember, from *parsedParameter) {
	name, hasName := r.Policy["federation-upstream"].(string)
	set, hasSet := r.Policy["federation-upstream-set"].(string)
	pattern, _ := r.Policy["federation-upstream-pattern"].(string)
	matches := func(string) bool { return true }
	switch {
	case hasName:
		return []setMember{{upstream: name}}, nil
	case hasSet && set != "all":
		if p := pl.parameter(broker.ComponentUpstreamSet, r.VHost, set); p != nil {
			return p.members, p
		}
		return nil, nil
	case !hasSet:
		if _, known := matchers[pattern]; !known {
			matchers[pattern], _ = broker.Matcher(pattern) // an invalid pattern matches nothing
		}
		matches = matchers[pattern]
	}
	for _, name := range all {
		if matches != nil && matches(name) {
			members = append(members, setMember{upstream: name})
		}
	}
	return members, nil
}

func (pl *planner) federationLink(
	r broker.FederatedResource, p *parsedParameter, member setMember, access map[string]string,
) *definition {
	key := Key{Kind: kindOf(r), VHost: r.VHost, Name: r.Name, Upstream: p.Name}
	key.Override = textField(member.overrides, string(key.Kind))
	d := pl.newDefinition(key, p, access)
	if d.invalid != "" {
		return d
	}
	d.upstream = member.apply(*p.upstream)
	d.reconnectDelay = d.upstream.reconnectDelay
	d.version += string(message.AppendTable(nil, member.overrides))
	if r.Queue != nil {
		d.queue, d.upstreamName = r.Queue, cmp.Or(d.upstream.queue, r.Name)
		d.follows = meta.Name{VHost: r.VHost, Name: r.Name}
	} else {
		d.exchange, d.bindings, d.upstreamName = r.Exchange, r.Bindings, cmp.Or(d.upstream.exchange, r.Name)
		d.version += " " + strconv.FormatUint(r.Exchange.ID, 10)
	}
	return d
}
