package admin

import (
	"bytes"
	"cmp"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

// listing is a kind of resource that can be listed.
type listing struct {
	name    string
	inVHost bool     // can be restricted to one virtual host
	columns []string // default columns; nil means all top-level members
	encoded string   // the member that is printed as JSON
}

var listable = []listing{
	{"connections", false, []string{"name", "user", "channels"}, ""},
	{"channels", false, []string{"name", "user"}, ""},
	{"consumers", true, nil, ""},
	{"exchanges", true, []string{"name", "type"}, ""},
	{"queues", true, []string{"name", "messages"}, ""},
	{"bindings", true, []string{"source", "destination", "routing_key"}, ""},
	{"users", false, nil, ""},
	{"vhosts", false, []string{"name", "messages"}, ""},
	{"permissions", false, nil, ""},
	{"nodes", false, []string{"name", "type", "mem_used"}, ""},
	{"parameters", false, nil, "value"},
	{"policies", false, nil, "definition"},
	{"operator_policies", false, nil, "definition"},
	{"vhost_limits", false, nil, "value"},
}

// listableV4 are the listings that only RabbitMQ 4's tool has.
var listableV4 = []listing{
	{"feature_flags", false, []string{"name", "state"}, ""},
	{"deprecated_features", false, []string{"name", "state"}, ""},
	{"shovels", true, []string{"vhost", "name", "type", "state", "node", "reason"}, ""},
	{"federation_links", true, []string{"vhost", "id", "type", "exchange", "queue", "upstream", "status", "error"}, ""},
}

var showable = []listing{
	{"overview", false, []string{"rabbitmq_version", "cluster_name", "queue_totals.messages", "object_totals.queues"},
		""},
}

// leadingColumns are printed first, in this order. The remaining columns are sorted by name.
var leadingColumns = []string{"vhost", "name", "type", "source", "destination", "destination_type", "routing_key"}

func (r *run) list() error {
	return r.printListing("list", slices.Concat(listable, listableV4), func(raw []byte) []byte { return raw })
}

// show prints an object as a list with one row.
func (r *run) show() error {
	return r.printListing("show", showable,
		func(raw []byte) []byte { return slices.Concat([]byte("["), raw, []byte("]")) })
}

// printListing prints the listing that the arguments name. list converts the response to a JSON
// array.
func (r *run) printListing(verb string, all []listing, list func([]byte) []byte) error {
	if len(r.args) == 0 {
		return usageError("Type not specified: name what to %s, as shown by \"help subcommands\"", verb)
	}
	n := slices.IndexFunc(all, func(l listing) bool { return l.name == r.args[0] })
	if n < 0 {
		return usageError("Don't know how to %s %s", verb, r.args[0])
	}
	l, columns := &all[n], r.args[1:]
	if len(columns) == 0 && r.settings["depth"] == "" && r.settings["format"] != rawJSON &&
		r.settings["format"] != prettyJSON {
		columns = l.columns
	}
	print, err := r.printer(columns, l.encoded)
	if err != nil {
		return err
	}
	raw, err := r.call(http.MethodGet, r.path(l, columns), nil)
	if err != nil {
		return err
	}
	return print(list(raw))
}

// path returns the path and the query for a listing.
func (r *run) path(l *listing, columns []string) string {
	path := "/" + strings.ReplaceAll(l.name, "_", "-")
	if vhost := r.settings["vhost"]; vhost != "" && l.inVHost {
		path += "/" + url.PathEscape(vhost)
	}
	var query []string
	if len(columns) > 0 {
		escaped := make([]string, len(columns))
		for i, c := range columns {
			escaped[i] = strings.ReplaceAll(url.QueryEscape(c), "%2C", ",") // a comma separates columns
		}
		query = append(query, "columns="+strings.Join(escaped, ","))
	}
	if column := r.settings["sort"]; column != "" {
		query = append(query, "sort="+url.QueryEscape(column))
	}
	if r.settings.on("sort_reverse") {
		query = append(query, "sort_reverse=true")
	}
	if query == nil {
		return path
	}
	return path + "?" + strings.Join(query, "&")
}

// printer returns a function that prints a JSON array in the selected format. It validates the
// options, so that errors are reported before the request is sent.
func (r *run) printer(columns []string, encoded string) (func(raw []byte) error, error) {
	f, err := r.settings.format()
	if err != nil {
		return nil, err
	}
	s := layout{columns: columns, encoded: encoded, null: f.null, maxDepth: math.MaxInt}
	if len(columns) == 0 {
		depth := cmp.Or(r.settings["depth"], "1")
		if s.maxDepth, err = strconv.Atoi(depth); err != nil {
			return nil, usageError("Depth %s is not a number", depth)
		}
	}
	return func(raw []byte) error {
		if f.name == rawJSON {
			return r.print(string(raw) + "\n")
		}
		v, err := ctl.Parse(raw)
		items, ok := v.([]any)
		if err != nil || !ok {
			return failed("The response is not a JSON array: %.100s", bytes.TrimSpace(raw))
		}
		switch {
		case f.name == prettyJSON:
			return r.print(indented(v) + "\n")
		case len(items) == 0:
			return r.inform("No items")
		}
		g, err := s.grid(items)
		if err != nil {
			return err
		}
		g.verbose = r.settings.on("verbose")
		f.print(g)
		return r.print(g.String())
	}, nil
}

// layout converts JSON objects to rows.
type layout struct {
	columns  []string // empty means all members down to maxDepth
	encoded  string   // as in listing
	null     string
	maxDepth int // 1 excludes the members of nested objects
}

func (s *layout) grid(items []any) (*grid, error) {
	g := &grid{columns: s.columns}
	for _, item := range items {
		if _, ok := item.(ctl.Table); !ok {
			return nil, failed("The response contains an item that is not a JSON object: %.100s", compact(item))
		}
	}
	if len(g.columns) == 0 {
		g.columns = s.allColumns(items)
	}
	positions := map[string]int{}
	for i, name := range g.columns {
		positions[name] = i // of duplicate columns, only the last is filled
	}
	for _, item := range items {
		row := make([]string, len(g.columns))
		s.walk("", 1, item.(ctl.Table), func(name, cell string) {
			switch i, ok := positions[name]; { // escapes before the table measures the cell
			case ok && name == "payload": // keeps its lines
				row[i] = ctl.Escape(cell)
			case ok:
				row[i] = ctl.EscapeLine(cell)
			}
		})
		g.rows = append(g.rows, row)
	}
	g.columns = slices.Clone(g.columns)
	for i, name := range g.columns { // clients choose the names of arguments and headers
		g.columns[i] = ctl.EscapeLine(name)
	}
	return g, nil
}

// allColumns returns the union of the objects' columns, in print order.
func (s *layout) allColumns(items []any) []string {
	seen := map[string]bool{}
	var names []string
	for _, item := range items {
		s.walk("", 1, item.(ctl.Table), func(name, _ string) {
			if !seen[name] {
				seen[name] = true
				names = append(names, name)
			}
		})
	}
	rank := func(name string) int {
		if n := slices.Index(leadingColumns, name); n >= 0 {
			return n
		}
		return len(leadingColumns)
	}
	slices.SortFunc(names,
		func(a, b string) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), strings.Compare(a, b)) })
	return names
}

// walk calls visit for each member of o and of its nested objects. Nested members have dotted
// names.
func (s *layout) walk(prefix string, depth int, o ctl.Table, visit func(name, cell string)) {
	for _, m := range o {
		name := prefix + m.Name
		switch v := m.Value.(type) {
		case ctl.Table:
			if m.Name == s.encoded && s.encoded != "" {
				visit(name, compact(v))
			} else if depth < s.maxDepth {
				s.walk(name+".", depth+1, v, visit)
			}
		case []any:
			visit(name, formatArray(v))
		default:
			visit(name, cellText(v, s.null))
		}
	}
}

// formatArray formats an array of strings as space-separated words, and any other array as JSON.
func formatArray(all []any) string {
	words := make([]string, len(all))
	for i, v := range all {
		word, ok := v.(string)
		if !ok {
			return compact(all)
		}
		words[i] = word
	}
	return strings.Join(words, " ")
}
