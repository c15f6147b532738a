package config

import (
	"os"
	"regexp"
	"strings"
	"unicode"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// readEnvFile reads the NAME=VALUE lines of rabbitmq-env.conf, which is a shell script. Variables
// in the real environment take precedence.
func (l *loader) readEnvFile(root string) {
	name, text := l.readOptional("CONF_ENV_FILE", root, "rabbitmq-env.conf")
	s := script{environ: l.variables, set: map[string]string{}}
	lines := strings.Split(lineEnds.Replace(text), "\n")
	for n := 0; n < len(lines); n++ {
		line, number := strings.TrimSpace(lines[n]), n+1
		for strings.HasSuffix(line, `\`) && n+1 < len(lines) {
			n++
			line = strings.TrimSuffix(line, `\`) + strings.TrimSpace(lines[n])
		}
		if line == "" || line[0] == '#' {
			continue
		}
		variable, value, ok := s.assignment(line)
		if !ok {
			l.warn("%s:%d: line is ignored: only unconditional NAME=VALUE assignments with known values are "+
				"supported", name, number)
			continue
		}
		l.assigned = append(l.assigned, variable+"="+value)
		s.expanded = without(s.expanded, []string{variable}) // X=${X:-default} is no use of X
		short := strings.TrimPrefix(variable, "RABBITMQ_")
		if _, set := l.environ[short]; !set && value != "" {
			l.environ[short] = value
		}
	}
	l.expanded = s.expanded
}

// script is the state of a partial shell interpreter while it reads rabbitmq-env.conf.
type script struct {
	environ  []string          // NAME=VALUE
	set      map[string]string // variables that the script has assigned
	expanded []string          // variables that the script has read
	depth    int               // nesting of if, case and loops, whose bodies are skipped
}

var (
	assignmentPattern = lazyregexp.New(`^(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)=(.*)$`)
	blockPattern      = lazyregexp.New(`^(if|case|for|while|until|fi|esac|done)\b`)
	expansionPattern  = lazyregexp.New("^(?:\\$\\{(\\w+)(?::?-([^${}`]*))?\\}|\\$(\\w+)|\\$\\(([^()]*)\\)|`([^`]*)`)")
)

// assignment interprets a line. ok is false unless the line is an unconditional assignment whose
// value can be determined.
func (s *script) assignment(line string) (name, value string, ok bool) {
	if word := blockPattern().FindString(line); word != "" {
		if strings.Contains("fi esac done", word) {
			s.depth--
		} else if !regexp.MustCompile(`\b(fi|esac|done)\s*;?$`).MatchString(line) {
			s.depth++
		}
		return "", "", false
	}
	m := assignmentPattern().FindStringSubmatch(line)
	if m == nil || s.depth > 0 {
		return "", "", false
	}
	if value, ok = s.value(m[2]); ok {
		s.set[m[1]] = value
	}
	return m[1], value, ok
}

// value evaluates a shell word: it removes quotes and comments and expands variables. It returns
// false if the value cannot be determined without running the script.
func (s *script) value(text string) (string, bool) {
	var value strings.Builder
	quote, before := byte(0), byte(' ')
	for n := 0; n < len(text); n++ {
		c := text[n]
		switch {
		case c == quote && quote != 0:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case quote == 0 && (c == ';' || c == '#' && unicode.IsSpace(rune(before))):
			return strings.TrimSpace(value.String()), true
		case c == '\\' && n+1 < len(text) &&
			(quote == 0 || quote == '"' && strings.IndexByte("$`\"\\", text[n+1]) >= 0):
			n++
			value.WriteByte(text[n])
		case quote != '\'' && (c == '$' || c == '`'):
			m := expansionPattern().FindStringSubmatch(text[n:])
			if m == nil {
				return "", false
			}
			known, ok := s.expand(m)
			if !ok {
				return "", false
			}
			value.WriteString(known)
			n += len(m[0]) - 1
		default:
			value.WriteByte(c)
		}
		before = c
	}
	return strings.TrimSpace(value.String()), quote == 0
}

// expand evaluates a match of expansionPattern: ${NAME}, ${NAME:-DEFAULT}, $NAME, or a command
// substitution that runs hostname.
func (s *script) expand(m []string) (string, bool) {
	if command := strings.TrimSpace(m[4] + m[5]); command != "" {
		host, err := os.Hostname()
		if command == "hostname -s" {
			host, _, _ = strings.Cut(host, ".")
		}
		return host, err == nil && (command == "hostname" || command == "hostname -s")
	}
	name := m[1] + m[3]
	s.expanded = append(s.expanded, name)
	if value, ok := s.set[name]; ok && value != "" {
		return value, true
	}
	for _, v := range s.environ {
		if value, ok := strings.CutPrefix(v, name+"="); ok && value != "" {
			return value, true
		}
	}
	if name == "HOSTNAME" { // RabbitMQ's scripts set it
		host, err := os.Hostname()
		return host, err == nil
	}
	return m[2], strings.Contains(m[0], "-")
}
