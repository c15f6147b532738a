package migrate

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/term"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

const (
	summaryInterval = 10 * time.Second // how often plain output repeats the summary
	maxCellWidth    = 64               // so that one long name does not widen every row
)

// printer writes the command's output. On a terminal, the progress is a table that is redrawn below the other lines.
// Elsewhere it is a log, with one line for each change of a queue's state.
type printer struct {
	w    io.Writer
	size func() (width, height int) // nil unless w is a terminal

	drawn     int               // lines of progress on the screen
	warned    map[string]bool   // each warning is printed once
	lastError string            // see retrying
	logged    map[object]string // the state and note last logged

	summarizedAt time.Time
	rateSince    time.Time
	rateBase     int64 // messages that had moved at rateSince
	rate         int64 // messages per second
}

func newPrinter(w io.Writer) *printer {
	p := &printer{w: w, warned: map[string]bool{}, logged: map[object]string{}}
	if f, ok := ctl.RawOutput(w).(*os.File); ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb" {
		p.size = func() (int, int) {
			width, height, err := term.GetSize(int(f.Fd()))
			if err != nil || width == 0 {
				return 80, 24
			}
			return width, height
		}
	}
	return p
}

// erase removes the progress from the terminal.
func (p *printer) erase() {
	if p.drawn > 0 {
		fmt.Fprintf(ctl.RawOutput(p.w), "\r\x1b[%dA\x1b[J", p.drawn)
		p.drawn = 0
	}
}

func (p *printer) line(format string, values ...any) {
	p.erase()
	fmt.Fprintln(p.w, ctl.EscapeLine(fmt.Sprintf(format, values...)))
}

func (p *printer) warn(format string, values ...any) {
	if text := fmt.Sprintf(format, values...); !p.warned[text] {
		p.warned[text] = true
		p.line("Warning: %s", text)
	}
}

// retrying reports a failed poll, unless the previous one failed in the same way.
func (p *printer) retrying(err error) {
	if err.Error() != p.lastError {
		p.lastError = err.Error()
		clear(p.logged)
		p.line("The state of the queues is unknown, retrying: %v", err)
	}
}

// table prints rows, of which the first is the heading.
func (p *printer) table(rows [][]string) {
	if p.erase(); len(rows) > 1 {
		fmt.Fprintf(p.w, "\n%s\n\n", strings.Join(align(rows), "\n"))
	}
}

func (p *printer) progress(queues []*queue, now time.Time) {
	p.lastError = ""
	summary, least := p.summarize(queues, now)
	if p.size != nil {
		p.draw(queues, summary, nextStep(least))
		return
	}
	stamp := now.Format(time.TimeOnly)
	for _, q := range queues {
		text := strings.TrimSuffix(q.state.String()+": "+q.note, ": ")
		if text != p.logged[q.object] && (q.state != checking || p.logged[q.object] != "") {
			p.logged[q.object] = text
			p.line("%s queue %v: %s", stamp, q.object, text)
		}
	}
	if now.Sub(p.summarizedAt) >= summaryInterval {
		p.summarizedAt = now
		p.line("%s %s %s", stamp, summary, nextStep(least))
	}
}

// draw replaces the progress on the terminal. The queues that are furthest behind come first, because not all may fit.
func (p *printer) draw(queues []*queue, footer ...string) {
	width, height := p.size()
	slices.SortStableFunc(queues, func(a, b *queue) int { return int(a.state - b.state) })
	for _, q := range queues { // a row is too short for the cause
		if q.state == failed || q.state == blocked || !q.hasShovel && q.note != "" {
			p.warn("queue %v: %s", q.object, q.note)
		}
	}
	shown := min(len(queues), max(height-len(footer)-4, 0))
	lines := append([]string{""}, align(queueRows(queues[:shown]))...)
	if shown < len(queues) {
		lines = append(lines, fmt.Sprintf("... and %d more", len(queues)-shown))
	}
	lines = append(lines, footer...)
	for i, line := range lines {
		if runes := []rune(line); len(runes) >= width { // a wrapped line would not be erased
			lines[i] = string(runes[:width-1])
		}
	}
	p.erase()
	fmt.Fprintln(p.w, strings.Join(lines, "\n"))
	p.drawn = len(lines)
}

func (p *printer) summarize(queues []*queue, now time.Time) (summary string, least state) {
	var moved, backlog int64
	var inState [done + 1]int
	least = done
	for _, q := range queues {
		moved, backlog, least = moved+q.moved, backlog+q.backlog, min(least, q.state)
		inState[q.state]++
	}
	if elapsed := now.Sub(p.rateSince); elapsed >= 3*time.Second {
		if !p.rateSince.IsZero() {
			p.rate = int64(float64(max(moved-p.rateBase, 0)) / elapsed.Seconds())
		}
		p.rateSince, p.rateBase = now, moved
	}
	var states []string
	for s, n := range inState {
		if n > 0 {
			states = append(states, fmt.Sprintf("%d %v", n, state(s)))
		}
	}
	return fmt.Sprintf("%s moved, %s left, %s/s. Queues: %s.", count(moved, "message"), number(backlog),
		number(p.rate), strings.Join(states, ", ")), least
}

// queueRows returns the table of queues. BACKLOG and CONSUMERS are RabbitMQ's.
func queueRows(queues []*queue) [][]string {
	rows := [][]string{{"VHOST", "QUEUE", "STATE", "MOVED", "BACKLOG", "CONSUMERS", "NOTE"}}
	for _, q := range queues {
		row := []string{q.VHost, q.Name, q.state.String(), number(q.moved), number(q.backlog), number(q.others), q.note}
		if q.skip != "" {
			row = []string{q.VHost, q.Name, "skipped", "-", "-", "-", q.skip}
		}
		rows = append(rows, row)
	}
	return rows
}

// align returns the lines of a table. It shortens long cells, except in the last column.
func align(rows [][]string) []string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		for i, cell := range row {
			if r := []rune(cell); len(r) > maxCellWidth && i < len(row)-1 {
				cell = string(r[:maxCellWidth/2]) + "..." + string(r[len(r)-maxCellWidth/2+3:])
			}
			fmt.Fprint(w, ctl.EscapeLine(cell), "\t")
		}
		fmt.Fprintln(w)
	}
	_ = w.Flush() // a strings.Builder does not fail
	lines := strings.Split(strings.TrimSuffix(b.String(), "\n"), "\n")
	for i := range lines {
		lines[i] = strings.TrimRight(lines[i], " ")
	}
	return lines
}

// number formats a count with thousands separators.
func number(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// count returns a number followed by a noun in the singular or plural.
func count(n int64, noun string) string {
	if stem, ok := strings.CutSuffix(noun, "y"); ok && n != 1 {
		noun = stem + "ies"
	} else if n != 1 {
		noun += "s"
	}
	return number(n) + " " + noun
}
