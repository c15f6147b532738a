package program

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/broker"
)

// commitDigits is the length of an abbreviated commit hash, as in Go's pseudo-versions.
const commitDigits = 12

// buildSource returns the commit that the binary was built from, or the module version after `go
// install`. It returns "" if neither is known.
func buildSource(info *debug.BuildInfo) string {
	var commit, changed string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value[:min(len(s.Value), commitDigits)]
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = " with changes"
		}
	}
	if commit != "" {
		return "commit " + commit + changed
	}
	if info.Main.Version == "(devel)" {
		return ""
	}
	return info.Main.Version
}

// versionText returns the version, the build source and the Go version.
func versionText() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return fmt.Sprintf("%s (%s, %s)", broker.Version, cmp.Or(buildSource(info), "unknown commit"), runtime.Version())
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the Leveret version, the source commit and the Go version",
		Args:  cobra.NoArgs,
		Run:   func(c *cobra.Command, _ []string) { fmt.Fprintln(c.OutOrStdout(), "leveret version", versionText()) },
	}
}
