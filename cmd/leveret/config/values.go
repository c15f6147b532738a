package config

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/units"
)

// setter validates the value of a setting and stores it in the options. The functions in this file
// create a setter for each kind of value. Their errors list the valid values.
type setter func(Setting) error

// nonEmptyString accepts any string except the empty one.
func nonEmptyString(at *string) setter {
	return func(s Setting) error {
		if s.Value == "" {
			return s.errorf("must not be empty")
		}
		*at = s.Value
		return nil
	}
}

// anyString accepts any string, including the empty one.
func anyString(at *string) setter {
	return func(s Setting) error { *at = s.Value; return nil }
}

// regexpString accepts a regular expression.
func regexpString(at *string) setter {
	return func(s Setting) error {
		if _, err := regexp.Compile(s.Value); err != nil {
			return s.errorf("must be a regular expression: %v", err)
		}
		*at = s.Value
		return nil
	}
}

// stringList appends the value to a list.
func stringList(at *[]string) setter {
	return func(s Setting) error { *at = append(*at, s.Value); return nil }
}

// emptyList accepts only the word none, which clears a list.
func emptyList(at *[]string) setter {
	return func(s Setting) error {
		if s.Value == "none" {
			*at = []string{}
		}
		return s.checkOneOf("none")
	}
}

// checkOneOf returns an error unless the value is one of words.
func (s Setting) checkOneOf(words ...string) error {
	if !slices.Contains(words, s.Value) {
		return s.errorf("must be %s", alternatives(words))
	}
	return nil
}

// alternatives returns "a", "a or b", "a, b or c".
func alternatives(words []string) string {
	n := len(words) - 1
	if n < 1 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:n], ", ") + " or " + words[n]
}

func oneOf(at *string, words ...string) setter {
	return func(s Setting) error {
		err := s.checkOneOf(words...)
		if err == nil {
			*at = s.Value
		}
		return err
	}
}

func boolean(at *bool) setter { return boolChoice(at, "true", "false") }

// negated accepts true or false, and stores the opposite.
func negated(at *bool) setter {
	return func(s Setting) error {
		value := !*at
		err := boolean(&value)(s)
		*at = !value
		return err
	}
}

// boolChoice accepts the word yes for true and the word no for false.
func boolChoice(at *bool, yes, no string) setter {
	return func(s Setting) error {
		err := s.checkOneOf(yes, no)
		if err == nil {
			*at = s.Value == yes
		}
		return err
	}
}

type number interface {
	~int | ~int64 | ~uint16 | ~uint32 | ~uint64
}

func integer[T number](at *T, minValue, maxValue int64) setter {
	return func(s Setting) error {
		n, err := strconv.ParseInt(s.Value, 10, 64)
		if err != nil || n < minValue || n > maxValue {
			if maxValue == math.MaxInt64 {
				return s.errorf("must be a whole number, at least %d", minValue)
			}
			return s.errorf("must be a whole number from %d to %d", minValue, maxValue)
		}
		*at = T(n)
		return nil
	}
}

// capped accepts an integer of at least minValue, and lowers it to maxValue. It is for keys that have no upper bound in
// RabbitMQ.
func capped[T number](at *T, minValue, maxValue int64) setter {
	return func(s Setting) error {
		var n int64
		err := integer(&n, minValue, math.MaxInt64)(s)
		if err == nil {
			*at = T(min(n, maxValue))
		}
		return err
	}
}

// limitOrUnlimited accepts a positive integer, or infinity, which is stored as 0.
func limitOrUnlimited(at *int) setter {
	return func(s Setting) error {
		if s.Value == "infinity" {
			*at = 0
			return nil
		}
		return integer(at, 1, math.MaxInt32)(s)
	}
}

// zeroMeans stores instead if the setter of at stores 0. It is for keys whose 0 means "no limit" or "off", because the
// server takes 0 for the default.
func zeroMeans[T number](instead T, at *T, set setter) setter {
	return func(s Setting) error {
		err := set(s)
		*at = cmp.Or(*at, instead)
		return err
	}
}

// noTimeout stands in for a disabled timeout.
const noTimeout = 365 * 24 * time.Hour

// timeout accepts milliseconds, where 0 and infinity disable the timeout.
func timeout(at *time.Duration) setter { return zeroMeans(noTimeout, at, milliseconds(at)) }

func port(at *int) setter { return integer(at, 0, math.MaxUint16) }

func ratio(at *float64) setter {
	return func(s Setting) error {
		f, err := strconv.ParseFloat(s.Value, 64)
		if err != nil || f < 0 || math.IsInf(f, 0) || math.IsNaN(f) {
			return s.errorf("must be a non-negative number such as 0.4")
		}
		*at = f
		return nil
	}
}

