package ctl

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/leveretmq/leveret/internal/quote"
)

// shape selects how a column's value is converted from its API form for printing.
type shape uint8

const (
	shapePlain      shape = iota
	shapeTable            // an AMQP table
	shapeJSON             // any value, printed as a string of JSON
	shapeList             // a list of strings
	shapeAddress          // an IP address; a list of numbers in JSON
	shapeProtocol         // such as stream, or AMQP 0-9-1, which is a list of numbers in JSON
	shapeNodeStates       // the state of each node
	shapeMap              // an object of strings; an Erlang map in a table
)

// column is a column of a listing. Its value is the API field, or fixed if the field is missing.
type column struct {
	name, field string
	shape       shape
	fixed       any
}

// valueIn returns the column's value in a row.
func (c *column) valueIn(row Table) any {
	if c.field != "" {
		if v := row.at(c.field); v != nil {
			return v
		}
	}
	return c.fixed
}

// cell formats a value for a table or CSV.
func (c *column) cell(v any) string {
	switch v := v.(type) {
	case nil:
		if c.shape == shapeTable {
			return "[]"
		}
		return ""
	case string:
		return c.stringCell(v)
	case Table:
		switch c.shape {
		case shapeNodeStates:
			return "[" + elixirPairs(v) + "]"
		case shapeMap:
			return erlangMap(v)
		}
	case []any:
		if c.shape == shapeList {
			return "[" + strings.Join(toStrings(v), ", ") + "]"
		}
	}
	if c.shape == shapeJSON {
		return string(appendJSON(nil, v))
	}
	return erlangValue(v)
}

// stringCell formats a string value for a table or CSV.
func (c *column) stringCell(s string) string {
	switch c.shape {
	case shapeProtocol:
		if version, ok := strings.CutPrefix(s, "AMQP "); ok {
			return "{" + strings.ReplaceAll(version, "-", ",") + "}"
		}
	case shapeJSON:
		return string(appendJSON(nil, s))
	}
	return EscapeLine(s)
}

// elixirPairs formats t as Elixir tuples of atoms, as RabbitMQ's tools do.
func elixirPairs(t Table) string {
	all := make([]string, len(t))
	for i, p := range t {
		all[i] = fmt.Sprintf("{%s, %v}", p.Name, p.Value)
	}
	return strings.Join(all, ", ")
}

func toStrings[T any](all []T) []string {
	out := make([]string, len(all))
	for i, v := range all {
		out[i] = fmt.Sprint(v)
	}
	return out
}

// json converts a value for JSON output.
func (c *column) json(v any) any {
	switch c.shape {
	case shapeTable:
		t, _ := v.(Table)
		return typedTable(t)
	case shapeJSON:
		return string(appendJSON(nil, v))
	case shapeAddress:
		return ipv4Numbers(v)
	case shapeProtocol:
		s, _ := v.(string)
		version, ok := strings.CutPrefix(s, "AMQP ")
		if !ok {
			return s
		}
		all := []any{}
		for _, n := range strings.Split(version, "-") {
			all = append(all, json.Number(n))
		}
		return all
	}
	if v == nil {
		return ""
	}
	return v
}

// ipv4Numbers returns the four numbers of an IPv4 address. Any other string is returned unchanged.
func ipv4Numbers(v any) any {
	s, _ := v.(string)
	ip := net.ParseIP(s).To4()
	if ip == nil {
		return s
	}
	all := []any{}
	for _, n := range ip {
		all = append(all, int(n))
	}
	return all
}

// printRows prints a listing. An empty table is printed as an empty line, which scripts rely on.
func (r *run) printRows(columns []column, rows []Table) {
	if len(rows) == 0 && r.formatter == "table" {
		fmt.Fprintln(r.out)
		return
	}
	r.printStreamed(columns, rows)
}

// printBoxed is like printRows, but defaults to pretty_table, as some of RabbitMQ's commands do.
func (r *run) printBoxed(columns []column, rows []Table) {
	if !r.cmd.Flags().Changed("formatter") {
		r.formatter = "pretty_table"
	}
	r.printRows(columns, rows)
}

// printBoxedList is like printBoxed, but prints an empty listing like printStreamed.
func (r *run) printBoxedList(columns []column, rows []Table) {
	if len(rows) == 0 {
		r.printStreamed(columns, rows)
		return
	}
	r.printBoxed(columns, rows)
}

