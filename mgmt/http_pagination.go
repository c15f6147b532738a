package mgmt

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
)

const (
	defaultPageSize = 100
	maxPageSize     = 500
	maxRegexBytes   = 1 << 10
	regexTimeout    = 5 * time.Second
)

// page is the requested page of a list, with an optional name filter.
type page struct {
	number, size int
	name         string            // lowercase substring to match; empty matches all
	match        func(string) bool // regular expression to match instead; may be nil
	deadline     time.Time         // when matching of all names must be complete
}

// respondPage is respondRows with pagination and a name filter. RabbitMQ paginates queues,
// exchanges, connections, channels and virtual hosts. It returns all other lists whole, including
// the connections and channels of one virtual host.
func respondPage[T any](c *request, columns []column[T], all []T) error {
	p, err := c.readPage()
	if err != nil {
		return err
	}
	if p == nil {
		return respondRows(c, columns, all)
	}
	if c.clusterList != nil {
		return respondClusterList(c, columns, all, p)
	}
	total := len(all)
	if p.name != "" {
		all = filterByName(columns, all, p.matches)
	}
	if p.hasTimedOut() {
		return errRegexTimeout
	}
	from, to, err := p.bounds(len(all))
	if err != nil {
		return err
	}
	return c.streamJSON(func(js *jsonStream) error {
		js.b = p.appendPrefix(js.b, len(all), to-from)
		if err := writeRows(js, columns, sortRows(c.query, columns, all)[from:to]); err != nil {
			return err
		}
		js.b = p.appendSuffix(js.b, len(all), total)
		return nil
	})
}

// appendPrefix and appendSuffix write the JSON around the rows of the page.
func (p *page) appendPrefix(b []byte, found, rows int) []byte {
	return fmt.Appendf(b, `{"filtered_count":%d,"item_count":%d,"items":`, found, rows)
}

func (p *page) appendSuffix(b []byte, found, total int) []byte {
	return fmt.Appendf(b, `,"page":%d,"page_count":%d,"page_size":%d,"total_count":%d}`, p.number, p.count(found), p.size, total)
}

var errRegexTimeout = badRequest("the regular expression in name took too long to match; simplify it")

// hasTimedOut reports whether the deadline has passed, so that some names may not have been
// checked.
func (p *page) hasTimedOut() bool { return p.match != nil && time.Now().After(p.deadline) }

// aliased is a row that has a second name, which filters also match.
type aliased interface{ alias() string }

// filterByName returns the rows whose name or alias passes keep. It modifies all.
func filterByName[T any](columns []column[T], all []T, keep func(string) bool) []T {
	i := slices.IndexFunc(columns, func(c column[T]) bool { return c.name == "name" })
	if i < 0 {
		return all
	}
	return slices.DeleteFunc(all, func(r T) bool {
		s, _ := columns[i].peek(r).(string)
		if a, ok := any(r).(aliased); ok && keep(a.alias()) {
			return false
		}
		return !keep(s)
	})
}

// readPage parses the pagination parameters. It returns nil if the query has no "page". As in
// RabbitMQ, "name" has no effect without "page".
func (c *request) readPage() (*page, error) {
	if !c.query.Has("page") {
		return nil, nil
	}
	invalid := badRequest("Pagination parameters are invalid")
	p := &page{size: defaultPageSize, name: strings.ToLower(c.query.Get("name"))}
	var err error
	if p.number, err = strconv.Atoi(c.query.Get("page")); err != nil {
		return nil, invalid
	}
	if s := c.query.Get("page_size"); s != "" {
		if p.size, err = strconv.Atoi(s); err != nil {
			return nil, invalid
		}
	}
	if p.number < 1 || p.size < 1 || p.size > maxPageSize {
		return nil, &apiError{http.StatusBadRequest, "invalid_pagination_parameters",
			fmt.Sprintf("Invalid pagination parameters: page number %d, page size %d", p.number, p.size)}
	}
	if name := c.query.Get("name"); name != "" && c.query.Get("use_regex") == "true" {
		if p.match, err = compileFilter("(?i)", name); err != nil {
			return nil, invalid
		}
		p.deadline = time.Now().Add(regexTimeout)
	}
	return p, nil
}

// compileFilter compiles a regular expression with which a request selects names.
func compileFilter(flags, expr string) (func(string) bool, error) {
	if len(expr) > maxRegexBytes {
		return nil, fmt.Errorf("the regular expression is longer than %d bytes", maxRegexBytes)
	}
	if err := broker.CheckPatternCosts(flags + expr); err != nil {
		return nil, err
	}
	return broker.Matcher(flags + expr)
}

// matches reports whether a name passes the filter. As in RabbitMQ, matching is case-insensitive.
func (p *page) matches(name string) bool {
	if p.match != nil {
		return time.Now().Before(p.deadline) && p.match(name)
	}
	return strings.Contains(strings.ToLower(name), p.name)
}

// bounds returns the range of the page within n rows.
func (p *page) bounds(n int) (from, to int, err error) {
	if p.number > 1 && p.number > p.count(n) {
		return 0, 0, &apiError{http.StatusBadRequest, "page_out_of_range",
			fmt.Sprintf("Page out of range, page: %d page size: %d, len: %d", p.number, p.size, n)}
	}
	from = (p.number - 1) * p.size
	return from, min(from+p.size, n), nil
}

// count returns the number of pages for n rows.
func (p *page) count(n int) int { return (n + p.size - 1) / p.size }