// century is the longest duration. Adding it to the current time does not overflow.
const century = 100 * 365 * 24 * time.Hour

// withUnit lets a setter of numbers that count u also accept a duration or a size.
func withUnit(u units.Unit, set setter) setter {
	return func(s Setting) error {
		n, invalid := u.Parse(s.Value)
		hasUnit := invalid == nil && !units.IsNumber(s.Value)
		if hasUnit {
			s.Value = strconv.FormatInt(n, 10)
		}
		err := set(s) // it may accept words such as infinity
		switch {
		case err != nil && invalid != nil:
			return s.errorf("%v", invalid)
		case err != nil && hasUnit:
			return fmt.Errorf("%w (%s)", err, u)
		}
		return err
	}
}

// quantity accepts a duration or a size, and stores it as a number of u.
func quantity[T number](at *T, u units.Unit, minValue, maxValue int64) setter {
	return withUnit(u, integer(at, minValue, maxValue))
}

// duration accepts a number of units, or infinity, which is stored as 0.
func duration(at *time.Duration, unit time.Duration) setter {
	return func(s Setting) error {
		var n time.Duration
		if err := capped(&n, 0, int64(century/unit))(s); err != nil && s.Value != "infinity" {
			return err
		}
		*at = n * unit
		return nil
	}
}

func seconds(at *time.Duration) setter { return withUnit(units.Seconds, duration(at, time.Second)) }

func milliseconds(at *time.Duration) setter {
	return withUnit(units.Milliseconds, duration(at, time.Millisecond))
}

// durationBetween accepts a number of u, each as long as unit, in a range. It stores no other value.
func durationBetween(at *time.Duration, u units.Unit, unit, shortest, longest time.Duration) setter {
	return func(s Setting) error {
		var n time.Duration
		err := quantity(&n, u, int64(shortest/unit), int64(longest/unit))(s)
		if err == nil {
			*at = n * unit
		}
		return err
	}
}

func millisecondsBetween(at *time.Duration, shortest, longest time.Duration) setter {
	return durationBetween(at, units.Milliseconds, time.Millisecond, shortest, longest)
}

func size(at *uint64) setter      { return quantity(at, units.Bytes, 0, math.MaxInt64) }
func frameSize(at *uint64) setter { return quantity(at, units.BinaryBytes, 0, math.MaxInt64) }

// listener accepts PORT or IP:PORT, and appends the address to a list.
func listener(at *[]string) setter {
	return func(s Setting) error {
		host, service := "::", s.Value
		if colon := strings.LastIndexByte(s.Value, ':'); colon >= 0 { // RabbitMQ accepts ::1:5672 without brackets
			host, service = strings.Trim(s.Value[:colon], "[]"), s.Value[colon+1:]
		}
		n, err := strconv.ParseUint(service, 10, 16)
		if err != nil {
			return s.errorf("must be a port, or IP:PORT as in 127.0.0.1:5672 and [::1]:5672")
		}
		if _, err := netip.ParseAddr(host); err != nil && host != "localhost" && host != "" {
			return s.errorf("must have an IP address, not a host name, before the port")
		}
		*at = append(*at, net.JoinHostPort(host, strconv.FormatUint(n, 10)))
		return nil
	}
}

func ip(at *string) setter {
	return func(s Setting) error {
		if _, err := netip.ParseAddr(s.Value); err != nil && s.Value != "localhost" {
			return s.errorf("must be an IP address")
		}
		*at = s.Value
		return nil
	}
}

// nameSet appends the last word of the key to a list if the value is true.
func nameSet(at *[]string) setter {
	return func(s Setting) error {
		if *at == nil { // an empty list differs from the default
			*at = []string{}
		}
		if s.Value == "true" {
			*at = append(*at, s.lastWord())
		}
		return s.checkOneOf("true", "false")
	}
}

// unsupported rejects every value except the allowed ones, which match Leveret's behaviour. It is
// for settings that would be unsafe to ignore with a warning.
func unsupported(reason string, allowed ...string) setter {
	return func(s Setting) error {
		if !slices.Contains(allowed, s.Value) {
			return s.errorf("not supported: %s", reason)
		}
		return nil
	}
}

// network appends a network such as 10.0.0.0/8, or a single address.
func network(at *[]netip.Prefix) setter {
	return func(s Setting) error {
		p, err := netip.ParsePrefix(s.Value)
		if err != nil {
			var a netip.Addr
			if a, err = netip.ParseAddr(s.Value); err == nil {
				p, err = a.Prefix(a.BitLen())
			}
		}
		if err != nil || p.Addr().Is4In6() {
			return s.errorf("must be a network such as 10.0.0.0/8 or fd00::/8, or an IP address")
		}
		*at = append(*at, p.Masked())
		return nil
	}
}
