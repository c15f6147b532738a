// Package topic checks and matches MQTT topic filters, and maps topics and filters to the routing keys and binding
// keys of a topic exchange.
package topic

import (
	"bytes"
	"errors"
	"strings"
)

// MaxBytes is the size of the longest topic name or filter, which is that of the longest routing key. The functions
// of this package do not enforce it, because a Mapping can change the size.
const MaxBytes = 255

// CheckFilter checks that a filter is not empty and that its wildcards are in valid positions.
func CheckFilter(filter string) error {
	if filter == "" {
		return errors.New("the topic filter is empty")
	}
	for more := true; more; {
		var level string
		level, filter, more = strings.Cut(filter, "/")
		switch {
		case len(level) > 1 && strings.ContainsAny(level, "+#"):
			return errors.New("a wildcard (+ or #) must be a whole level of the topic filter")
		case level == "#" && more:
			return errors.New("the wildcard # must be the last level of the topic filter")
		}
	}
	return nil
}

// Matches reports whether a valid filter matches a topic name. A filter that starts with a wildcard does not match a
// name that starts with '$'.
func Matches(filter string, name []byte) bool {
	if len(name) > 0 && name[0] == '$' && filter != "" && (filter[0] == '+' || filter[0] == '#') {
		return false
	}
	for {
		want, filterRest, filterContinues := strings.Cut(filter, "/")
		if want == "#" {
			return true
		}
		end := levelEnd(name, '/')
		if want != "+" && want != string(name[:end]) {
			return false
		}
		if end == len(name) {
			return !filterContinues || filterRest == "#" // "a/#" also matches "a"
		}
		if !filterContinues {
			return false
		}
		filter, name = filterRest, name[end+1:]
	}
}

// levelEnd returns the size of the first level or word of b.
func levelEnd(b []byte, separator byte) int {
	if i := bytes.IndexByte(b, separator); i >= 0 {
		return i
	}
	return len(b)
}

// SplitShared splits the filter of a shared subscription, "$share/GROUP/FILTER". Any other filter is returned as
// inner. The caller checks inner with CheckFilter.
func SplitShared(filter string) (group, inner string, shared bool, err error) {
	rest, shared := strings.CutPrefix(filter, "$share/")
	if !shared {
		return "", filter, false, nil
	}
	group, inner, _ = strings.Cut(rest, "/")
	switch {
	case group == "" || inner == "":
		return "", "", true, errors.New("a shared subscription must have the form $share/GROUP/FILTER")
	case strings.ContainsAny(group, "+#"):
		return "", "", true, errors.New("the group of a shared subscription must not contain + or #")
	}
	return group, inner, true, nil
}
