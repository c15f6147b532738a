package logs

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// record is one log entry.
type record struct {
	time        time.Time
	level       slog.Level
	domain, pid string
	text        string
	attrs       []slog.Attr
}

// formatter appends a record to a buffer, as one or more whole lines.
type formatter func(b []byte, l record) []byte

// droppedNotice returns the warning that is written in place of dropped lines.
func (f formatter) droppedNotice(lines int, reason string) []byte {
	return f.warning(fmt.Sprintf("dropped %d log lines: %s", lines, reason))
}

// warning formats a line about the log itself.
func (f formatter) warning(text string) []byte {
	return f(nil, record{time: time.Now(), level: slog.LevelWarn, pid: nodePID, text: text})
}

// format is the format of one output.
type format struct {
	config.Format
	template []string // literal text and variables, which start with $
}

var templateParts = lazyregexp.New(`\$\w+|\$|[^$]+`)

// newFormatter returns the formatter for an output.
func newFormatter(o config.Output) formatter {
	f := &format{Format: o.Format, template: []string{"$time", " [", "$level", "] ", "$pid", " ", "$msg"}}
	if o.JSON {
		return f.appendJSON
	}
	if o.Template != "" {
		f.template = templateParts().FindAllString(o.Template, -1)
	}
	return f.appendText
}

// timestamp returns the time as a string, or as a number for the epoch formats.
func (f *format) timestamp(t time.Time) any {
	switch f.TimeFormat {
	case "epoch_secs":
		return t.Unix()
	case "epoch_usecs":
		return t.UnixMicro()
	case "rfc3339_T":
		return t.Format("2006-01-02T15:04:05.000000-07:00")
	case "lager_default":
		return t.Format("2006-01-02 15:04:05.000")
	}
	return t.Format("2006-01-02 15:04:05.000000-07:00")
}

// levelStyles holds, by level, RabbitMQ's abbreviations and color, and the severity in syslog.
var levelStyles = map[string]struct {
	three, four, color string
	severity           int
}{
	"debug":     {"dbg", "dbug", "\x1b[38;5;246m", 7},
	"info":      {"inf", "info", "", 6},
	"notice":    {"ntc", "noti", "\x1b[38;5;87m", 5},
	"warning":   {"wrn", "warn", "\x1b[38;5;214m", 4},
	"error":     {"err", "erro", "\x1b[38;5;160m", 3},
	"critical":  {"crt", "crit", "\x1b[1;37m\x1b[48;5;20m", 2},
	"alert":     {"alt", "alrt", "\x1b[1;37m\x1b[48;5;93m", 1},
	"emergency": {"emg", "emgc", "\x1b[1;37m\x1b[48;5;196m", 0},
}

func (l record) severity() int { return levelStyles[levelName(l.level)].severity }

func (f *format) level(l record) string {
	name := levelName(l.level)
	switch {
	case strings.HasSuffix(f.LevelFormat, "3"):
		name = levelStyles[name].three
	case strings.HasSuffix(f.LevelFormat, "4"):
		name = levelStyles[name].four
	}
	if strings.HasPrefix(f.LevelFormat, "uc") {
		return strings.ToUpper(name)
	}
	return name
}

// fullDomain returns the domain as RabbitMQ writes it.
func (l record) fullDomain() string { return strings.TrimSuffix("rabbitmq."+l.domain, ".") }

// variable returns the value of a variable in a template or in a field of the journal.
func (f *format) variable(l record, name string) (value string, known bool) {
	switch name {
	case "time", "syslog_timestamp":
		return fmt.Sprint(f.timestamp(l.time)), true
	case "level":
		return f.level(l), true
	case "pid":
		return l.pid, true
	case "domain":
		return l.fullDomain(), true
	case "priority":
		return strconv.Itoa(l.severity()), true
	case "os_pid", "syslog_pid":
		return strconv.Itoa(os.Getpid()), true
	}
	for _, a := range l.attrs {
		if a.Key == name {
			return strings.Map(replaceControl, a.Value.Resolve().String()), true
		}
	}
	return "<unknown " + name + ">", false
}

// oneLine joins the lines of text if the format asks for that.
func (f *format) oneLine(text string) string {
	if !f.SingleLine {
		return text
	}
	return strings.ReplaceAll(text, "\n", ", ")
}

// appendText appends the record as plain text. The template applies to every line of a multi-line
// message.
func (f *format) appendText(b []byte, l record) []byte {
	text := l.text
	for _, a := range l.attrs {
		// A value may contain a client's text, which must not be able to start a line of its own.
		value := strings.ReplaceAll(a.Value.Resolve().String(), "\n", `\n`)
		if a.Key == "err" {
			text += ": " + value
			continue
		}
		text += " " + a.Key + "=" + quoteIfNeeded(value)
	}
	color := ""
	if name := levelName(l.level); f.Colors {
		color = cmp.Or(f.Escapes[name], levelStyles[name].color)
	}
	for line := range strings.SplitSeq(f.oneLine(text), "\n") {
		b = append(b, color...)
		for _, part := range f.template {
			switch {
			case part == "$msg":
				part = strings.Map(replaceControl, line)
			case len(part) > 1 && part[0] == '$':
				part, _ = f.variable(l, part[1:])
			}
			b = append(b, part...)
		}
		if color != "" {
			b = append(b, "\x1b[0m"...)
		}
		b = append(b, '\n')
	}
	return b
}

// quoteIfNeeded quotes a value that is empty or contains a delimiter.
func quoteIfNeeded(value string) string {
	if value != "" && !strings.ContainsAny(value, ` "=`) {
		return value
	}
	return `"` + strings.ReplaceAll(value, `"`, `\"`) + `"`
}

// replaceControl replaces control characters other than tab, because a terminal would interpret
// them.
func replaceControl(r rune) rune {
	if unicode.IsControl(r) && r != '\t' {
		return '?'
	}
	return r
}
