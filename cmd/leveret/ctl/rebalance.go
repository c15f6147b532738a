package ctl

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// rebalanceFilter selects the queues whose leaders may move.
type rebalanceFilter struct {
	kind string // all, classic, quorum or stream
	queuePatterns
}

func rebalance(f *pflag.FlagSet) action {
	var b rebalanceFilter
	b.flags(f)
	return func(r *run) error {
		b.kind = r.args[0]
		v4 := r.isRabbitMQ4()
		kinds := []string{"all", "classic", "quorum"}
		if v4 { // RabbitMQ 4 has no mirrors
			kinds = []string{"all", "quorum", "stream"}
		}
		if !slices.Contains(kinds, b.kind) && b.kind != "stream" { // RabbitMQ 3.10 cannot rebalance streams
			return failed(exitUnavailable, "type "+b.kind+" is not supported. Try one of "+strings.Join(kinds, ", ")+".")
		}
		r.banner("Re-balancing leaders of %s queues...", b.kind)
		rows, err := r.balance(&b)
		if err != nil {
			return err
		}
		columns := leaderColumns(v4, b.kind, rows)
		if r.formatter == "json" { // RabbitMQ prints lists of pairs instead of objects
			all := []any{}
			for _, row := range rows {
				var pairs []any
				for i := range columns {
					pairs = append(pairs, []any{columns[i].name, columns[i].valueIn(row)})
				}
				all = append(all, pairs)
			}
			r.printValue(Table{{"node", r.nodeName()}, {"result", "ok"}, {"value", all}}, "")
			return nil
		}
		if len(rows) == 0 { // as RabbitMQ prints it
			columns, rows = plainColumns("Output"), []Table{{{"Output", "[]"}}}
		}
		r.printBoxed(columns, rows)
		return nil
	}
}

// leaderColumns returns the columns for the number of queues that each node leads. The column
// for streams is present only if rows count any.
func leaderColumns(v4 bool, kind string, rows []Table) []column {
	all := []column{{name: "Node name", field: "node"}}
	if kind != "stream" {
		all = append(all, column{name: "Number of quorum queues", field: "quorum"})
	}
	if kind != "stream" && !v4 {
		all = append(all, column{name: "Number of replicated classic queues", field: "classic"})
	}
	if slices.ContainsFunc(rows, func(row Table) bool { return row.get("stream") != 0 }) {
		all = append(all, column{name: "Number of streams", field: "stream"})
	}
	return all
}

func (r *run) isRabbitMQ4() bool {
	o, err := r.overview("product_version")
	return err == nil && isRabbitMQ4(o)
}

// isRabbitMQ4 reports whether the node presents itself as RabbitMQ 4.
func isRabbitMQ4(o api.Overview) bool { return strings.HasPrefix(o.ProductVersion, "4.") }

// leaderPollInterval is how long the leaders must stay unchanged for rebalancing to count as
// finished.
const leaderPollInterval = 300 * time.Millisecond

// balance spreads queue leaders evenly, waits for the transfers, and returns the leader counts by
// node.
func (r *run) balance(b *rebalanceFilter) (rows []Table, err error) {
	_, err = r.call(http.MethodPost, "rebalance/queues?"+url.Values{"type": {b.kind},
		"vhost_pattern": {b.vhosts}, "queue_pattern": {b.names}}.Encode(), nil)
	if err != nil {
		return nil, err
	}
	for before := ""; ; time.Sleep(leaderPollInterval) {
		if rows, err = r.leaders(b); err != nil {
			return nil, err
		}
		now := fmt.Sprint(rows)
		if now == before || len(rows) == 0 {
			return rows, nil
		}
		before = now
	}
}

// leaders returns a row for each node that leads replicated queues.
func (r *run) leaders(b *rebalanceFilter) (rows []Table, err error) {
	matches, err := b.compile(r)
	if err != nil {
		return nil, err
	}
	var queues []api.QueueStatus
	err = r.get("queues?columns=vhost,name,type,node,slave_nodes,members", &queues)
	counts := map[string]map[string]int{}
	for _, q := range queues {
		kind, node := q.Type, q.Node
		replicated := kind == "quorum" || q.Mirrors != nil || len(q.Members) > 1
		if !replicated && b.kind != "stream" || b.kind != "all" && b.kind != kind ||
			!matches(q.VHost, q.Name) {
			continue
		}
		if counts[node] == nil {
			counts[node] = map[string]int{}
		}
		counts[node][kind]++
	}
	for _, node := range slices.Sorted(maps.Keys(counts)) {
		rows = append(rows, Table{{"node", node}, {"quorum", counts[node]["quorum"]}, {"classic", counts[node]["classic"]},
			{"stream", counts[node]["stream"]}})
	}
	return rows, err
}

// elixirAtom formats a name as an Elixir atom.
func elixirAtom(name string) string {
	plain := func(c rune) bool {
		return c == '_' || c == '@' || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
	}
	if strings.ContainsFunc(name, func(c rune) bool { return !plain(c) }) {
		return fmt.Sprintf(":%q", name)
	}
	return ":" + name
}

func postUpgrade(r *run) error {
	r.banner("Executing post upgrade tasks...\nRebalancing queue masters...")
	rows, err := r.balance(&rebalanceFilter{kind: "all"})
	if err != nil {
		return err
	}
	columns := leaderColumns(r.isRabbitMQ4(), "all", rows)
	for _, row := range rows { // as Elixir prints a list of pairs
		pairs := make([]string, len(columns))
		for i := range columns {
			value := fmt.Sprint(columns[i].valueIn(row))
			if i == 0 {
				value = elixirAtom(value)
			}
			pairs[i] = fmt.Sprintf("{%q, %s}", columns[i].name, value)
		}
		fmt.Fprintln(r.out, "["+strings.Join(pairs, ", ")+"]")
	}
	return nil
}
