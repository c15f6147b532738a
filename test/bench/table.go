package main

import (
	"slices"
	"strings"
)

func tableLine(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func tableHead(cells ...string) string {
	return tableLine(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}

// table returns a Markdown table with a line for each metric, and reports whether the primary build meets all limits
// and has no regression. A failure in any column does not pass.
func (r *runner) table(outcomes []*outcome) (markdown string, passed bool) {
	var others []string
	for _, p := range slices.Concat(r.builds[1:], r.peers, []*product{{name: baselineName}}) {
		if slices.ContainsFunc(outcomes, func(o *outcome) bool { return o.runs[p.name] != nil || o.failed[p.name] }) {
			others = append(others, p.name)
		}
	}
	ours, passed := r.primary().name, true
	markdown = tableHead(slices.Concat([]string{"row", "metric", ours}, others, []string{"verdict"})...)
	for _, o := range outcomes {
		fail := func(key, verdict string) {
			empty := make([]string, 1+len(others))
			markdown += tableLine(slices.Concat([]string{o.row.key, key}, empty, []string{verdict})...)
			passed = false
		}
		if o.failed[ours] {
			fail("", "FAILED")
			continue
		}
		for _, m := range o.metrics(append([]string{ours}, others...)) {
			cells := []string{o.row.key, m.name, o.cell(ours, m.key())}
			for _, name := range others {
				cell := o.cell(name, m.key())
				if q := pairedRatio(o.runs[ours], o.runs[name], m.key()); q.pairs > 0 {
					cell += ": " + q.String()
				}
				cells = append(cells, cell)
			}
			verdict, bad := r.judge(o, m)
			markdown, passed = markdown+tableLine(append(cells, verdict)...), passed && !bad
		}
		for _, name := range others {
			if o.failed[name] {
				fail("", "NOT COMPARED: "+name+" failed")
			}
		}
		for _, l := range o.row.limits {
			if valuesOf(o.runs[ours], l.key) == nil {
				fail(l.key, "NOT MEASURED")
			}
		}
	}
	return markdown, passed
}

// metrics returns each metric that any of the columns has, once.
func (o *outcome) metrics(columns []string) (all []metric) {
	for _, name := range columns {
		for _, m := range medians(o.runs[name]) {
			if !slices.ContainsFunc(all, func(f metric) bool { return f.key() == m.key() }) {
				all = append(all, m)
			}
		}
	}
	return all
}

// cell returns the medians of the metrics with the given keys in one column.
func (o *outcome) cell(column string, keys ...string) string {
	if o.failed[column] {
		return "failed"
	}
	var values []string
	for _, key := range keys {
		if all := valuesOf(o.runs[column], key); all != nil {
			values = append(values, formatValue(median(all), key[strings.LastIndex(key, " ")+1:]))
		}
	}
	return strings.Join(values, ", ")
}

// judge compares one metric of the primary build with the other builds and with its limits.
func (r *runner) judge(o *outcome, m metric) (verdict string, bad bool) {
	var verdicts []string
	ours := o.runs[r.primary().name]
	for _, p := range r.builds[1:] {
		switch pairedRatio(ours, o.runs[p.name], m.key()).change(m) {
		case regressed:
			verdicts, bad = append(verdicts, "WORSE than "+p.name), true
		case suspected:
			verdicts = append(verdicts, "probably worse than "+p.name)
		case noisy:
			verdicts = append(verdicts, "too noisy")
		}
	}
	for _, l := range o.row.limits {
		if l.key != m.key() || valuesOf(ours, l.key) == nil {
			continue
		}
		if text, missed := l.check(ours, o.runs[l.other]); text != "" {
			verdicts, bad = append(verdicts, text), bad || missed
		}
	}
	return strings.Join(verdicts, "; "), bad
}
