package login

import (
	"net/url"
	"strings"
)

// scope is one permission in a token, such as write:VHOST/NAME or write:VHOST/NAME/ROUTING_KEY.
type scope struct {
	permission  string
	vhost, name wildcard
	key         *wildcard // nil if the scope has no routing key
}

// wildcard is a pattern in which * matches any string, stored as the literal parts between the
// stars. A pattern with invalid escapes has no parts and matches nothing.
type wildcard []string

// parseScope parses a scope without its prefix. It returns false if the scope is not a permission.
func parseScope(text string, claim func(name string) (string, bool)) (scope, bool) {
	permission, rest, _ := strings.Cut(text, ":")
	parts := strings.Split(rest, "/")
	if permission != "configure" && permission != "write" && permission != "read" || len(parts) < 2 || len(parts) > 3 {
		return scope{}, false
	}
	s := scope{permission: permission, vhost: parseWildcard(parts[0], claim), name: parseWildcard(parts[1], claim)}
	if len(parts) == 3 {
		key := parseWildcard(parts[2], claim)
		s.key = &key
	}
	return s, true
}

// parseWildcard parses a pattern. As in RabbitMQ, %2A is a literal star and + is a space. A
// variable such as {sub} expands to that claim of the token; {vhost} is expanded later, by matches.
func parseWildcard(text string, claim func(name string) (string, bool)) wildcard {
	var w wildcard
	for _, part := range strings.Split(text, "*") {
		plain, err := url.QueryUnescape(part)
		if err != nil {
			return nil
		}
		w = append(w, expandClaims(plain, claim))
	}
	return w
}

// expandClaims replaces each {NAME} with the claim of that name, if the claim exists.
func expandClaims(text string, claim func(name string) (string, bool)) string {
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(text, "{")
		name, after, closed := strings.Cut(rest, "}")
		out.WriteString(before)
		if !found || !closed {
			if found {
				out.WriteString("{" + rest)
			}
			return out.String()
		}
		if value, ok := claim(name); ok {
			out.WriteString(value)
		} else {
			out.WriteString("{" + name + "}")
		}
		text = after
	}
}

// matches reports whether text matches the pattern, with {vhost} expanded to vhost.
func (w wildcard) matches(text, vhost string) bool {
	if len(w) == 0 {
		return false
	}
	part := func(n int) string { return strings.ReplaceAll(w[n], "{vhost}", vhost) }
	if len(w) == 1 {
		return text == part(0)
	}
	text, ok := strings.CutPrefix(text, part(0))
	for n := 1; ok && n < len(w)-1; n++ {
		_, text, ok = strings.Cut(text, part(n)) // the earliest match leaves the most for later parts
	}
	return ok && strings.HasSuffix(text, part(len(w)-1))
}

// allows reports whether the scope permits the request. Any permission in a virtual host also
// grants access to that virtual host.
func (s *scope) allows(q *AccessRequest) bool {
	switch {
	case !s.vhost.matches(q.VHost, q.VHost):
		return false
	case q.Kind == "":
		return true
	case q.Permission != s.permission || !s.name.matches(q.Name, q.VHost):
		return false
	}
	return q.Kind != "topic" || s.key != nil && s.key.matches(q.Key, q.VHost)
}