// printStreamed is like printRows for the listings that RabbitMQ streams row by row. An empty table
// prints nothing.
func (r *run) printStreamed(columns []column, rows []Table) {
	switch r.formatter {
	case "json":
		writeJSONRows(r.out, columns, rows)
	case "csv":
		_, _ = io.WriteString(r.out, formatLines(columns, rows, len(rows) > 0, ",", csvQuote))
	case "pretty_table":
		writePretty(r.out, columns, rows)
	default:
		header := len(rows) > 0 && !r.silent && !r.noHeaders
		_, _ = io.WriteString(r.out, formatLines(columns, rows, header, "\t", func(s string) string { return s }))
	}
}

// writeJSONRows writes a JSON array as RabbitMQ does: one object per line, each but the first
// preceded by a comma.
func writeJSONRows(out io.Writer, columns []column, rows []Table) {
	b := []byte("[")
	for i, row := range rows {
		b = append(b, '\n')
		if i > 0 {
			b = append(b, ',')
		}
		var o Table
		for k := range columns {
			c := &columns[k]
			o = append(o, Pair{c.name, c.json(c.valueIn(row))})
		}
		b = appendJSON(b, o)
	}
	if len(rows) > 0 {
		b = append(b, '\n')
	}
	_, _ = out.Write(append(b, "]\n"...))
}

// formatLines returns one line per row, with the cells quoted and separated by comma.
func formatLines(columns []column, rows []Table, header bool, comma string, encode func(string) string) string {
	var b strings.Builder
	line := make([]string, len(columns))
	if header {
		for i := range columns {
			line[i] = encode(columns[i].name)
		}
		b.WriteString(strings.Join(line, comma) + "\n")
	}
	for _, row := range rows {
		for i := range columns {
			c := &columns[i]
			line[i] = encode(c.cell(c.valueIn(row)))
		}
		b.WriteString(strings.Join(line, comma) + "\n")
	}
	return b.String()
}

func csvQuote(s string) string { return `"` + strings.ReplaceAll(quote.Cell(s), `"`, `""`) + `"` }

// writePretty writes a table with borders.
func writePretty(out io.Writer, columns []column, rows []Table) {
	cells := make([][]string, 0, len(rows)+1)
	widths := make([]int, len(columns))
	add := func(of func(c *column) string) {
		line := make([]string, len(columns))
		for i := range columns {
			line[i] = of(&columns[i])
			widths[i] = max(widths[i], len([]rune(line[i])))
		}
		cells = append(cells, line)
	}
	add(func(c *column) string { return c.name })
	for _, row := range rows {
		add(func(c *column) string { return c.cell(c.valueIn(row)) })
	}
	rule := func(left, middle, right string) string {
		parts := make([]string, len(widths))
		for i, n := range widths {
			parts[i] = strings.Repeat("─", n+2)
		}
		return left + strings.Join(parts, middle) + right + "\n"
	}
	var b strings.Builder
	b.WriteString(rule("┌", "┬", "┐"))
	for i, line := range cells {
		if i > 0 {
			b.WriteString(rule("├", "┼", "┤"))
		}
		for k, s := range line {
			b.WriteString("│ " + s + strings.Repeat(" ", widths[k]-len([]rune(s))+1))
		}
		b.WriteString("│\n")
	}
	b.WriteString(rule("└", "┴", "┘"))
	_, _ = io.WriteString(out, b.String())
}

// printResult prints text, or in JSON {"result":"ok","value":text} with the node's name. RabbitMQ
// uses this form for some commands, and that of printMessage for others.
func (r *run) printResult(text string) {
	if r.formatter == "json" {
		text = string(appendJSON(nil, Table{{"node", r.nodeName()}, {"result", "ok"}, {"value", text}}))
	}
	fmt.Fprintln(r.out, text)
}

// printMessage prints text, or in JSON {"message":text}.
func (r *run) printMessage(text string) {
	if r.formatter == "json" {
		text = string(appendJSON(nil, Table{{"message", text}}))
	}
	fmt.Fprintln(r.out, text)
}

// printPassed prints the result of a successful check: text, or in JSON the checked details.
func (r *run) printPassed(text string, checked ...Pair) {
	r.printValue(append(Table(checked), Pair{"result", "ok"}), text)
}

// printValue prints v if the formatter is json, and text otherwise.
func (r *run) printValue(v Table, text string) {
	if r.formatter == "json" {
		text = string(appendJSON(nil, v))
	}
	fmt.Fprintln(r.out, strings.TrimSuffix(text, "\n"))
}
