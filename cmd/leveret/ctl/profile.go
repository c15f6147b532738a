package ctl

import (
	"io"
	"strconv"

	"github.com/spf13/pflag"
)

func profileCommands() []command {
	return []command{{
		use:     "cpu_profile FILE|-",
		short:   "Write a CPU profile of the node to a file or standard output",
		long:    "Use the profile with 'go tool pprof' or for a profile-guided build.",
		example: "cpu_profile cpu.pprof --seconds 30",
		minArgs: 1, maxArgs: 1, do: cpuProfile,
		flags: func(f *pflag.FlagSet) { f.Int("seconds", 10, "duration of the profile in seconds, at most 60") }},
	}
}

func cpuProfile(r *run) error {
	seconds, _ := r.cmd.Flags().GetInt("seconds")
	path := "leveret/profile?seconds=" + strconv.Itoa(seconds)
	r.api.http.Timeout = 0
	if r.args[0] == "-" {
		return r.api.stream(path, r.binaryOut())
	}
	r.banner("Taking a CPU profile of node %s for %d seconds ...", r.nodeName(), seconds)
	return writeAtomically(r.args[0], func(w io.Writer) error { return r.api.stream(path, w) })
}
