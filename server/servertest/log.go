package servertest

import (
	"fmt"
	"strings"
	"sync"
)

// maxLogLines limits what a failed test shows, and the memory of a broker that many tests share.
const maxLogLines = 200

// recentLog keeps the last lines of a log.
type recentLog struct {
	mu    sync.Mutex // guards the fields below
	lines [maxLogLines]string
	count int // of all lines so far
}

// Write adds one line, as a slog.TextHandler passes it.
func (l *recentLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines[l.count%maxLogLines] = string(line)
	l.count++
	return len(line), nil
}

// next returns the number of the next line.
func (l *recentLog) next() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count
}

// since returns the lines from number from on.
func (l *recentLog) since(from int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var text strings.Builder
	if oldest := l.count - maxLogLines; from < oldest {
		fmt.Fprintf(&text, "(%d earlier lines are omitted)\n", oldest-from)
		from = oldest
	}
	for ; from < l.count; from++ {
		text.WriteString(l.lines[from%maxLogLines])
	}
	return text.String()
}
