package broker

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file has the variables of topic permissions. Patterns are shared by all sessions of a user, except those with
// an MQTT client ID, which each session compiles for itself.

const clientIDVariable = "{client_id}"

// topicVariables returns the replacer for a pattern's variables. Without a client ID, that variable remains, as in
// RabbitMQ.
func topicVariables(user, vhost, clientID string) *strings.Replacer {
	pairs := []string{"{username}", regexp.QuoteMeta(user), "{vhost}", regexp.QuoteMeta(vhost)}
	if clientID != "" {
		pairs = append(pairs, clientIDVariable, quoteClientID(clientID))
	}
	return strings.NewReplacer(pairs...)
}

// quoteClientID returns a pattern that matches id. The client chooses id, so this also escapes what regexp.QuoteMeta
// leaves: "-" has a meaning in a character class, and "#" and space have one after (?x).
func quoteClientID(id string) string {
	var b strings.Builder
	for _, c := range id {
		if c >= utf8.RuneSelf || unicode.IsLetter(c) || unicode.IsDigit(c) {
			b.WriteRune(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}

// topicsFor returns the topic permissions that apply to a client ID, which may be empty.
func (p *permissions) topicsFor(clientID string) map[string]topicPatterns {
	if p.perClient == nil || clientID == "" {
		return p.topics
	}
	topics := maps.Clone(p.topics)
	for _, t := range p.perClient {
		names, patterns := topicVariables(t.User, t.VHost, clientID), topics[t.Exchange]
		for r, expr := range [...]string{Write: t.Write, Read: t.Read} {
			if strings.Contains(expr, clientIDVariable) {
				patterns[r] = compilePermissionPattern(names.Replace(expr))
			}
		}
		topics[t.Exchange] = patterns
	}
	return topics
}

// clientTopics is the result of topicsFor for one session.
type clientTopics struct {
	from   *permissions
	topics map[string]topicPatterns
}

// topics returns the session's topic permissions in p, which it compiles once.
func (s *Session) topics(p *permissions) map[string]topicPatterns {
	if p.perClient == nil || s.opt.ClientID == "" {
		return p.topics
	}
	c := s.client.Load()
	if c == nil || c.from != p {
		c = &clientTopics{p, p.topicsFor(s.opt.ClientID)}
		s.client.Store(c)
	}
	return c.topics
}
