package unitflag

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/internal/units"
)

func TestFlagsAcceptUnits(t *testing.T) {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.Uint32("size", 0, "")
	f.Float64("timeout", 60, "")
	f.Duration("time", 0, "")
	help := f.FlagUsages()
	Integers(f, units.Bytes, "size")
	Seconds(f, "timeout")
	Durations(f, "time")
	if got := f.FlagUsages(); got != help {
		t.Errorf("the help has changed to:\n%s", got)
	}
	for given, want := range map[string]string{
		"size=1KiB": "1024", "size=7": "7", "size=5GB": "", "timeout=0.5": "0.5", "timeout=infinity": "+Inf",
		"timeout=1500ms": "1.5", "timeout=5M": "", "time=P1D": "24h0m0s", "time=0": "0s", "time=5": "",
	} {
		name, text, _ := strings.Cut(given, "=")
		err, got := f.Set(name, text), f.Lookup(name).Value
		if (err != nil) != (want == "") || err == nil && got.String() != want {
			t.Errorf("%s: got %v, %v; want %q", given, got, err, want)
		}
	}
}
