package schedule

import (
	"math/bits"
	"time"

	cron "github.com/netresearch/go-cron"
)

// The library finds a date by testing each day against each constraint, such as 29W, and a rare date is decades away.
// A calendar looks up whole months instead, so the cost of a search does not depend on the expression.

const shortestMonth = 28

// calendar holds the dates that a cron expression matches.
type calendar struct {
	months uint64 // bit 1 is January
	// days has the matching days of a month, by its length beyond shortestMonth and by its first weekday. Bit 1 is the
	// first day.
	days [4][7]uint32
}

func newCalendar(s *cron.SpecSchedule) *calendar {
	c := &calendar{months: s.Month}
	for extra := range c.days {
		for first := range c.days[extra] {
			m := monthShape{shortestMonth + extra, first}
			byDay, byWeekday := m.matchDays(s), m.matchWeekdays(s)
			matches := byDay & byWeekday
			if s.DowOrDom {
				matches = byDay | byWeekday
			}
			c.days[extra][first] = uint32(matches & (2<<m.length - 2))
		}
	}
	return c
}

// firstDay returns the start of the first matching day that ends after a time, or never. Both are in Unix seconds.
func (c *calendar) firstDay(from int64) int64 {
	year, month, date := time.Unix(from, 0).UTC().Date()
	for last := year + searchYears; year <= last; year, month = year+1, time.January {
		for ; month <= time.December; month, date = month+1, 1 {
			if c.months>>month&1 == 0 {
				continue
			}
			start := time.Date(year, month, 1, 0, 0, 0, 0, time.UTC)
			length := (time.Date(year, month+1, 1, 0, 0, 0, 0, time.UTC).Unix() - start.Unix()) / day
			if left := c.days[length-shortestMonth][start.Weekday()] >> date; left != 0 {
				return start.Unix() + int64(date-1+bits.TrailingZeros32(left))*day
			}
		}
	}
	return never
}

// monthShape is all that the days of an expression depend on.
type monthShape struct{ length, firstWeekday int }

func (m monthShape) weekday(date int) time.Weekday {
	return time.Weekday((m.firstWeekday + date - 1) % 7)
}

// matchDays returns the days that the field day matches. Bits outside of the month mean nothing.
func (m monthShape) matchDays(s *cron.SpecSchedule) uint64 {
	days := s.Dom
	for _, c := range s.DomConstraints {
		switch c.Type {
		case cron.DomLast:
			days |= 1 << m.length
		case cron.DomLastOffset:
			days |= 1 << max(m.length-c.N, 0)
		case cron.DomLastWeekday:
			days |= 1 << m.nearestWorkday(m.length)
		case cron.DomNearestWeekday:
			days |= 1 << m.nearestWorkday(c.N)
		}
	}
	return days
}

// nearestWorkday returns the day from Monday to Friday that is nearest within the month, or 0 if the date is outside.
func (m monthShape) nearestWorkday(date int) int {
	switch weekday := m.weekday(date); {
	case date > m.length:
		return 0
	case weekday == time.Saturday && date == 1:
		return date + 2
	case weekday == time.Saturday:
		return date - 1
	case weekday == time.Sunday && date == m.length:
		return date - 2
	case weekday == time.Sunday:
		return date + 1
	}
	return date
}

// matchWeekdays is matchDays for the field weekday.
func (m monthShape) matchWeekdays(s *cron.SpecSchedule) (days uint64) {
	for date := 1; date <= m.length; date++ {
		days |= s.Dow >> m.weekday(date) & 1 << date
	}
	for _, c := range s.DowConstraints {
		first, weeks := 1+(c.Weekday+7-m.firstWeekday)%7, c.N-1
		if c.N < 0 { // the last one
			weeks = (m.length - first) / 7
		}
		days |= 1 << (first + 7*weeks)
	}
	return days
}
