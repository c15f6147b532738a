package config

import (
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/units"
)

// This file has the conversions of a shovelTranslator.

type jsonObject = map[string]any

// scalar converts a string, a binary, an encrypted value, a number or an atom.
func (t *shovelTranslator) scalar(path string, term any) any {
	if tag, inner, _ := atomPair(term); tag == "encrypted" {
		text, _ := scalar(inner)
		s := Setting{Value: encryptedPrefix + text}
		if err := t.decoder.decrypt(&s); err != nil {
			t.fail(path, "cannot be decrypted: %s", strings.TrimPrefix(err.Error(), s.errorf("").Error()))
		}
		return s.Value
	}
	switch v := term.(type) {
	case string:
		if !utf8.ValidString(v) {
			t.fail(path, "must be valid UTF-8")
		}
		return v
	case atom:
		return atomValue(string(v))
	}
	t.fail(path, "must be a single value, not a list or a tuple")
	return nil
}

func atomValue(word string) any {
	if word == "true" || word == "false" {
		return word == "true"
	}
	if n, err := strconv.ParseInt(word, 10, 64); err == nil {
		return n
	}
	if f, err := strconv.ParseFloat(word, 64); err == nil && !math.IsInf(f, 0) && !math.IsNaN(f) {
		return json.Number(strconv.FormatFloat(f, 'e', -1, 64)) // with an exponent, 1.0 stays a float
	}
	return word
}

func (t *shovelTranslator) seconds(path string, term any) any {
	return units.Seconds.Normalize(t.scalar(path, term))
}

func (t *shovelTranslator) protocol(path string, term any) any {
	return t.oneOf(path, term, "amqp091", "amqp10", "local")
}

func (t *shovelTranslator) ackMode(path string, term any) any {
	word, _ := scalar(term)
	if word = strings.ReplaceAll(word, "-", "_"); word == "confirm" { // RabbitMQ's guide has all these spellings
		word = "on_confirm"
	}
	return strings.ReplaceAll(t.oneOf(path, word, "on_confirm", "on_publish", "no_ack"), "_", "-")
}

func (t *shovelTranslator) oneOf(path string, term any, words ...string) string {
	word, _ := scalar(term)
	if !slices.Contains(words, word) {
		t.fail(path, "must be one of %s", strings.Join(words, ", "))
	}
	return word
}

func (t *shovelTranslator) uris(path string, term any) any {
	terms, ok := term.(list)
	if !ok {
		t.fail(path, `must be a list, such as ["amqp://host"] or [{encrypted, <<"BASE64">>}]`)
	}
	all := []any{}
	for _, term := range terms {
		all = append(all, t.scalar(path, term))
	}
	return all
}

// destinationQueue converts the queue of a destination. An empty name is no queue.
func (t *shovelTranslator) destinationQueue(path string, term any) any {
	if term == "" {
		return nil
	}
	return t.scalar(path, term)
}

// declarations converts a list of AMQP methods, each a name or {name, [{field, value}]}.
func (t *shovelTranslator) declarations(path string, term any) any {
	terms, ok := term.(list)
	if !ok {
		t.fail(path, "must be a list")
	}
	all := []jsonObject{}
	for n, term := range terms {
		path, fields := path+"."+listIndex(n), any(list{})
		if name, value, ok := atomPair(term); ok {
			term, fields = name, value
		}
		method := t.oneOf(path, term, "queue.declare", "exchange.declare", "queue.bind", "exchange.bind")
		declaration := t.record(path, fields, "arguments")
		declaration["method"] = method
		all = append(all, declaration)
	}
	return all
}

func (t *shovelTranslator) properties(path string, term any) any {
	terms, _ := term.(list)
	for _, term := range terms {
		if key, value, ok := atomPair(term); ok && value == atom("undefined") {
			t.fail(path+"."+key, "is undefined, but a shovel cannot remove a property")
		}
	}
	return t.record(path, term, "headers")
}

// pairs converts the fields of an AMQP 1.0 section, whose keys are atoms or binaries.
func (t *shovelTranslator) pairs(path string, term any) any {
	terms, ok := term.(list)
	fields := jsonObject{}
	for n, term := range terms {
		key, value, isPair := pair(expandFlag(term))
		if ok = ok && isPair; ok {
			fields[key] = t.scalar(path+"."+listIndex(n), value)
		}
	}
	if !ok {
		t.fail(path, "must be a list of {key, value}")
	}
	return fields
}

// record converts the fields of a method or of the message properties. The field tableKey is a field table.
func (t *shovelTranslator) record(path string, term any, tableKey string) jsonObject {
	s, fields := t.section(path, term), jsonObject{}
	for _, key := range slices.Clone(s.unread) {
		switch value := s.take(key); {
		case value == atom("undefined"): // the field keeps its default
		case key == tableKey:
			fields[key] = t.table(s.pathOf(key), value)
		default:
			fields[key] = t.scalar(s.pathOf(key), value)
		}
	}
	return fields
}

// table converts an AMQP field table, which is a list of {name, type, value}.
func (t *shovelTranslator) table(path string, term any) any {
	terms, ok := term.(list)
	fields := jsonObject{}
	for n, term := range terms {
		field, _ := term.(tuple)
		if ok = ok && len(field) == 3; !ok {
			break
		}
		var name string
		name, ok = field[0].(string)
		fields[name] = t.field(path+"."+listIndex(n), field[1], field[2])
	}
	if !ok {
		t.fail(path, `must be a list of {name, type, value}, such as [{<<"x-max-length">>, long, 1000}]`)
	}
	return fields
}

// field converts a value of a field table. Integers become 64 bits wide, which brokers treat as equivalent.
func (t *shovelTranslator) field(path string, kind, term any) any {
	if kind == atom("table") {
		return t.table(path, term)
	}
	if kind == atom("array") {
		return t.array(path, term)
	}
	value, valid := t.scalar(path, term), false
	switch name, _ := scalar(kind); name {
	case "longstr":
		_, valid = value.(string)
	case "bool":
		_, valid = value.(bool)
	case "byte", "unsignedbyte", "short", "unsignedshort", "signedint", "unsignedint", "long":
		_, valid = value.(int64)
	case "float", "double":
		if n, isInt := value.(int64); isInt {
			value = atomValue(strconv.FormatInt(n, 10) + ".0")
		}
		_, valid = value.(json.Number)
	default: // JSON has no such type, and a timestamp that became a number would be a stream offset
		t.fail(path, "has an unsupported type; use longstr, bool, long, double, table or array")
	}
	if !valid {
		t.fail(path, "has a value that does not match its type")
	}
	return value
}

// array converts a list of {type, value}.
func (t *shovelTranslator) array(path string, term any) any {
	terms, ok := term.(list)
	all := []any{}
	for _, term := range terms {
		kind, value, isPair := atomPair(term)
		if ok = ok && isPair; ok {
			all = append(all, t.field(path, atom(kind), value))
		}
	}
	if !ok {
		t.fail(path, "must have a list of {type, value}")
	}
	return all
}
