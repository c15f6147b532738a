package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/service/link"
)

// This file translates the static shovels of advanced.config to the JSON of a dynamic shovel. It checks the structure
// of the terms, and package link checks the values. No message may quote a string, because it could be a URI.

// shovelTerms is the value of the setting shovels of the application rabbitmq_shovel.
type shovelTerms struct {
	file string
	term any // nil if there is none
}

// takeShovels keeps the static shovels for finishLinks, and returns the application's other settings.
func (l *loader) takeShovels(file string, settings list) (others list) {
	for _, s := range settings {
		switch key, value, _ := pair(s); key {
		case "shovels":
			l.shovels = shovelTerms{file, value}
		case "defaults":
			l.note("%s: the defaults of %s are ignored: RabbitMQ does not apply them either; set the keys in each shovel",
				file, ShovelPlugin)
		default:
			others = append(others, s)
		}
	}
	return others
}

// staticShovels returns the shovels that can run. Each other shovel is a Problem instead of an error, because earlier
// releases ignored the section and started.
func (l *loader) staticShovels() (valid []link.Static) {
	const fix = "correct or remove it, and restart the node"
	file := l.shovels.file
	terms, isList := l.shovels.term.(list)
	if !isList && l.shovels.term != nil {
		l.problem(file, "no static shovel runs: shovels must be a list of {name, [settings]}", fix)
	}
	seen := map[string]bool{}
	for n, term := range terms {
		name, settings, ok := atomPair(term)
		if !ok || name == "" {
			l.problem(file, fmt.Sprintf("static shovel number %d does not run: it must be {name, [settings]}, "+
				"where the name is an atom", n+1), fix)
			continue
		}
		t := shovelTranslator{decoder: &l.options.Decoder, definition: jsonObject{}}
		s, err := t.translate(name, settings)
		if seen[name] {
			err = errors.New("an earlier shovel has that name")
		}
		seen[name] = true
		if err != nil {
			l.problem(file, fmt.Sprintf("static shovel '%s' does not run: %v", name, err), fix)
			continue
		}
		for _, text := range t.warnings {
			l.warn("%s: static shovel '%s': %s", file, name, text)
		}
		valid = append(valid, s)
	}
	return valid
}

// shovelTranslator translates one static shovel.
type shovelTranslator struct {
	decoder    *Decoder
	definition jsonObject
	sections   []*section
	// paths holds pairs of a key of the definition and the key in the file, so that errors can name the latter.
	paths    []string
	warnings []string
	err      error // the first error; later ones often follow from it
}

func (t *shovelTranslator) fail(path, format string, args ...any) {
	if t.err == nil {
		t.err = errors.New(path + " " + fmt.Sprintf(format, args...))
	}
}

func (t *shovelTranslator) translate(name string, settings any) (link.Static, error) {
	top := t.section("", settings)
	if top.has("source") || !top.has("sources") && !top.has("destinations") {
		t.readCurrent(top)
	} else {
		t.readLegacy(top)
	}
	t.copy(top, "ack_mode", "ack-mode", t.ackMode)
	t.copy(top, "reconnect_delay", "reconnect-delay", t.seconds)
	if t.err != nil {
		return link.Static{}, t.err
	}
	for _, s := range t.sections {
		for _, key := range s.unread {
			t.warnings = append(t.warnings, s.pathOf(key)+" is ignored: the key is unknown or in the wrong list")
		}
	}
	definition, err := json.Marshal(t.definition)
	if err != nil {
		return link.Static{}, err
	}
	s := link.Static{Name: name, Definition: definition}
	if err := s.Check(); err != nil {
		return link.Static{}, errors.New(strings.NewReplacer(t.paths...).Replace(err.Error()))
	}
	return s, nil
}

// readCurrent reads the syntax of RabbitMQ 3.7 and later.
func (t *shovelTranslator) readCurrent(top *section) {
	source, dest := t.child(top, "source"), t.child(top, "destination")
	t.copy(source, "protocol", "src-protocol", t.protocol)
	t.copy(dest, "protocol", "dest-protocol", t.protocol)
	t.copy(dest, "unroutable", "dest-unroutable", t.scalar)
	if t.definition["src-protocol"] == "amqp10" {
		t.readAddress(source, "source_address", "src")
		t.readLimits(source)
	} else {
		t.readEnd(source, "uris", "src", t.uris)
		t.readConsumer(source)
		t.copy(source, "consumer_args", "src-consumer-args", t.table)
	}
	if t.definition["dest-protocol"] == "amqp10" {
		t.readAddress(dest, "target_address", "dest")
		t.readHeaderFlags(dest)
		t.copy(dest, "properties", "dest-properties", t.pairs)
		t.copy(dest, "application_properties", "dest-application-properties", t.pairs)
		t.copy(dest, "message_annotations", "dest-message-annotations", t.pairs)
		return
	}
	t.readEnd(dest, "uris", "dest", t.uris)
	t.readPublisher(dest)
	t.copy(dest, "dest_exchange", "dest-exchange", t.scalar) // the protocol local has these two keys
	t.copy(dest, "dest_routing_key", "dest-exchange-key", t.scalar)
	// RabbitMQ ignores the destination's queue, so it must not override the keys that RabbitMQ follows.
	if t.definition["dest-exchange"] == nil && t.definition["dest-exchange-key"] == nil {
		t.copy(dest, "queue", "dest-queue", t.destinationQueue)
	}
	dest.take("queue")
}

