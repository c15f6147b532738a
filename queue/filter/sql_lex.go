package filter

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// token is a keyword, an operator, a literal or an identifier.
type token struct {
	source string // as written; empty at the end of the expression
	at     int    // index of source in the expression
	leaf   *node  // nil unless the token is a literal or an identifier
}

const (
	digits     = "0123456789"
	letters    = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	whitespace = " \t\f\n\r"
)

var (
	// operators lists each operator before its prefixes.
	operators = [...]string{"<>", "!=", "<=", ">=", "=", "<", ">", "+", "-", "*", "/", "%", "(", ")", ","}
	keywords  = [...]string{"AND", "OR", "NOT", "LIKE", "ESCAPE", "IN", "IS", "NULL", "UTC", "TRUE", "FALSE"}
	// reserved lists the words of the specification that RabbitMQ does not implement.
	reserved = [...]string{"EXISTS", "NAN", "INF", "LOWER", "UPPER", "LEFT", "RIGHT", "SUBSTRING", "DATE"}
)

// tokenize splits an expression into tokens, and adds one that marks the end.
func tokenize(sql string) (tokens []token, err error) {
	if !utf8.ValidString(sql) {
		return nil, errors.New("the expression is not valid UTF-8")
	}
	if utf8.RuneCountInString(sql) > maxCharacters {
		return nil, fmt.Errorf("the expression is longer than %d characters", maxCharacters)
	}
	for at := span(sql, whitespace); at < len(sql); at += span(sql[at:], whitespace) {
		if len(tokens) == maxTokens {
			return nil, fmt.Errorf("the expression has more than %d tokens", maxTokens)
		}
		size, leaf, err := scan(sql[at:])
		if err != nil {
			return nil, errorAt(sql, at, err)
		}
		tokens = append(tokens, token{sql[at : at+size], at, leaf})
		at += size
	}
	return append(tokens, token{at: len(sql)}), nil
}

func errorAt(sql string, at int, err error) error {
	return fmt.Errorf("at character %d: %w", utf8.RuneCountInString(sql[:at])+1, err)
}

// span returns the length of the longest prefix of s that consists of characters in set.
func span(s, set string) int { return len(s) - len(strings.TrimLeft(s, set)) }

// scan reads the longest token at the start of s.
func scan(s string) (size int, leaf *node, err error) {
	switch {
	case s[0] == '\'' || s[0] == '"':
		content, size, err := scanQuoted(s, s[0])
		return size, literal(value{kind: text, bytes: []byte(content)}), err
	case s[0] == '[':
		name, size, err := scanQuoted(s, ']')
		if err == nil && strings.ContainsFunc(name, isControl) {
			err = errors.New("a name contains a control character")
		}
		return size, identifier(applicationProperty(name)), err
	case span(s[:1], digits) == 1:
		return scanNumber(s)
	case span(s[:1], letters) == 1:
		return scanWord(s)
	}
	for _, op := range operators {
		if strings.HasPrefix(s, op) {
			return len(op), nil, nil
		}
	}
	return 0, nil, fmt.Errorf("unexpected character %.1q", s)
}

func isControl(r rune) bool { return r < ' ' || r == 0x7f }

// scanQuoted reads from the delimiter s[0] to closing. Between them, both delimiters are doubled.
func scanQuoted(s string, closing byte) (content string, size int, err error) {
	var b []byte
	for i := 1; i < len(s); i++ {
		switch c := s[i]; {
		case c != s[0] && c != closing:
		case i+1 < len(s) && s[i+1] == c:
			i++
		case c == closing:
			return string(b), i + 1, nil
		default:
			return "", 0, fmt.Errorf("%c inside a name must be doubled", c)
		}
		b = append(b, s[i])
	}
	return "", 0, fmt.Errorf("the closing %c is missing", closing)
}

// scanNumber reads a binary such as 0x0AFF, an integer, or a float such as 1.5 or 1.5E-3.
func scanNumber(s string) (size int, leaf *node, err error) {
	if rest, ok := strings.CutPrefix(s, "0x"); ok {
		if size = span(rest, digits+"ABCDEF") &^ 1; size > 0 {
			b, err := hex.DecodeString(rest[:size])
			return 2 + size, literal(value{kind: text, bytes: b}), err
		}
	}
	size = span(s, digits)
	// extend continues the number after prefix if digits follow it.
	extend := func(prefix string) bool {
		rest, ok := strings.CutPrefix(s[size:], prefix)
		if ok = ok && span(rest, digits) > 0; ok {
			size += len(prefix) + span(rest, digits)
		}
		return ok
	}
	if extend(".") {
		_ = extend("E") || extend("E+") || extend("E-")
	} else if n, err := strconv.ParseUint(s[:size], 10, 64); err == nil {
		return size, literal(unsigned(n)), nil
	}
	f, err := strconv.ParseFloat(s[:size], 64)
	if err != nil {
		return 0, nil, errors.New("the number is too large")
	}
	return size, literal(finite(f)), nil
}

// wordSize returns the length of the name at the start of s, or 0.
func wordSize(s string) int {
	if span(s, letters) == 0 {
		return 0
	}
	return span(s, letters+digits+"_")
}

// scanWord reads a keyword, or an identifier with or without a section.
func scanWord(s string) (size int, leaf *node, err error) {
	// RabbitMQ allows hyphens in the name of a section, so x-p.to is no subtraction.
	section := s[:span(s, letters+"_-")]
	if rest, ok := strings.CutPrefix(s[len(section):], "."); ok && wordSize(rest) > 0 {
		name := rest[:wordSize(rest)]
		f, err := qualified(section, name)
		return len(section) + 1 + len(name), identifier(f), err
	}
	word := s[:wordSize(s)]
	switch upper := strings.ToUpper(word); {
	case word == "TRUE" || word == "FALSE":
		return len(word), literal(truth(word == "TRUE")), nil
	case slices.Contains(keywords[:], word):
		return len(word), nil, nil
	case slices.Contains(keywords[:], upper):
		return 0, nil, fmt.Errorf("write %s for the keyword, or [%s] for an application property", upper, word)
	case slices.Contains(reserved[:], upper):
		return 0, nil, fmt.Errorf("%s is not supported; write [%s] for an application property", upper, word)
	}
	return len(word), identifier(applicationProperty(word)), nil
}

// qualified resolves the identifier section.name.
func qualified(section, name string) (field, error) {
	switch section {
	case "a", "application_properties":
		return applicationProperty(name), nil
	case "h", "header":
		if name == "priority" {
			return field{section: amqp10.SectionHeader, position: amqp10.HeaderPriority}, nil
		}
	case "p", "properties":
		if at := propertyNamed(strings.ReplaceAll(name, "_", "-")); at >= 0 {
			return field{section: amqp10.SectionProperties, position: at}, nil
		}
	}
	return field{}, fmt.Errorf("unsupported field %.64q", section+"."+name)
}
