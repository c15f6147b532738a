package broker

import (
	"cmp"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/pcre"
)

// PatternMatches describes the queues and exchanges that a permission pattern matches.
type PatternMatches struct {
	Queues, Exchanges int
	Names             []string // the first of their names
}

// PreviewPermission matches a permission pattern against all queues and exchanges of a virtual
// host. It returns an *Error if the pattern is invalid or takes too long.
func (us *Users) PreviewPermission(vhost, pattern string) (m PatternMatches, err error) {
	p, err := pcre.Compile(cmp.Or(pattern, "^$")) // an empty pattern grants nothing
	if err != nil {
		return m, invalidf("invalid regular expression: %v", err)
	}
	deadline := time.Now().Add(maxPatternTime)
	for _, t := range us.policyTargets(vhost) {
		name := cmp.Or(t.name, "amq.default") // the name of the default exchange in permissions
		found, timedOut := p.Try(name)
		switch {
		case timedOut || p.Backtracks() && time.Now().After(deadline):
			return m, invalidf("the pattern takes too long to match the name of %s; "+
				"avoid nested quantifiers such as (a+)+", t)
		case !found:
			continue
		case t.kind == "exchanges":
			m.Exchanges++
		default:
			m.Queues++
		}
		m.Names = append(m.Names, name)
	}
	slices.Sort(m.Names)
	m.Names = m.Names[:min(len(m.Names), maxPreviewNames)]
	return m, nil
}
