package schedule

import (
	"math"
	"math/bits"
	"time"

	cron "github.com/netresearch/go-cron"
)

// never is later than any run, in seconds and in milliseconds, and leaves room for arithmetic.
const never = math.MaxInt64 / 4000

const (
	minute, hour, day = 60, 60 * 60, 24 * 60 * 60

	// starBit is the parser's mark for a field that is * or ?.
	starBit  = 1 << 63
	allHours = 1<<24 - 1
)

// timing computes the planned times of a schedule. Only next and skip use milliseconds; the rest uses Unix seconds.
type timing struct {
	every int64 // 0 for a cron expression
	// spec has the times of a day, and dates the days. They see the zone's wall clock as UTC, because the library's
	// Next repeats and skips times at a change.
	spec  *cron.SpecSchedule
	dates *calendar
	zone  *zone
}

// setCron splits an expression into its days and its times of a day.
func (tm *timing) setCron(s *cron.SpecSchedule) {
	const all = math.MaxUint64
	tm.dates = newCalendar(s)
	tm.spec = &cron.SpecSchedule{Second: s.Second, Minute: s.Minute, Hour: s.Hour, Dom: all, Month: all, Dow: all,
		Location: time.UTC}
}

func countBits(field uint64) int64 { return int64(bits.OnesCount64(field &^ starBit)) }

// hasHours reports whether the runs are bound to hours of the wall clock. Other runs follow elapsed time when the
// offset changes.
func (tm *timing) hasHours() bool { return tm.spec != nil && tm.spec.Hour&allHours != allHours }

// dependsOnRules reports whether nodes with different time zone rules can plan the same run at different times.
func (tm *timing) dependsOnRules() bool { return tm.hasHours() && tm.zone.String() != "UTC" }

// period is a time in which a zone's offset is constant.
type period struct {
	start, end int64 // end is exclusive
	offset     int64
	jump       int64 // how far the wall clock moved at start
}

func periodAt(rules *time.Location, t int64) period {
	at := time.Unix(t, 0).In(rules)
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
	for { // at most twice
		date := tm.dates.firstDay(wall)
		if date == never {
			return never
		}
		if t := tm.spec.Next(time.Unix(max(wall, date)-1, 0).UTC()).Unix(); t < date+day {
			return t
		}
		wall = date + day
	}
}

// firstRun returns the first run from t on, or never. With restricted hours, the times that a change of the offset
// omits give one run at the change, and those that it repeats run only before it.
func (tm *timing) firstRun(t int64) int64 {
	for {
		p := periodAt(tm.zone.Location, t)
		if tm.hasHours() {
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
		// No two offsets differ by two days, so only the changes that are near t or near the match can matter.
		if p.end-t > 2*day {
			t = max(p.end, wall-2*day)
		} else {
			t = p.end
		}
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
		runs, last, p := int64(1), run, periodAt(tm.zone.Location, run)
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
