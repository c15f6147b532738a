package migrate

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/mgmt/api"
)

const recordPrefix = "leveret-migrate-"

// record is what Leveret remembers about a migration, in a global parameter. It outlives the shovels, so that a run
// after --finish or --cancel does not revert changes either.
type record struct {
	Selection selection `json:"selection"`
	// Imported is the concatenated identities of the definitions that earlier runs have dealt with. It tells a
	// definition that is new on RabbitMQ from one that was deleted on Leveret.
	Imported []byte `json:"imported"`
}

func recordPath(id string) string { return "global-parameters/" + recordPrefix + id }

// record returns the record of a migration, which is empty before its first import.
func (l leveret) record(ctx context.Context, id string) (record, error) {
	var p struct{ Value record }
	err := l.get(ctx, recordPath(id), &p)
	if api.HasStatus(err, http.StatusNotFound) {
		err = nil
	}
	return p.Value, err
}

func (l leveret) putRecord(ctx context.Context, id string, r record) error {
	if err := l.call(ctx, http.MethodPut, recordPath(id), table{"value": r}, nil); err != nil {
		return fmt.Errorf("cannot store the record of the migration: %w", err)
	}
	return nil
}

func (r record) identities() map[identity]bool {
	all := map[identity]bool{}
	for b := range slices.Chunk(r.Imported, len(identity{})) {
		if len(b) == len(identity{}) {
			all[identity(b)] = true
		}
	}
	return all
}

// selection holds the filters. Virtual hosts select definitions and messages, and queue names select only messages.
type selection struct {
	VHosts  []string `json:"vhosts,omitempty"`
	Include []string `json:"include,omitempty"`
	Exclude []string `json:"exclude,omitempty"`

	include, exclude []*regexp.Regexp
}

func (s *selection) compile() (err error) {
	if s.include, err = compilePatterns("--include", s.Include); err == nil {
		s.exclude, err = compilePatterns("--exclude", s.Exclude)
	}
	return err
}

func compilePatterns(flag string, patterns []string) (all []*regexp.Regexp, err error) {
	for _, p := range patterns {
		if p == "" { // probably an unset shell variable
			return nil, fmt.Errorf("%s must not be empty; '.' matches every queue", flag)
		}
		re, err := regexp.Compile(p)
		if err != nil {
			return nil, fmt.Errorf("invalid %s: %w", flag, err)
		}
		all = append(all, re)
	}
	return all, nil
}

func (s *selection) hasVHost(name string) bool {
	return s.VHosts == nil || slices.Contains(s.VHosts, name)
}

func (s *selection) hasQueue(q object) bool {
	matches := func(re *regexp.Regexp) bool { return re.MatchString(q.Name) }
	return s.hasVHost(q.VHost) && (s.include == nil || slices.ContainsFunc(s.include, matches)) &&
		!slices.ContainsFunc(s.exclude, matches)
}

// flags returns the selection as command-line flags, or "" if it selects everything.
func (s *selection) flags() string {
	var words []string
	for i, values := range [][]string{s.VHosts, s.Include, s.Exclude} {
		for _, v := range values {
			words = append(words, []string{"--vhost", "--include", "--exclude"}[i], quote.Shell(v))
		}
	}
	return strings.Join(words, " ")
}
