package units

import (
	"cmp"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
)

// A month and a year have the same fixed lengths as in RabbitMQ.
const (
	day   = 24 * time.Hour
	week  = 7 * day
	month = 30 * day
	year  = 365 * day
)

// The units of the short form, and those of ISO 8601 before and after the T. They are read-only.
var (
	shortUnits = map[string]time.Duration{
		"ns": time.Nanosecond, "us": time.Microsecond, "\u00b5s": time.Microsecond, "\u03bcs": time.Microsecond,
		"ms": time.Millisecond, "s": time.Second, "S": time.Second, "m": time.Minute, "h": time.Hour, "H": time.Hour,
		"d": day, "D": day, "w": week, "W": week, "f": 2 * week, "y": year, "Y": year,
	}
	dateUnits = map[string]time.Duration{"Y": year, "M": month, "W": week, "D": day}
	timeUnits = map[string]time.Duration{"H": time.Hour, "M": time.Minute, "S": time.Second}
)

// ParseDuration parses a duration such as 7d, 1h30m, 1.5h or P5DT8H. Every number needs a unit.
func ParseDuration(text string) (time.Duration, error) {
	n, err := Unit{name: "nanoseconds", length: time.Nanosecond}.parseDuration(text)
	return time.Duration(n), err
}

// parseDuration returns a duration as a number of u. It may exceed a time.Duration: people write 1000y for "forever".
func (u Unit) parseDuration(text string) (_ int64, err error) {
	sum := new(big.Rat)
	switch iso, isISO := strings.CutPrefix(text, "P"); {
	case iso == "" || iso == "T" || len(text) > maxTextBytes:
		err = errDuration
	case isISO:
		date, clock, _ := strings.Cut(iso, "T")
		err = cmp.Or(addTerms(sum, date, dateUnits, true), addTerms(sum, clock, timeUnits, true))
	default:
		err = addTerms(sum, text, shortUnits, false)
	}
	if err != nil {
		return 0, err
	}
	return u.whole(sum.Quo(sum, big.NewRat(int64(u.length), 1)))
}

// addTerms adds a sequence of numbers with units to a sum of nanoseconds. In ISO 8601 the units must descend, which
// reveals the missing T in P1D30M.
func addTerms(sum *big.Rat, text string, units map[string]time.Duration, mustDescend bool) error {
	for previous := time.Duration(math.MaxInt64); text != ""; {
		n, rest := cutNumber(text)
		text = strings.TrimLeftFunc(rest, func(r rune) bool { return !strings.ContainsRune(numeric, r) })
		name := strings.TrimSuffix(rest, text)
		if text != "" { // as in "1h 30m"
			name = strings.TrimSuffix(name, " ")
		}
		unit, known := units[name]
		switch {
		case n != nil && !known && name == "M":
			return errMonths
		case n == nil || !known || mustDescend && unit >= previous:
			return errDuration
		}
		sum.Add(sum, n.Mul(n, big.NewRat(int64(unit), 1)))
		previous = unit
	}
	return nil
}

// MaxAge is the longest result of ParseAge.
const MaxAge = 200 * year

// ParseAge parses the stored format of x-max-age, such as 7D: a positive integer followed by Y, M (months), D, h, m
// or s. It caps the result, because RabbitMQ accepts any number.
func ParseAge(text string) (d time.Duration, ok bool) {
	if text == "" {
		return 0, false
	}
	number, unit := text[:len(text)-1], strings.IndexByte("YMDhms", text[len(text)-1])
	if unit < 0 || !IsNumber(number) {
		return 0, false
	}
	n, err := multiply(number, int64([...]time.Duration{year, month, day, time.Hour, time.Minute, time.Second}[unit]))
	if err != nil {
		return MaxAge, true
	}
	return min(time.Duration(n), MaxAge), n > 0
}

// NormalizeAge returns a duration in the format of ParseAge. A text that has this format stays as it is, because a
// redeclaration compares the strings. If text is not a positive whole number of seconds, it returns text and false.
func NormalizeAge(text string) (age string, ok bool) {
	if _, ok := ParseAge(text); ok {
		return text, true
	}
	if seconds, _ := Seconds.parseDuration(text); seconds > 0 {
		for _, name := range []string{"D", "h", "m", "s"} {
			if unit := int64(shortUnits[name] / time.Second); seconds%unit == 0 {
				return strconv.FormatInt(seconds/unit, 10) + name, true
			}
		}
	}
	return text, false
}
