package config

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/internal/redact"
)

// Setting is a key and its value, from any source.
type Setting struct {
	Key    string // such as "listeners.tcp.default"
	Value  string
	Origin string // such as "rabbitmq.conf:12" or "environment variable RABBITMQ_NODE_PORT"
}

// errorf returns an error prefixed with the setting's origin and key. The message must not include
// the value if that could be a secret.
func (s Setting) errorf(format string, args ...any) error {
	if s.Key == FlagListener || s.Key == variableListener { // internal keys that the user never wrote
		return fmt.Errorf("%s: %s", s.Origin, fmt.Sprintf(format, args...))
	}
	return fmt.Errorf("%s: %s: %s", s.Origin, s.Key, fmt.Sprintf(format, args...))
}

func (s Setting) errNoValue() error { return fmt.Errorf("%s: value is missing", s.Key) }

// words returns the dot-separated parts of the key.
func (s Setting) words() []string { return splitKey(s.Key) }

// lastWord returns the last part of the key, such as NAME in listeners.tcp.NAME.
func (s Setting) lastWord() string { w := s.words(); return w[len(w)-1] }

// masked returns the setting with secrets redacted: the whole value if the key suggests a secret,
// and the credentials and query values in a URL.
func (s Setting) masked() Setting {
	for _, word := range s.words() {
		if strings.Contains(word, "key") && !strings.HasSuffix(word, "file") {
			s.Value = mask
		}
		for _, secret := range []string{"pass", "secret", "cookie", "token", "credential"} {
			if strings.Contains(word, secret) {
				s.Value = mask
			}
		}
	}
	s.Value = redact.URL(s.Value)
	return s
}

// mask replaces a secret.
const mask = redact.Mask

var errEncoding = errors.New("invalid UTF-8; save the file in UTF-8 encoding")

// lineEnds normalizes line endings. Without it, a file with CR line endings that starts with a
// comment would be read as one long comment.
var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// parse parses a rabbitmq.conf file. Each line must be empty, a comment, an include directive or
// `key = value` with an optional comment. parse returns one error for every other line.
func parse(file, text string) (settings []Setting, errs []error) {
	lines := strings.Split(lineEnds.Replace(bom.Trim(text)), "\n")
	for n := 0; n < len(lines); n++ {
		origin := fmt.Sprintf("%s:%d", file, n+1)
		line := strings.TrimSpace(lines[n])
		if line == "" || line[0] == '#' {
			continue
		}
		s, err := parseLine(line)
		if value, more, ok := multilineValue(lines[n:]); ok && s.Key != "" {
			s.Value, err = value, nil
			line, n = line+value, n+more
		}
		if !utf8.ValidString(line) {
			err = errEncoding
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", origin, err))
			continue
		}
		s.Origin = origin
		settings = append(settings, s)
	}
	return settings, errs
}

// multilineValue reads a value in triple single quotes (RabbitMQ 4) that starts on lines[0]. more
// is the number of additional lines that it spans.
func multilineValue(lines []string) (value string, more int, ok bool) {
	_, value, _ = strings.Cut(lines[0], "=")
	value, ok = strings.CutPrefix(strings.TrimSpace(value), "'''")
	for ok {
		if inside, _, closed := strings.Cut(value, "'''"); closed {
			return strings.TrimSuffix(strings.TrimPrefix(inside, "\n"), "\n"), more, true
		}
		if more++; more == len(lines) {
			break
		}
		value += "\n" + lines[more]
	}
	return "", 0, false
}

// include is the key for an `include FILES` line. It ends in a space, so it cannot clash with a
// real key.
const include = "include "

// parseLine parses one setting. Its errors do not quote the line, which may contain a secret.
func parseLine(line string) (Setting, error) {
	key, value, found := strings.Cut(line, "=")
	key = strings.TrimSpace(key)
	word, _, _ := strings.Cut(key, " ")
	switch {
	case !found && word == "include" && len(key) > len(include):
		return Setting{Key: include, Value: withoutComment(strings.TrimSpace(key[len(include):]))}, nil
	case !found || !validKey(key):
		return Setting{}, fmt.Errorf("syntax error: expected key = value")
	}
	value = strings.TrimSpace(value)
	s := Setting{Key: key, Value: withoutComment(value)}
	if s.Value == "" && !strings.HasPrefix(value, "''") {
		return s, s.errNoValue()
	}
	return s, nil
}

// withoutComment removes the comment after a value. As in RabbitMQ, any # starts a comment, even
// without a space before it, except inside single quotes (RabbitMQ 4).
func withoutComment(value string) string {
	if rest, ok := strings.CutPrefix(value, "'"); ok {
		if quoted, after, ok := strings.Cut(rest, "'"); ok &&
			strings.TrimSpace(withoutComment(strings.TrimSpace(after))) == "" {
			return quoted
		}
	}
	value, _, _ = strings.Cut(value, "#")
	return strings.TrimSpace(value)
}

// validKey reports whether every word of key is non-empty and contains only letters, digits, _, -
// and escaped dots.
func validKey(key string) bool {
	for _, word := range splitKey(key) {
		if word == "" || strings.ContainsFunc(word, invalidKeyRune) {
			return false
		}
	}
	return true
}

// invalidKeyRune reports whether r is not allowed in a word of a key.
func invalidKeyRune(r rune) bool {
	return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.", r)
}

// splitKey splits a key at its dots. `\.` is a dot within a word.
func splitKey(key string) []string {
	if !strings.Contains(key, `\`) {
		return strings.Split(key, ".")
	}
	words, word := []string{}, strings.Builder{}
	for n := 0; n < len(key); n++ {
		switch {
		case key[n] == '\\' && n+1 < len(key) && key[n+1] == '.':
			n++
			word.WriteByte('.')
		case key[n] == '.':
			words = append(words, word.String())
			word.Reset()
		default:
			word.WriteByte(key[n])
		}
	}
	return append(words, word.String())
}
