package config

import (
	"fmt"
	"slices"
	"strings"
)

// Class says why a setting is ignored, and thereby how the node reports it.
type Class int

const (
	// Internal settings tune Erlang or RabbitMQ internals, or ask for what Leveret always does. The
	// node logs a warning, which does not fail the doctor.
	Internal Class = iota + 1
	// Missing settings belong to a plugin or feature that Leveret does not have. The node logs a
	// warning, which the doctor reports.
	Missing
	// Protection settings ask for a protection that Leveret cannot give. Each is a Problem, and keeps
	// closed what it protects; see scopeOf.
	Protection
)

// Problem is a setting that is not in effect although the operator may rely on it. The node still
// starts, but it logs an error and fails the doctor.
type Problem struct {
	Origin string // where the setting is, such as "rabbitmq.conf:12"
	Text   string // names the setting and the consequence
	Fix    string // the next step
}

// String returns the problem as one log line.
func (p Problem) String() string { return p.Origin + ": " + p.Text + "; " + p.Fix }

// internal returns keys of class Internal. A name may list alternatives in braces, such as {a,b}.
func internal(reason string, names ...string) []key {
	return expandKeys(key{class: Internal, ignoreReason: reason}, names)
}

// missing returns keys of class Missing.
func missing(reason string, names ...string) []key {
	return expandKeys(key{class: Missing, ignoreReason: reason}, names)
}

// protection returns keys of class Protection. The harmless values ask for no protection, so they
// are reported like a key of class Internal.
func protection(reason, fix string, harmless []string, names ...string) []key {
	return expandKeys(key{class: Protection, ignoreReason: reason, fix: fix, harmless: harmless}, names)
}

// harmlessWith adds to keys the values that ask for what Leveret always does.
func harmlessWith(keys []key, values ...string) []key {
	for n := range keys {
		keys[n].harmless = values
	}
	return keys
}

func expandKeys(k key, names []string) (all []key) {
	for _, name := range names {
		for _, k.name = range expandBraces(name) {
			all = append(all, k)
		}
	}
	return all
}

// lenient marks keys that never prevent a start. An invalid value is then a
// Problem instead of an error, and the default applies. The setters must not store a value that
// they reject.
func lenient(keys ...key) []key {
	for n := range keys {
		keys[n].lenient = true
	}
	return keys
}

// problem records a Problem.
func (l *loader) problem(origin, text, fix string) {
	l.options.Problems = append(l.options.Problems, Problem{origin, text, fix})
}

// note records a warning about a setting of class Internal.
func (l *loader) note(format string, args ...any) {
	l.warn(format, args...)
	l.options.harmless = append(l.options.harmless, fmt.Sprintf(format, args...))
}

// ActionableWarnings returns the warnings, except those about settings of class Internal.
func (o *Options) ActionableWarnings() []string {
	return slices.DeleteFunc(slices.Clone(o.Warnings), func(w string) bool { return slices.Contains(o.harmless, w) })
}

// ignore reports a setting that the ignored key k describes.
func (l *loader) ignore(k key, s Setting) {
	switch {
	case k.class == Internal:
		l.note("%s: %s is ignored: %s", s.Origin, s.Key, k.ignoreReason)
	case slices.Contains(k.harmless, s.Value):
		l.note("%s: %s is ignored: Leveret always behaves as with the value %s", s.Origin, s.Key, s.Value)
	case k.class == Protection:
		l.unprotected(scopeOf(s.Key), s.Origin, s.Key+" is ignored: "+k.ignoreReason, k.fix)
	default:
		l.warn("%s: %s is ignored: %s", s.Origin, s.Key, k.ignoreReason)
	}
}

// reject reports that a setting has an invalid value.
func (l *loader) reject(k key, s Setting, err error) {
	if !k.lenient {
		l.fail(err)
		return
	}
	cause, consequence := strings.TrimPrefix(err.Error(), s.errorf("").Error()), scope("the default applies")
	closes := true
	switch {
	case k.invalid != nil:
		*k.invalid, consequence = true, listenersClosed
	case k.guards:
		consequence = scopeOf(s.Key)
	case isStreamListenerKey(s.Key): // its setter has added no listener
		consequence = "the listener stays closed"
	default:
		closes = false
	}
	l.problem(s.Origin, s.Key+" is invalid, so "+string(consequence)+": "+cause, "correct or remove the setting")
	if closes {
		l.close(consequence)
	}
}

// Ignored describes a setting that Leveret accepts and ignores.
type Ignored struct {
	Name     string // a placeholder is in upper case, and * stands for all keys below a prefix
	Class    Class
	Reason   string   // for class Protection, also what stays closed
	Fix      string   // only for class Protection
	Harmless []string // the values that ask for what Leveret always does
}

// IgnoredKeys returns the ignored keys of rabbitmq.conf.
func IgnoredKeys() []Ignored {
	o := Default()
	return describe("", keys(&o))
}

// IgnoredVariables returns the ignored environment variables.
func IgnoredVariables() []Ignored { return describe("", ignoredVariables()) }

// IgnoredPlugins returns RabbitMQ's plugins that enabled_plugins can list without any effect.
func IgnoredPlugins() []Ignored { return describe("plugin ", ignoredPlugins()) }

func describe(kind string, keys []key) (all []Ignored) {
	for _, k := range keys {
		if k.set != nil {
			continue
		}
		words := splitKey(k.name)
		for n, word := range words {
			if name, isPlaceholder := strings.CutPrefix(word, "$"); isPlaceholder {
				words[n] = strings.ToUpper(name)
			}
		}
		if k.class == Protection {
			k.ignoreReason += ", so " + string(scopeOf(kind+k.name))
		}
		all = append(all, Ignored{strings.Join(words, "."), k.class, k.ignoreReason, k.fix, k.harmless})
	}
	return all
}
