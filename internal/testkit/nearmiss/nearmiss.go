// Package nearmiss makes the slips of people and scripts in valid input, one at a time, for property tests: a null, an
// empty or repeated value, a misspelt name, a stray space, or a timestamp in another unit.
package nearmiss

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"unicode"
)

// Options describes the valid input.
type Options struct {
	Random *rand.Rand
	// Literal lists the members that hold names or data, in which any change has a meaning of its own.
	Literal []string
	// Nullable and Emptiable list the members for which null, or an empty value, has a meaning.
	Nullable, Emptiable []string
}

// JSON returns the near misses of an object. It returns none for "".
func (o Options) JSON(valid string) []string {
	if valid == "" {
		return nil
	}
	return o.inValue("", json.RawMessage(valid))
}

// Query returns the near misses of a URL's query.
func (o Options) Query(valid string) (all []string) {
	pairs := strings.FieldsFunc(valid, func(r rune) bool { return r == '&' })
	for i, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		misses := []string{name + "=", name + "=&" + pair}
		for _, wrong := range o.misspell(name) {
			misses = append(misses, url.QueryEscape(wrong)+"="+value)
		}
		if !slices.Contains(o.Literal, name) {
			for _, wrong := range slices.Concat(withSpace(value), inOtherUnits(value), []string{"null"}) {
				misses = append(misses, name+"="+url.QueryEscape(wrong))
			}
		}
		all = append(all, replacing(pairs, i, misses, "%s", "&")...)
	}
	return all
}

// inValue returns the near misses of the value of a member.
func (o Options) inValue(name string, valid json.RawMessage) (all []string) {
	var members map[string]json.RawMessage
	var items []json.RawMessage
	var text string
	switch {
	case slices.Contains(o.Literal, name):
	case json.Unmarshal(valid, &members) == nil:
		if all = o.inObject(members); name != "" && !slices.Contains(o.Emptiable, name) {
			all = append(all, "{}")
		}
	case json.Unmarshal(valid, &items) == nil:
		var texts []string
		for _, item := range items {
			texts = append(texts, string(item))
		}
		for i, item := range items {
			all = append(all, replacing(texts, i, append(o.inValue(name, item), "null"), "[%s]", ",")...)
		}
		if !slices.Contains(o.Emptiable, name) {
			all = append(all, "[]")
		}
	case json.Unmarshal(valid, &text) == nil:
		for _, wrong := range withSpace(text) {
			all = append(all, fmt.Sprintf("%q", wrong))
		}
		if !slices.Contains(o.Emptiable, name) {
			all = append(all, `""`)
		}
	default:
		all = append(inOtherUnits(string(valid)), `""`)
	}
	return all
}

func (o Options) inObject(members map[string]json.RawMessage) (all []string) {
	names, pair := slices.Sorted(maps.Keys(members)), func(name, value string) string {
		return fmt.Sprintf("%q:%s", name, value)
	}
	var pairs []string
	for _, name := range names {
		pairs = append(pairs, pair(name, string(members[name])))
	}
	for i, name := range names {
		misses := []string{pairs[i] + "," + pair(name, "null")}
		if !slices.Contains(o.Nullable, name) {
			misses = append(misses, pair(name, "null"))
		}
		for _, wrong := range o.misspell(name) {
			misses = append(misses, pair(wrong, string(members[name])))
		}
		for _, wrong := range o.inValue(name, members[name]) {
			misses = append(misses, pair(name, wrong))
		}
		all = append(all, replacing(pairs, i, misses, "{%s}", ",")...)
	}
	return all
}

// replacing joins parts once for each replacement of part i.
func replacing(parts []string, i int, replacements []string, format, separator string) (all []string) {
	for _, r := range replacements {
		changed := slices.Concat(parts[:i], []string{r}, parts[i+1:])
		all = append(all, fmt.Sprintf(format, strings.Join(changed, separator)))
	}
	return all
}

func (o Options) misspell(name string) []string {
	i := o.Random.IntN(len(name))
	return []string{name[:i] + name[i+1:], strings.ToUpper(name[:1]) + name[1:], name + " "}
}

// withSpace inserts a space at each place that is not within a word or a number.
func withSpace(text string) (all []string) {
	for i := range len(text) + 1 {
		if i > 0 && i < len(text) {
			a, b := rune(text[i-1]), rune(text[i])
			if unicode.IsDigit(a) && unicode.IsDigit(b) || unicode.IsLetter(a) && unicode.IsLetter(b) {
				continue
			}
		}
		all = append(all, text[:i]+" "+text[i:])
	}
	return all
}

// inOtherUnits returns a time in Unix milliseconds in seconds and microseconds, and nothing for any other text.
func inOtherUnits(text string) []string {
	if len(text) != len("1000000000000") || strings.Trim(text, "0123456789") != "" {
		return nil
	}
	return []string{text[:len(text)-3], text + "000"}
}
