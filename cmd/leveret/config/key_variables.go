package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/spelling"
)

// This file reads the LEVERET_* variables, each of which sets one key. Other programs use that prefix too, so a
// variable counts only if it names a key, has a double underscore, or is a near miss of a key.

const (
	keyVariablePrefix = "LEVERET_"
	// CLIVariablePrefix begins the variables of the CLI tools, which set no keys.
	CLIVariablePrefix = keyVariablePrefix + "CLI_"
	variableOrigin    = "environment variable "
)

// variableFor returns the name of the variable that sets key.
func variableFor(key string) string {
	name := strings.ReplaceAll(strings.Join(splitKey(key), "__"), "-", "___")
	if name == strings.ToLower(name) {
		name = strings.ToUpper(name)
	}
	return keyVariablePrefix + name
}

// keyOfVariable returns the key for a variable's name without the prefix. Users choose some words of a key, and their
// case matters. So a word with a small letter keeps its case, and all words do if the first has no capital.
func keyOfVariable(name string) string {
	words := strings.Split(strings.NewReplacer("___", "-", ".", `\.`).Replace(name), "__")
	if words[0] != strings.ToLower(words[0]) {
		for n, word := range words {
			if word == strings.ToUpper(word) {
				words[n] = strings.ToLower(word)
			}
		}
	}
	return strings.Join(words, ".")
}

func (s Setting) isKeyVariable() bool {
	return strings.HasPrefix(s.Origin, variableOrigin+keyVariablePrefix)
}

// serviceLink matches the NAME=VALUE entries that Kubernetes adds for a service, and Docker for a linked container.
var serviceLink = lazyregexp.New(`^([A-Z0-9]+_)+ENV_|^[^=]*[^_=]_(SERVICE_HOST=|SERVICE_PORT[_=]|` +
	`PORT_\d+_(TCP|UDP|SCTP)[_=]|PORT=(tcp|udp|sctp)://|NAME=/[^/]+/(?i:leveret)[^/]*$)`)

// readKeyVariables adds the settings of the LEVERET_* variables. It must run after the files are read.
func (l *loader) readKeyVariables() {
	entries := filter(slices.Concat(l.assigned, l.variables), func(entry string) bool {
		return strings.HasPrefix(entry, keyVariablePrefix) && !strings.HasPrefix(entry, CLIVariablePrefix) &&
			!serviceLink().MatchString(entry)
	})
	if len(entries) == 0 { // building the table takes half a millisecond
		return
	}
	t := newKeyTable(l.options)
	var all []Setting
	for _, entry := range entries {
		name, value, _ := strings.Cut(entry, "=")
		s := Setting{keyOfVariable(name[len(keyVariablePrefix):]), value, variableOrigin + name}
		switch {
		case !l.isMeantAsKey(t, name, s):
		case value == "": // Compose passes an unset variable like this
			l.note("%s is ignored: it is empty; for an empty value, write two single quotes", s.Origin)
		case !validKey(s.Key):
			l.fail(fmt.Errorf("%s: invalid name%s", s.Origin, t.hintFor(s)))
		case !utf8.ValidString(value):
			l.fail(s.errorf("invalid UTF-8"))
		default:
			if value == "''" {
				s.Value = ""
			}
			l.dropEmptyList(s.Key)
			all, l.options.keyVariables = append(all, s), union(l.options.keyVariables, name)
		}
	}
	l.add(all)
}

// dropEmptyList removes an earlier `LIST = none`, which would otherwise override the element that key sets.
func (l *loader) dropEmptyList(key string) {
	list := key[:max(strings.LastIndexByte(key, '.'), 0)]
	if slices.ContainsFunc(l.settings, func(s Setting) bool { return s.Key == list && s.Value == "none" }) {
		l.drop(list)
	}
}

// isMeantAsKey reports whether a variable sets a key or is a misspelled attempt to. It warns about doubtful names.
func (l *loader) isMeantAsKey(t keyTable, name string, s Setting) bool {
	k, known := t.find(s.Key)
	dotted := strings.Contains(name, "__")
	switch {
	case slices.Contains(l.expanded, name): // the user's own variable, unless it cannot be a coincidence
		return dotted && k.set != nil
	case known || dotted:
		return true
	}
	intended, isNear := t.intendedKey(s.Key)
	switch short := name[len(keyVariablePrefix):]; {
	case isNear:
	case isRabbitVariable(short) && l.environ[short] == "":
		l.note("%s is ignored: it names no configuration key; did you mean RABBITMQ_%s?", s.Origin, short)
	case intended != "":
		l.note("%s is ignored: it names no configuration key%s", s.Origin, t.hintFor(s))
	}
	return isNear
}

// variableGuesses are likely names that are too far from the right key. Ignoring them would leave guest/guest in place.
var variableGuesses = map[string]string{"default_username": "default_user", "default_password": "default_pass",
	"default_user_file": "default_user", "default_pass_file": "default_pass"}

// intendedKey returns the effective key that is most similar to name, or "". It disregards case and the kind of
// separators, which are the usual mistakes in a variable. isNear means that the similarity is no coincidence.
func (t keyTable) intendedKey(name string) (best string, isNear bool) {
	parts := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return strings.ContainsRune(`._-\`, r) })
	flat := strings.Join(parts, "_")
	if key, ok := variableGuesses[flat]; ok {
		return key, true
	}
	const near = 2
	distance := len(flat) / 3
	consider := func(k key, candidate string) {
		if k.set == nil || candidate == "" {
			return
		}
		d := spelling.Distance(flat, strings.ReplaceAll(candidate, ".", "_"), distance)
		if d > near && candidate != k.name { // a placeholder makes almost any name similar
			return
		}
		if d < distance || d == distance && (best == "" || candidate < best) {
			best, distance = candidate, d
		}
	}
	for candidate, k := range t.exact {
		consider(k, candidate)
	}
	if best != "" && distance == 0 {
		return best, true
	}
	for _, p := range t.patterns {
		consider(p.key, p.fillFromParts(parts))
	}
	return best, best != "" && distance <= near
}

// fillFromParts is like fill for a name that is also split at underscores. The first placeholder takes the spare parts.
// It returns "" if there are too few.
func (p keyPattern) fillFromParts(parts []string) string {
	spare := len(parts) - len(p.words) - strings.Count(p.name, "_")
	if spare < 0 {
		return ""
	}
	words := slices.Clone(p.words)
	for n, word := range words {
		count := 1 + strings.Count(word, "_")
		if word[0] == '$' {
			count, spare = count+spare, 0
			words[n] = strings.Join(parts[:count], "_")
		}
		parts = parts[count:]
	}
	return strings.Join(words, ".")
}

// hintFor is like hint, in the spelling of the setting's source.
func (t keyTable) hintFor(s Setting) string {
	if !s.isKeyVariable() {
		return t.hint(s.Key)
	}
	intended := commonMistakes[s.Key]
	if intended == "" {
		intended, _ = t.intendedKey(s.Key)
	}
	if intended == "" {
		return ""
	}
	return "; did you mean " + variableFor(intended) + "?"
}

// missesAccessKey reports whether an unknown setting of a plugin was probably meant to restrict access.
func (t keyTable) missesAccessKey(s Setting) bool {
	intended, isNear := t.intendedKey(s.Key)
	return resemblesAccessKey(s.Key) || isNear && resemblesAccessKey(intended)
}