// readLegacy reads the older syntax, in which only the brokers and the declarations have a list for each end.
func (t *shovelTranslator) readLegacy(top *section) {
	for _, end := range [][2]string{{"sources", "src"}, {"destinations", "dest"}} {
		if s := t.child(top, end[0]); s.has("brokers") {
			t.readEnd(s, "brokers", end[1], t.uris)
		} else {
			t.readEnd(s, "broker", end[1], t.scalar)
		}
	}
	t.readConsumer(top)
	t.readPublisher(top)
	t.copy(top, "unroutable", "dest-unroutable", t.scalar)
}

func (t *shovelTranslator) readEnd(s *section, uriKey, prefix string, uris conversion) {
	t.require(s, uriKey)
	t.copy(s, uriKey, prefix+"-uri", uris)
	t.copy(s, "declarations", prefix+"-declarations", t.declarations)
}

// readAddress reads an end whose protocol is amqp10.
func (t *shovelTranslator) readAddress(s *section, addressKey, prefix string) {
	t.require(s, "uris")
	t.copy(s, "uris", prefix+"-uri", t.uris)
	t.require(s, addressKey)
	t.copy(s, addressKey, prefix+"-address", t.scalar)
}

func (t *shovelTranslator) readLimits(s *section) {
	t.copy(s, "prefetch_count", "src-prefetch-count", t.scalar)
	t.copy(s, "delete_after", "src-delete-after", t.scalar)
}

func (t *shovelTranslator) readHeaderFlags(s *section) {
	t.copy(s, "add_forward_headers", "dest-add-forward-headers", t.scalar)
	t.copy(s, "add_timestamp_header", "dest-add-timestamp-header", t.scalar)
}

func (t *shovelTranslator) readConsumer(s *section) {
	t.require(s, "queue")
	t.copy(s, "queue", "src-queue", t.scalar)
	t.readLimits(s)
	declarations, _ := t.definition["src-declarations"].([]jsonObject)
	if t.definition["src-queue"] == "" &&
		!slices.ContainsFunc(declarations, func(d jsonObject) bool { return d["method"] == "queue.declare" }) {
		t.fail(s.pathOf("queue"), "is empty, so the source's declarations must have a 'queue.declare'")
	}
}

func (t *shovelTranslator) readPublisher(s *section) {
	t.copy(s, "publish_properties", "dest-publish-properties", t.properties)
	t.readHeaderFlags(s)
	if s.has("publish_fields") {
		fields := t.child(s, "publish_fields")
		t.copy(fields, "exchange", "dest-exchange", t.scalar)
		t.copy(fields, "routing_key", "dest-exchange-key", t.scalar)
		for _, key := range []string{"mandatory", "immediate", "ticket"} { // a link sets these itself
			fields.take(key)
		}
		if len(fields.unread) > 0 { // a misspelled key would send the messages elsewhere
			t.fail(fields.pathOf(fields.unread[0]), "is not supported; use exchange and routing_key")
		}
	}
}

// conversion returns the JSON value of the term at a path. It reports an invalid term with shovelTranslator.fail.
type conversion func(path string, term any) any

// copy converts the value of key, if s has it, and stores it in the definition under the key to.
func (t *shovelTranslator) copy(s *section, key, to string, convert conversion) {
	term := s.take(key)
	if term == nil {
		return
	}
	if value := convert(s.pathOf(key), term); value != nil {
		t.definition[to] = value
		t.paths = append([]string{to, s.pathOf(key)}, t.paths...) // dest-exchange-key must precede dest-exchange
	}
}

func (t *shovelTranslator) require(s *section, key string) {
	if !s.has(key) {
		t.fail(s.pathOf(key), "is missing")
	}
}

// section is a property list.
type section struct {
	path   string
	values map[string]any
	unread []string // the keys that take has not been called with, in the file's order
}

func (t *shovelTranslator) section(path string, term any) *section {
	s := &section{path: path, values: map[string]any{}}
	t.sections = append(t.sections, s)
	terms, ok := term.(list)
	for _, term := range terms {
		key, value, isPair := atomPair(expandFlag(term))
		if ok = ok && isPair; s.has(key) && isPair {
			t.fail(s.pathOf(key), "is set more than once")
		}
		s.values[key], s.unread = value, append(s.unread, key)
	}
	if !ok {
		t.fail(cmp.Or(path, "its settings"), "must be a list of {key, value}")
	}
	return s
}

// child returns the section that is the value of a required key.
func (t *shovelTranslator) child(s *section, key string) *section {
	t.require(s, key)
	return t.section(s.pathOf(key), s.take(key))
}

func (s *section) has(key string) bool { return s.values[key] != nil }

// take returns the value of key, or nil.
func (s *section) take(key string) any {
	s.unread = slices.DeleteFunc(s.unread, func(k string) bool { return k == key })
	return s.values[key]
}

func (s *section) pathOf(key string) string { return strings.TrimPrefix(s.path+"."+key, ".") }

// atomPair is like pair, but the key must be an atom.
func atomPair(term any) (key string, value any, ok bool) {
	if key, value, ok = pair(term); ok {
		_, ok = term.(tuple)[0].(atom)
	}
	return key, value, ok
}
