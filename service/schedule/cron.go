package schedule

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	cron "github.com/netresearch/go-cron"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// An accepted expression never changes its times between versions, because any node may run it. An expression that
// the library would misread is therefore still parsed, for the schedules that have it, but cronDoubt keeps it out of
// all others.

// searchYears covers the longest wait for 29 February to fall on a given day of the week.
const searchYears = 41

type cronField struct {
	name         string
	first, count int
	names        []string // of the values from first on
}

const dayField, weekdayField = "day", "weekday"

var cronFields = []cronField{{"second", 0, 60, nil}, {"minute", 0, 60, nil}, {"hour", 0, 24, nil}, {dayField, 1, 31, nil},
	{"month", 1, 12, strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")},
	{weekdayField, 0, 7, strings.Fields("sun mon tue wed thu fri sat")}}

// splitCron returns the words of an expression and their fields, or nothing unless it has five or six.
func splitCron(text string) ([]string, []cronField) {
	if words := strings.Fields(text); len(words) == 5 || len(words) == 6 {
		return words, cronFields[6-len(words):]
	}
	return nil, nil
}

// value returns the value of a number or a name, or -1.
func (f cronField) value(text string) int {
	if i := slices.Index(f.names, strings.ToLower(text)); i >= 0 {
		return f.first + i
	} else if n, err := strconv.ParseUint(text, 10, 16); err == nil {
		return int(n)
	}
	return -1
}

// parseCron parses an expression. respelled means that nodes before cluster version 8 refuse it.
func parseCron(text string) (spec *cron.SpecSchedule, respelled bool, err error) {
	if len(text) > 4*cron.MaxSpecLength { // the library checks the rest, after the names are abbreviated
		return nil, false, fmt.Errorf("expected at most %d bytes", cron.MaxSpecLength)
	}
	text = fullName().ReplaceAllStringFunc(strings.TrimSpace(text), abbreviate)
	if spec, err = parsePlainCron(text); err == nil {
		return spec, false, nil
	}
	if doubt := cronDoubt(text); doubt != nil {
		return nil, false, doubt
	}
	if text, err = respell(text); err == nil {
		spec, err = parsePlainCron(text)
	}
	return spec, true, err
}

var (
	descriptors = []string{"@hourly", "@daily", "@weekly", "@monthly", "@yearly"}
	synonyms    = map[string]string{"@midnight": "@daily", "@annually": "@yearly"}

	// The library knows only the first three letters of the names that Celery accepts.
	fullName = lazyregexp.New(`(?i)(sun|mon|tues|wednes|thurs|fri|satur)day|` +
		`january|february|march|april|june|july|august|september|october|november|december`)
	longerName = lazyregexp.New(`(?i)\b(tues|weds|thurs?|sept)\b`)
)

func abbreviate(name string) string { return name[:3] }

func parsePlainCron(text string) (*cron.SpecSchedule, error) {
	const order = "the fields are minute, hour, day, month and weekday, as in 30 2 * * MON-FRI"
	words, _ := splitCron(text)
	switch {
	case strings.Contains(text, "TZ="):
		return nil, errors.New("use the key timezone instead of a TZ= prefix")
	case strings.HasPrefix(text, "@") && !slices.Contains(descriptors, text):
		return nil, fmt.Errorf("expected five or six fields, or one of %s; for an interval, use the key every",
			strings.Join(descriptors, ", "))
	case words == nil && !strings.HasPrefix(text, "@"):
		return nil, fmt.Errorf("found %d fields; %s, with an optional second before them and no year",
			len(strings.Fields(text)), order)
	}
	text, err := rewriteSteps(text)
	if err != nil {
		return nil, err
	}
	const fields = cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow
	parser := cron.MustNewParser(fields | cron.Descriptor | cron.Extended)
	parsed, err := parser.Parse(text)
	if err != nil {
		cause, _, _ := strings.Cut(err.Error(), ": strconv.")
		if len(words) == 6 {
			cause += "; the first of six fields is the second"
		}
		return nil, fmt.Errorf("%s; %s", cause, order)
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok || countBits(spec.Second)*countBits(spec.Minute)*countBits(spec.Hour) == 0 { // Next would try every second
		return nil, errors.New("a field has no value")
	}
	return spec, nil
}

// rewriteSteps handles two steps that the library does not. It would refuse one that spans a whole field, such as */60,
// which cron and Celery accept. In a range of weekdays that passes Sunday, it would count that day twice.
func rewriteSteps(text string) (string, error) {
	words, fields := splitCron(text)
	if words == nil {
		return text, nil
	}
	for i, f := range fields {
		step, isStep := strings.CutPrefix(words[i], "*/")
		if n, _ := strconv.Atoi(step); isStep && n == f.count {
			words[i] = strconv.Itoa(f.first)
		}
	}
	f := fields[len(fields)-1]
	for part := range strings.SplitSeq(words[len(words)-1], ",") {
		span, _, hasStep := strings.Cut(part, "/")
		if from, to, _ := strings.Cut(span, "-"); hasStep && f.value(to) >= 0 && f.value(from) > f.value(to) {
			return "", errors.New("a range of weekdays with a step cannot pass Sunday; list the days instead")
		}
	}
	return strings.Join(words, " "), nil
}

// respell translates the forms of other schedulers that the library refuses.
func respell(text string) (_ string, err error) {
	if name := strings.ToLower(text); strings.HasPrefix(name, "@") {
		return cmp.Or(synonyms[name], name), nil
	}
	words, fields := splitCron(longerName().ReplaceAllStringFunc(text, abbreviate))
	if words == nil {
		return text, nil
	}
	for i, f := range fields {
		parts := strings.Split(words[i], ",")
		for k := range parts {
			if parts[k], err = f.respell(parts[k]); err != nil {
				return "", err
			}
		}
		words[i] = strings.Join(parts, ",")
	}
	return strings.Join(words, " "), nil
}

// respell translates one element of a list: Spring's 5L, or a step that leaves only the start of its range.
func (f cronField) respell(part string) (string, error) {
	if name, ok := strings.CutSuffix(strings.ToUpper(part), "L"); ok && f.name == weekdayField && f.value(name) >= 0 {
		return name + "#L", nil
	}
	span, stepText, _ := strings.Cut(part, "/")
	start, end, isRange := strings.Cut(span, "-")
	from, to, last := f.value(start), f.value(end), f.first+f.count-1
	if f.name == weekdayField {
		last = 7 // Sunday again
	}
	if start == "*" {
		from = f.first
	}
	if !isRange {
		to = last
	}
	step, _ := strconv.Atoi(stepText)
	switch {
	case min(from, to) < f.first || max(from, to) > last || step < 2:
		return part, nil
	case step > f.count && (!isRange || to-from+1 >= f.count): // Celery runs */120 every hour
		return "", fmt.Errorf("the step of %s exceeds the %d values of the field %s, where the count starts again; "+
			`for an interval, use the key every, such as "every": "2h"`, part, f.count, f.name)
	case from <= to && step > to-from, from > to && step > to+f.count-from:
		return strconv.Itoa(from), nil
	}
	return part, nil
}

var (
	spacedOperator = lazyregexp.New(`\s*([,/#-])\s*`)
	weekdayNumber  = lazyregexp.New(`(^|[,-])0*[1-7]`)
	sundayAsZero   = lazyregexp.New(`(^|[,-])0+\b`)
)

// cronDoubt returns why an expression probably means other times than those that parseCron finds.
func cronDoubt(text string) error {
	if joined := spacedOperator().ReplaceAllString(text, "$1"); len(strings.Fields(joined)) < len(strings.Fields(text)) {
		if words, _ := splitCron(joined); words != nil {
			return fmt.Errorf("a space begins the next field, so a list or range cannot have one; write %.100q", joined)
		}
	}
	words, fields := splitCron(text)
	for i, f := range fields {
		for part := range strings.SplitSeq(words[i], ",") {
			switch {
			case part == "":
				return fmt.Errorf("the list %.64q has an empty element; remove the comma or add a value", words[i])
			case strings.HasPrefix(part, "*-"):
				return fmt.Errorf("the range %.64q needs a first value instead of *; a step is written as */5", part)
			case strings.Contains(part, "?") && (words[i] != "?" || f.name != dayField && f.name != weekdayField):
				return fmt.Errorf("? can only replace the whole day or weekday, but is in the field %s; the first of "+
					"six fields is the second, so remove the year from an EventBridge expression", f.name)
			}
		}
	}
	// Quartz and EventBridge need a ? as the day beside a weekday. Without its year, EventBridge has five fields.
	if len(words) < 5 || words[len(words)-3] != "?" {
		return nil
	}
	if weekday := words[len(words)-1]; weekdayNumber().MatchString(weekday) && !sundayAsZero().MatchString(weekday) {
		return fmt.Errorf("the weekday %.64q is ambiguous, because 1 is Sunday in Quartz and EventBridge, and Monday in "+
			"cron and Spring; write names such as MON-FRI", weekday)
	}
	return nil
}

// cronDays returns the value of the key days with which an expression runs as in cron.
func cronDays(text string) string {
	if words, _ := splitCron(text); words != nil && (words[len(words)-3][0] == '*' || words[len(words)-1][0] == '*') {
		return "both"
	}
	return "either"
}
