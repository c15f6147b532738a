package program

import (
	"runtime/debug"
	"strings"
	"testing"
)

func TestRootArgs(t *testing.T) {
	for argv, want := range map[string]string{
		"/usr/bin/leveret ctl ping":             "ctl ping",
		"/usr/sbin/rabbitmqctl -q ping":         "ctl --as-rabbitmq -q ping",
		"rabbitmqadmin list queues":             "admin --as-rabbitmqadmin list queues",
		"rabbitmq-server":                       "server --as-rabbitmq",
		"rabbitmq-server -detached":             "server --as-rabbitmq --detached",
		"rabbitmqctl eval -detached":            "ctl --as-rabbitmq eval -detached",
		"rabbitmqctl __complete list_":          "__complete ctl --as-rabbitmq list_",
		"rabbitmq-diagnostics __completeNoDesc": "__completeNoDesc diagnostics --as-rabbitmq",
	} {
		if got := strings.Join(rootArgs(strings.Fields(argv)), " "); got != want {
			t.Errorf("%s: %s, want %s", argv, got, want)
		}
	}
}

// TestServerPositionalArgs checks that "start" is accepted, as by rabbitmq-server, and that other
// arguments are rejected with a hint.
func TestServerPositionalArgs(t *testing.T) {
	for args, want := range map[string]string{
		"": "", "start": "",
		"stop":       "to stop a running node, use `leveret ctl stop` or `rabbitmqctl stop`",
		"start here": `unexpected argument "start": the server takes only flags; see --help`,
	} {
		got := ""
		if err := new(Process).serverCommand().Args(nil, strings.Fields(args)); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: %q, want %q", args, got, want)
		}
	}
}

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
