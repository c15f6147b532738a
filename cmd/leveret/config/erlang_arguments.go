package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// argumentVariables hold arguments for the Erlang VM. Only the first two can set keys.
var argumentVariables = []string{"SERVER_START_ARGS", "SERVER_ADDITIONAL_ERL_ARGS", "SERVER_ERL_ARGS"}

const clusterTLSFix = "set cluster.tls.certfile, cluster.tls.keyfile and cluster.tls.cacertfile on all nodes, or " +
	"remove -proto_dist"

// readArguments converts the Erlang VM arguments that Compose files often contain: -APPLICATION
// KEY VALUE [KEY VALUE ...], where each value is an Erlang term.
func (l *loader) readArguments() (all []Setting) {
	for _, name := range argumentVariables[:2] {
		c := l.converter(variableSetting(name, "", "").Origin)
		words, complete := argumentWords(l.environ[name])
		if !complete {
			l.fail(fmt.Errorf("%s: a quote or a bracket is not closed", c.origin))
			continue
		}
		others := false
		for len(words) > 0 {
			end := 1 + slices.IndexFunc(append(words[1:len(words):len(words)], "-end"), isFlag)
			application, values := strings.TrimPrefix(words[0], "-"), words[1:end]
			prefix, known := applications[application]
			settings := c.argumentTerms(values, known)
			if known {
				c.convertAll(prefix, settings)
			} else {
				c.kernelInterface(application, settings)
				l.checkApplication(c.origin, application, settings)
			}
			words, others = words[end:], others || !known
		}
		all = append(all, l.converted(c)...)
		if others {
			l.note("environment variable RABBITMQ_%s: Erlang VM arguments are ignored", name)
		}
	}
	return all
}

// isFlag reports whether a word is a flag, and not a negative number.
func isFlag(word string) bool {
	return len(word) > 1 && (word[0] == '+' || word[0] == '-' && word[1] > '9')
}

// argumentTerms returns KEY VALUE words as a list of {key, value}. If strict is set, it reports what it cannot read.
func (c *termConverter) argumentTerms(words []string, strict bool) (settings list) {
	for pair := range slices.Chunk(words, 2) {
		key := unquote(pair[0])
		if len(pair) == 1 {
			if strict { // do not name the word: it may be the rest of a password
				c.invalid("the last key of an application", "be followed by one value")
			}
			break
		}
		value, ok := argumentTerm(pair[1])
		if !ok && strict {
			c.invalid(key, `be an Erlang term, such as 10, "text" or [<<"name">>]`)
			continue
		}
		if value == "undefined" && !slices.Contains(emptyIsNotDefault, key) { // a password stays text
			value = atom("undefined")
		}
		settings = append(settings, tuple{atom(key), value})
	}
	return settings
}

// argumentTerm parses a value. It also accepts text such as a path, and a term in a shell's quotes.
func argumentTerm(word string) (value any, ok bool) {
	if inner := unquote(word); inner != word && strings.IndexAny(strings.TrimSpace(inner), `[{<"'`) == 0 {
		if term, err := parseTerms(inner + "."); err == nil {
			return term, true
		}
	}
	if term, err := parseTerms(word + "."); err == nil {
		return term, true
	}
	hasEscapes := strings.Contains(word, `\`) && strings.ContainsAny(word, `"'`) // their meaning is ambiguous
	return quotedPart().ReplaceAllString(word, "$1$2"), strings.IndexAny(word, `[{<`) != 0 && !hasEscapes
}

// quotedPart matches the quotes in a word such as "/etc/my broker"/definitions.json.
var quotedPart = lazyregexp.New(`"([^"]*)"|'([^']*)'`)

// unquote removes a pair of quotes around a word.
func unquote(word string) string {
	if n := len(word) - 1; n > 0 && word[0] == word[n] && (word[0] == '"' || word[0] == '\'') {
		return word[1:n]
	}
	return word
}

// argumentWords splits text at white space outside quotes and brackets, up to a comment. It keeps the quotes, which
// belong to the terms. complete is false if a quote or a bracket stays open.
func argumentWords(text string) (words []string, complete bool) {
	text = strings.TrimSpace(text)
	if inner := unquote(text); isFlag(inner) { // Compose's NAME="VALUE" and Docker's --env-file keep these quotes
		text = inner
	}
	start, quote, depth, escaped := -1, rune(0), 0, false
	for n, c := range text + " " {
		switch {
		case escaped && n < len(text):
			escaped = false
		case c == '\\':
			escaped = true
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'':
			quote = c
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		case c == '#' && start < 0 && !strings.HasPrefix(text[n:], "#{"):
			return words, true
		case unicode.IsSpace(c) && depth <= 0:
			if start >= 0 {
				words = append(words, text[start:n])
			}
			start, depth = -1, 0
			continue
		}
		if start < 0 {
			start = n
		}
	}
	return words, start < 0
}

// erlangArgument returns the value of an Erlang argument such as -setcookie, or "".
func (l *loader) erlangArgument(flag string) string {
	for _, name := range []string{"SERVER_ADDITIONAL_ERL_ARGS", "SERVER_START_ARGS", "CTL_ERL_ARGS"} {
		if value := l.argumentIn(name, flag); value != "" {
			return value
		}
	}
	return ""
}

func (l *loader) argumentIn(variable, flag string) string {
	words, _ := argumentWords(l.environ[variable]) // readArguments reports the error
	if at := slices.Index(words, flag); at >= 0 && at+1 < len(words) {
		return unquote(words[at+1])
	}
	return ""
}

// checkArguments reports the protections among the Erlang arguments that set no key.
func (l *loader) checkArguments() {
	for _, name := range []string{"SERVER_ADDITIONAL_ERL_ARGS", "SERVER_START_ARGS", "CTL_ERL_ARGS"} {
		if protocol := l.argumentIn(name, "-proto_dist"); strings.HasSuffix(protocol, "_tls") &&
			l.options.Peers.TLS.CertFile == "" {
			l.unprotected(interNodePort, variableSetting(name, "", "").Origin,
				"-proto_dist "+protocol+" is ignored: the nodes have no certificates to verify", clusterTLSFix)
			break
		}
	}
	l.checkUnreadArguments("environment", "RABBITMQ_SERVER_ERL_ARGS is ignored",
		"move the setting to RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", l.environ["SERVER_ERL_ARGS"])
}
