package state

import "strings"

// The keys are sorted by their bytes, so all topics that start with the same levels are adjacent. A search uses
// each topic that does not match to skip the range in which none can, and so visits about as many keys as it
// would visit nodes in a tree of levels.

// afterSlash is the byte after '/'. prefix+afterSlash is the first key after all that start with prefix+"/".
const afterSlash = "0"

// compare reports whether a topic matches a filter. If it does not, next is greater than the topic, and no topic
// between the two matches. An empty next means that no greater topic matches. The empty filter matches all topics.
func compare(filter, topic string) (matches bool, next string) {
	if filter == "" {
		return true, ""
	}
	if (filter[0] == '+' || filter[0] == '#') && strings.HasPrefix(topic, "$") {
		return false, "%"
	}
	for start := 0; ; { // topic[:start] has matched
		want, rest, moreWanted := strings.Cut(filter, "/")
		level, _, moreLevels := strings.Cut(topic[start:], "/")
		end := start + len(level)
		switch {
		case want == "#":
			return true, ""
		case want != "+" && want != level:
			return false, skipLevel(topic, start, want, moreWanted)
		case !moreLevels && (!moreWanted || rest == "#"):
			return true, ""
		case !moreLevels:
			return false, topic + "\x00"
		case !moreWanted:
			return false, topic[:end] + afterSlash
		}
		filter, start = rest, end+1
	}
}

// skipLevel returns the next candidate after a topic whose level at start is not want.
func skipLevel(topic string, start int, want string, moreWanted bool) string {
	switch rest := topic[start:]; {
	case rest < want:
		return topic[:start] + want
	case moreWanted && rest < want+"/":
		return topic[:start] + want + "/"
	case start == 0:
		return ""
	}
	return topic[:start-1] + afterSlash
}

// search calls visit, in order, for the entries from the key from on that match a filter, until visit returns
// false or *steps keys have been examined. It returns the key at which to continue, and false at the end.
func (x *index) search(filter, from string, steps *int, visit func(*entry) bool) (next string, more bool) {
	for seek := true; seek; from = next {
		seek, more = false, false
		x.probe.key = from
		x.byKey.AscendGreaterOrEqual(&x.probe, func(e *entry) bool {
			if *steps <= 0 {
				next, more = e.key, true
				return false
			}
			*steps--
			matches, candidate := compare(filter, e.key)
			if !matches {
				next, seek = candidate, candidate != ""
				return false
			}
			next, more = e.key, !visit(e)
			return !more
		})
	}
	return next, more
}
