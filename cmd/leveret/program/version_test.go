package program

import (
	"runtime/debug"
	"testing"
)

func TestBuildSource(t *testing.T) {
	vcs := func(modified string) []debug.BuildSetting {
		return []debug.BuildSetting{{Key: "vcs.revision", Value: "91e9dbe01f21c0ffee"},
			{Key: "vcs.modified", Value: modified}}
	}
	for _, c := range []struct {
		name string
		info debug.BuildInfo
		want string
	}{
		{"make build", debug.BuildInfo{Main: debug.Module{Version: "v0.1.1-0.20261217113959-91e9dbe01f21"}, Settings: vcs("false")}, "commit 91e9dbe01f21"},
		{"with changes", debug.BuildInfo{Main: debug.Module{Version: "(devel)"}, Settings: vcs("true")}, "commit 91e9dbe01f21 with changes"},
		{"go install", debug.BuildInfo{Main: debug.Module{Version: "v0.0.0-20261217113959-91e9dbe01f21"}}, "v0.0.0-20261217113959-91e9dbe01f21"},
		{"without git", debug.BuildInfo{Main: debug.Module{Version: "(devel)"}}, ""},
	} {
		if got := buildSource(&c.info); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
