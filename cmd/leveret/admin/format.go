package admin

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/internal/quote"
)

// grid is a table of cells. Its print methods append to the embedded Builder.
type grid struct {
	columns []string
	rows    [][]string
	verbose bool
	strings.Builder
}

// format is an output format for listings.
type format struct {
	name  string
	null  string      // printed for null
	print func(*grid) // nil for the JSON formats
}

// The formats that print JSON.
const (
	rawJSON    = "raw_json"
	prettyJSON = "pretty_json"
)

var formats = []format{
	{rawJSON, "", nil},
	{prettyJSON, "", nil},
	{"tsv", "", (*grid).tsv},
	{"long", "None", (*grid).long},
	{"table", "", (*grid).table},
	{"kvp", "None", (*grid).kvp},
	{"bash", "", (*grid).bash},
}

// formatNames returns the names of all formats.
func formatNames() string { return names(formats, func(f format) string { return f.name }) }

// format returns the output format that the settings select.
func (s settings) format() (*format, error) {
	for i := range formats {
		if formats[i].name == s["format"] {
			return &formats[i], nil
		}
	}
	return nil, usageError("Format %s not recognised; the formats are %s", s["format"], formatNames())
}

// tsv prints one line per row, with tabs between the cells.
func (g *grid) tsv() {
	if g.verbose {
		g.tsvLine(g.columns)
	}
	for _, row := range g.rows {
		g.tsvLine(row)
	}
}

func (g *grid) tsvLine(cells []string) {
	for i, cell := range cells {
		if i > 0 {
			g.WriteByte('\t')
		}
		g.WriteString(quote.Cell(ctl.EscapeLine(cell)))
	}
	g.WriteByte('\n')
}

// long prints one line per cell.
func (g *grid) long() {
	widest := 0
	for _, name := range g.columns {
		widest = max(widest, utf8.RuneCountInString(name))
	}
	rule := "\n" + strings.Repeat("-", 80) + "\n\n"
	g.WriteString(rule)
	for _, row := range g.rows {
		for i, cell := range row {
			fmt.Fprintf(g, "%*s: %s\n", widest, g.columns[i], cell)
		}
		g.WriteString(rule)
	}
}

// table prints a table with borders.
func (g *grid) table() {
	widths := make([]int, len(g.columns))
	for i, name := range g.columns {
		widths[i] = utf8.RuneCountInString(name)
		for _, row := range g.rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i]))
		}
	}
	bar := "+"
	for _, w := range widths {
		bar += strings.Repeat("-", w+2) + "+"
	}
	bar += "\n"
	g.WriteString(bar)
	g.line(g.columns, widths, true)
	g.WriteString(bar)
	for _, row := range g.rows {
		g.line(row, widths, false)
	}
	g.WriteString(bar)
}

func (g *grid) line(cells []string, widths []int, centred bool) {
	g.WriteByte('|')
	for i, cell := range cells {
		left, right := 0, widths[i]-utf8.RuneCountInString(cell)
		if centred {
			left = right / 2
			right -= left
		}
		g.WriteString(" " + strings.Repeat(" ", left) + cell + strings.Repeat(" ", right) + " |")
	}
	g.WriteByte('\n')
}

// kvp prints one line per row, with each cell as column="value".
func (g *grid) kvp() {
	for _, row := range g.rows {
		for i, cell := range row {
			if i > 0 {
				g.WriteByte(' ')
			}
			g.WriteString(g.columns[i] + `="` + cell + `"`)
		}
		g.WriteByte('\n')
	}
}

// bash prints the values of the "name" column on one line, or nothing if there is no such column.
func (g *grid) bash() {
	at := -1
	for i, name := range g.columns {
		if name == "name" {
			at = i
		}
	}
	if at < 0 {
		return
	}
	for i, row := range g.rows {
		if i > 0 {
			g.WriteByte(' ')
		}
		g.WriteString(row[at])
	}
	g.WriteByte('\n')
}
