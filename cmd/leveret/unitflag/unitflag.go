// Package unitflag lets command-line flags accept the spellings of package units. A flag keeps its type, its default
// and the values that it accepts itself, such as -1 or infinity.
package unitflag

import (
	"strconv"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/internal/units"
)

// Integers extends integer flags that count u.
func Integers(f *pflag.FlagSet, u units.Unit, names ...string) {
	extend(f, names, func(text string) (string, error) {
		n, err := u.Parse(text)
		return strconv.FormatInt(n, 10), err
	})
}

// Seconds extends floating-point flags that count seconds.
func Seconds(f *pflag.FlagSet, names ...string) {
	extend(f, names, func(text string) (string, error) {
		d, err := units.ParseDuration(text)
		return strconv.FormatFloat(d.Seconds(), 'f', -1, 64), err
	})
}

// Durations extends flags of type time.Duration.
func Durations(f *pflag.FlagSet, names ...string) {
	extend(f, names, func(text string) (string, error) {
		d, err := units.ParseDuration(text)
		return d.String(), err
	})
}

func extend(f *pflag.FlagSet, names []string, convert func(string) (string, error)) {
	for _, name := range names {
		flag := f.Lookup(name)
		flag.Value = &value{flag.Value, convert}
		if flag.DefValue == "0s" { // for a type that it does not know, pflag omits only the default "0" from help
			flag.DefValue = "0"
		}
	}
}

type value struct {
	pflag.Value
	convert func(string) (string, error)
}

func (v *value) Set(text string) error {
	if v.Value.Set(text) == nil {
		return nil
	}
	text, err := v.convert(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}
