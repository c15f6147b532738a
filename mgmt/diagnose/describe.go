package diagnose

import (
	"fmt"
	"maps"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// Describe returns f with its texts. Checks leave that to the code that shows a finding, because most findings of a
// node with many queues are only counted.
func (f Finding) Describe() Finding {
	data := Evidence{"VHost": f.VHost, "Exchange": f.Exchange, "Node": f.Node}
	maps.Copy(data, f.Evidence)
	f.Summary, f.Fix = render(f.text, data), render(f.fix, data)
	switch {
	case f.Queues == 0:
		f.Text = f.Summary
	case f.Messages < 0:
		f.Text = fmt.Sprintf("queue %q in virtual host %q: %s", f.Queue, f.VHost, f.Summary)
	default:
		data["Counted"] = true // so that a template need not repeat the number
		f.Text = fmt.Sprintf("queue %q in virtual host %q, %d messages: %s", f.Queue, f.VHost, f.Messages,
			render(f.text, data))
	}
	if f.Queues > 1 {
		f.Text = fmt.Sprint(f.Queues, groupSeparator, f.Text)
	}
	return f
}

// textFuncs are the functions for the templates of the catalogue.
var textFuncs = map[string]any{
	"not":      func(v any) bool { return !isTrue(v) },
	"lt":       func(a, b any) bool { return number(a) < number(b) },
	"gt":       func(a, b any) bool { return number(a) > number(b) },
	"len":      func(slice any) int { return reflect.ValueOf(slice).Len() },
	"index":    func(slice any, i int) any { return reflect.ValueOf(slice).Index(i).Interface() },
	"q":        strconv.Quote,
	"clause":   func(sentence string) string { return strings.TrimRight(sentence, ":. ") },
	"join":     join,
	"more":     more,
	"time":     func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) },
	"duration": func(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond },
	"seconds":  func(ms int64) time.Duration { return time.Duration(ms/1000) * time.Second },
	"wait":     func(n int, perSecond float64) time.Duration { return time.Duration(float64(n)/perSecond) * time.Second },
	"names": func(all []string) string {
		var quoted []string
		for _, name := range all[:min(len(all), 3)] {
			quoted = append(quoted, strconv.Quote(name))
		}
		return join(quoted) + more(len(all), len(quoted))
	},
	"count": func(n int, noun string) string {
		if n != 1 {
			noun += "s"
		}
		return fmt.Sprint(n, " ", noun)
	},
	"size": func(bytes any) string {
		if n := number(bytes); n >= 1<<20 {
			return fmt.Sprintf("%.1f MiB", n/(1<<20))
		}
		return fmt.Sprint(bytes, " bytes")
	},
}

// join lists the elements of a slice, with commas unless a separator is given.
func join(slice any, separator ...string) string {
	var parts []string
	for _, v := range reflect.ValueOf(slice).Seq2() {
		parts = append(parts, fmt.Sprint(v))
	}
	return strings.Join(parts, append(separator, ", ")[0])
}

// more counts the things that a text does not name. The text names one, unless another number is given.
func more(total int, named ...int) string {
	if n := total - append(named, 1)[0]; n > 0 {
		return fmt.Sprintf(" and %d more", n)
	}
	return ""
}

// number returns the value of any kind of number, including a decoded one, and otherwise 0.
func number(v any) float64 {
	n, _ := strconv.ParseFloat(fmt.Sprint(v), 64)
	return n
}
