package ctl

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
)

// Any client can put control characters into a name, and a terminal would execute them. The output of all CLI tools
// therefore passes through EscapeOutput, even into a pipe, which often ends at a terminal. A character is escaped as
// in \u001b, so that JSON keeps its value.

// c1Lead is the first byte of the UTF-8 encoding of the control characters U+0080 to U+009F.
const c1Lead = 0xc2

func isC1(second byte) bool { return second >= 0x80 && second <= 0x9f }

// Escape escapes the control characters of a text, except tabs and line feeds.
func Escape(s string) string {
	var b strings.Builder
	b.Grow(len(s))
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == c1Lead && i+1 < len(s) && isC1(s[i+1]):
			i++
			fmt.Fprintf(&b, `\u%04x`, s[i])
		case c < ' ' && c != '\t' && c != '\n', c == 0x7f:
			fmt.Fprintf(&b, `\u%04x`, c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}

var separatorEscaper = strings.NewReplacer("\t", `\t`, "\n", `\n`, "\r", `\r`)

// EscapeLine is like Escape, but also escapes the characters that would end a cell or a line.
func EscapeLine(s string) string { return Escape(separatorEscaper.Replace(s)) }

// EscapeOutput returns a writer that applies Escape.
func EscapeOutput(w io.Writer) io.Writer { return &escapingWriter{raw: w} }

// RawOutput undoes EscapeOutput, for binary data and for a tool's own terminal codes.
func RawOutput(w io.Writer) io.Writer {
	if e, ok := w.(*escapingWriter); ok {
		return e.raw
	}
	return w
}

type escapingWriter struct {
	raw  io.Writer
	lead atomic.Bool // the last write ended with c1Lead, which waits for the rest of its character
}

// Write implements io.Writer.
func (w *escapingWriter) Write(b []byte) (int, error) {
	text, lead := string(b), string([]byte{c1Lead})
	if w.lead.Load() {
		text = lead + text
	}
	text, cut := strings.CutSuffix(text, lead)
	w.lead.Store(cut)
	if _, err := io.WriteString(w.raw, Escape(text)); err != nil {
		return 0, err
	}
	return len(b), nil
}
