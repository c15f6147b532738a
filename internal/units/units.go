// Package units parses the times, durations and sizes that users write, so that the configuration, the CLI tools and
// the HTTP API accept the same spellings. docs/reference/units.md lists them.
//
// Callers convert a value where it enters, and store only numbers and the format of [ParseAge]. Older nodes and
// RabbitMQ understand nothing else.
package units

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
)

// The errors of this package continue a sentence that begins with the name of the value. They never quote the value,
// which may be a misplaced secret.
var (
	errTooLarge  = errors.New("is too large")
	errSize      = errors.New("must be a size in bytes, with an optional unit (kB, MB, GB, KiB, MiB, GiB)")
	errThousands = errors.New("may have a thousands separator; write 1500MB or 1.5MB instead of 1.500MB")
	errDuration  = errors.New("must be a duration such as 7d or 1h30m")
	errMonths    = errors.New("has the ambiguous unit M; write 5m for five minutes, or P5M for five months")
)

// Unit is what a number without a unit counts in one place.
type Unit struct {
	name   string
	length time.Duration // 0 for a size
	kB     int64
}

// The units. They are read-only.
var (
	Milliseconds = Unit{name: "milliseconds", length: time.Millisecond}
	Seconds      = Unit{name: "seconds", length: time.Second}
	Minutes      = Unit{name: "minutes", length: time.Minute}
	Bytes        = Unit{name: "bytes", kB: 1000}
	// BinaryBytes is for the configuration keys in which RabbitMQ reads KB, MB and GB as powers of 1024.
	BinaryBytes = Unit{name: "bytes", kB: 1024}
)

// String returns the unit's name for messages.
func (u Unit) String() string { return u.name }

// Parse returns a duration or a size as a number of u, which is not negative. It never rounds, because 0 often means
// "no limit".
func (u Unit) Parse(text string) (int64, error) {
	switch {
	case IsNumber(text):
		return multiply(text, 1)
	case u.length == 0:
		return u.parseSize(text)
	}
	n, err := u.parseDuration(text)
	if err == errDuration {
		return 0, fmt.Errorf("must be a number of %s, or a duration such as 7d or 1h30m", u)
	}
	return n, err
}

// Explain returns why a string that begins like a duration or a size is none, and nil for every other value. Callers
// add it to RabbitMQ's error, which names no valid form.
func (u Unit) Explain(v any) (err error) {
	if text, _ := v.(string); strings.IndexAny(strings.TrimSpace(text), "P"+numeric) == 0 && !IsNumber(text) {
		_, err = u.Parse(text)
	}
	return err
}

// Normalize returns the int64 for a string that has a unit. It returns every other value unchanged, so that the
// caller's validation refuses it in RabbitMQ's words.
func (u Unit) Normalize(v any) any {
	if text, ok := v.(string); ok && !IsNumber(text) {
		if n, err := u.Parse(text); err == nil {
			return n
		}
	}
	return v
}

const (
	digits  = "0123456789"
	numeric = digits + "."
	// maxTextBytes bounds the cost of the exact arithmetic.
	maxTextBytes = 100
)

// IsNumber reports whether text consists of digits.
func IsNumber(text string) bool { return text != "" && strings.Trim(text, digits) == "" }

// cutNumber splits text into the decimal number at its start, which is nil if there is none, and the rest. A space may
// follow the number, because the management UI and many other programs print one.
func cutNumber(text string) (n *big.Rat, rest string) {
	rest = strings.TrimLeft(text, numeric)
	n, _ = new(big.Rat).SetString(strings.TrimSuffix(text, rest))
	return n, strings.TrimPrefix(rest, " ")
}

// whole returns n, which counts u.
func (u Unit) whole(n *big.Rat) (int64, error) {
	switch {
	case !n.IsInt():
		return 0, fmt.Errorf("must be a whole number of %s", u)
	case !n.Num().IsInt64():
		return 0, errTooLarge
	}
	return n.Num().Int64(), nil
}

// parseSize parses a number with a unit. As in RabbitMQ, case does not matter, and k, M and G are powers of 1024.
func (u Unit) parseSize(text string) (int64, error) {
	if len(text) > maxTextBytes {
		return 0, errSize
	}
	n, suffix := cutNumber(text)
	if n == nil || suffix == "" {
		return 0, errSize
	}
	// A limit that is a thousand times too low deletes messages.
	if whole, fraction, _ := strings.Cut(strings.TrimSpace(strings.TrimSuffix(text, suffix)), "."); len(fraction) == 3 &&
		strings.Trim(whole, "0") != "" {
		return 0, errThousands
	}
	unit, base, factor := strings.ToLower(suffix), int64(1024), int64(1)
	power := 1 + strings.IndexByte("kmgtp", unit[0])
	switch rest := unit[1:]; {
	case power == 0 || rest != "" && rest != "b" && rest != "i" && rest != "ib":
		return 0, errSize
	case rest == "b" && power <= len("kmg"):
		base = u.kB
	case rest == "b":
		base = Bytes.kB
	}
	for range power {
		factor *= base
	}
	return u.whole(n.Mul(n, big.NewRat(factor, 1)))
}

// multiply returns the product of a string of digits and a positive factor.
func multiply(number string, factor int64) (int64, error) {
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil || n > math.MaxInt64/factor {
		return 0, errTooLarge
	}
	return n * factor, nil
}
