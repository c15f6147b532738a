package schedule

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	cron "github.com/netresearch/go-cron"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// never is later than any run, in seconds and in milliseconds, and leaves room for arithmetic.
const never = math.MaxInt64 / 4000

const (
	minute, hour, day = 60, 60 * 60, 24 * 60 * 60

	// starBit is the parser's mark for a field that is * or ?.
	starBit  = 1 << 63
	allHours = 1<<24 - 1
	// searchYears covers the longest wait for 29 February to fall on a given day of the week.
	searchYears = 41
)

// timing computes the planned times of a schedule. Only next and skip use milliseconds; the rest uses Unix seconds.
type timing struct {
	every int64 // 0 for a cron expression
	// spec sees the zone's wall clock as UTC, because the library's Next repeats and skips times at a change.
	spec *cron.SpecSchedule
	zone *time.Location
}

var descriptors = []string{"@hourly", "@daily", "@weekly", "@monthly", "@yearly"}

// fullName matches the names that Celery accepts, and of which the library knows only three letters.
var fullName = lazyregexp.New(`(?i)(sun|mon|tues|wednes|thurs|fri|satur)day|` +
	`january|february|march|april|june|july|august|september|october|november|december`)

func parseCron(text string) (*cron.SpecSchedule, error) {
	text = strings.TrimSpace(text)
	if strings.Contains(text, "TZ=") {
		return nil, errors.New("use the key timezone instead of a TZ= prefix")
	}
	if strings.HasPrefix(text, "@") && !slices.Contains(descriptors, text) {
		return nil, fmt.Errorf("expected five or six fields, or one of %s", strings.Join(descriptors, ", "))
	}
	text, err := rewriteSteps(fullName().ReplaceAllStringFunc(text, func(name string) string { return name[:3] }))
	if err != nil {
		return nil, err
	}
	const fields = cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow
	parser := cron.MustNewParser(fields | cron.Descriptor | cron.Extended).WithMaxSearchYears(searchYears)
	parsed, err := parser.Parse(text)
	if err != nil {
		cause, _, _ := strings.Cut(err.Error(), ": strconv.")
		return nil, fmt.Errorf("%s; the fields are minute, hour, day, month and weekday, as in 30 2 * * MON-FRI", cause)
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok || countBits(spec.Second)*countBits(spec.Minute)*countBits(spec.Hour) == 0 { // Next would try every second
		return nil, errors.New("a field has no value")
	}
	spec.Location = time.UTC
	return spec, nil
}

// rewriteSteps handles two steps that the library does not. It would refuse one that spans a whole field, such as */60,
// which cron and Celery accept. In a range of weekdays that passes Sunday, it would count that day twice.
func rewriteSteps(text string) (string, error) {
	fields := strings.Fields(text)
	if len(fields) != 5 && len(fields) != 6 {
		return text, nil
	}
	ranges := []struct{ first, count int }{{0, 60}, {0, 60}, {0, 24}, {1, 31}, {1, 12}, {0, 7}}
	for i, f := range ranges[6-len(fields):] {
		step, isStep := strings.CutPrefix(fields[i], "*/")
		if n, _ := strconv.Atoi(step); isStep && n == f.count {
			fields[i] = strconv.Itoa(f.first)
		}
	}
	numbers := strings.NewReplacer("sun", "0", "mon", "1", "tue", "2", "wed", "3", "thu", "4", "fri", "5", "sat", "6")
	for part := range strings.SplitSeq(fields[len(fields)-1], ",") {
		var from, to, step int
		if !strings.Contains(part, "/") {
			continue
		}
		if n, _ := fmt.Sscanf(numbers.Replace(strings.ToLower(part)), "%d-%d/%d", &from, &to, &step); n == 3 && from > to {
			return "", errors.New("a range of weekdays with a step cannot pass Sunday; list the days instead")
		}
	}
	return strings.Join(fields, " "), nil
}

func countBits(field uint64) int64 { return int64(bits.OnesCount64(field &^ starBit)) }

var (
	zones sync.Map // of *time.Location by name, because each takes several kilobytes
	// zoneName excludes the files that differ between machines, such as localtime, and other paths to one file.
	zoneName = lazyregexp.New(`^[A-Z][\w+-]*(/[A-Z][\w+-]*)*$`)
)

func loadZone(name string) (*time.Location, bool) {
	if zone, ok := zones.Load(name); ok {
		return zone.(*time.Location), true
	}
	if name == "Local" || !zoneName().MatchString(name) {
		return nil, false
	}
	zone, err := time.LoadLocation(name)
	if err == nil {
		zones.Store(name, zone)
	}
	return zone, err == nil
}

// period is a time in which a zone's offset is constant.
type period struct {
	start, end int64 // end is exclusive
	offset     int64
	jump       int64 // how far the wall clock moved at start
}

func (tm *timing) periodAt(t int64) period {
	at := time.Unix(t, 0).In(tm.zone)
	_, offset := at.Zone()
	p := period{start: -never, end: never, offset: int64(offset)}
	start, end := at.ZoneBounds()
	if !start.IsZero() {
		_, before := start.Add(-time.Second).Zone()
		p.start, p.jump = start.Unix(), int64(offset-before)
	}
	if !end.IsZero() {
		if p.end = end.Unix(); p.end <= t { // ZoneBounds ends a leap year one day early
			p.end += day
		}
	}
	return p
}

// firstMatch returns the first wall-clock time from wall on that matches, or never.
func (tm *timing) firstMatch(wall int64) int64 {
	if t := tm.spec.Next(time.Unix(wall-1, 0).UTC()); !t.IsZero() {
		return t.Unix()
	}
	return never
}

// firstRun returns the first run from t on, or never. With restricted hours, the times that a change of the offset
// omits give one run at the change, and those that it repeats run only before it.
func (tm *timing) firstRun(t int64) int64 {
	for {
		p := tm.periodAt(t)
		if tm.spec.Hour&allHours != allHours {
			if t == p.start && p.jump > 0 && tm.firstMatch(t+p.offset-p.jump) < t+p.offset {
				return t
			}
			t = max(t, p.start-p.jump)
		}
		wall := tm.firstMatch(t + p.offset)
		if wall == never {
			return never
		} else if wall-p.offset < p.end {
			return wall - p.offset
		}
		t = p.end
	}
}

// next returns the first planned time after a time, or never.
func (tm *timing) next(after int64) int64 {
	if tm.spec == nil {
		return (after/1000/tm.every + 1) * tm.every * 1000
	}
	return min(tm.firstRun(after/1000+1)*1000, never)
}

// skip passes up to limit planned times in (after, until]. It returns their number, and a time that lies between the
// last of them and the next. Its cost grows with the days between the two, not with the runs.
func (tm *timing) skip(after, until, limit int64) (n, cursor int64) {
	t, end := after/1000, until/1000
	if tm.spec == nil {
		n = max(min(end/tm.every-t/tm.every, limit), 0)
		return n, max(after, (t/tm.every+n)*tm.every*1000)
	}
	perMinute := countBits(tm.spec.Second)
	perHour := perMinute * countBits(tm.spec.Minute)
	units := [...]struct{ length, runs int64 }{
		{day, perHour * countBits(tm.spec.Hour)}, {hour, perHour}, {minute, perMinute},
	}
	for n < limit {
		run := tm.firstRun(t + 1)
		if run > end {
			break
		}
		runs, last, p := int64(1), run, tm.periodAt(run)
		for _, u := range units { // pass the whole unit if it is in the range, and no change of the offset affects it
			from := run - (run+p.offset)%u.length
			if to := from + u.length - 1; from > max(t, p.start, p.start-p.jump) && to <= min(end, p.end-1) &&
				u.runs <= limit-n {
				runs, last = u.runs, to
				break
			}
		}
		n, t = n+runs, last
	}
	return n, max(after, t*1000)
}
