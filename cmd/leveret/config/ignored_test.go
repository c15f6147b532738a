package config

import (
	"strings"
	"testing"
)

// TestClasses checks how each class of ignored setting is reported, and that none prevents startup.
func TestClasses(t *testing.T) {
	for text, want := range map[string][3]int{ // warnings, those that fail the doctor, and problems
		"hipe_compile = true":                                   {1, 0, 0},
		"tracing.directory = /":                                 {1, 1, 0},
		"cluster_partition_handling = pause":                    {0, 0, 1},
		"definitions.skip_if_unchanged = yes":                   {0, 0, 1},
		"trust_store.directory = /certs":                        {0, 0, 1},
		"enabled_plugins = rabbitmq_management":                 {0, 0, 0},
		"enabled_plugins = rabbitmq_top, rabbitmq_tracing, own": {3, 2, 0},
		"enabled_plugins = rabbitmq_trust_store":                {0, 0, 1},
		"cluster_formation.peer_discovery_backend = consul":     {0, 0, 1},
	} {
		o, err := load(t, text)
		if got := [3]int{len(o.Warnings), len(o.ActionableWarnings()), len(o.Problems)}; err != nil || got != want {
			t.Errorf("%s: %v, %q, %q; want %v", text, err, o.Warnings, o.Problems, want)
		}
	}
}

func TestHarmlessValue(t *testing.T) {
	k := protection("the door is open", "close it", []string{"false"}, "lock")[0]
	l := loader{options: new(Options)}
	l.ignore(k, Setting{"lock", "false", "f:1"})
	l.ignore(k, Setting{"lock", "true", "f:2"})
	if o := l.options; len(o.ActionableWarnings()) > 0 || len(o.Problems) != 1 ||
		o.Problems[0].String() != "f:2: lock is ignored: the door is open, so "+string(allListeners)+"; close it" {
		t.Errorf("%q, %q", o.Warnings, o.Problems)
	}
}

// TestLenientKeys checks that no value of a lenient key prevents startup or changes the default.
func TestLenientKeys(t *testing.T) {
	for _, value := range []string{"maybe", unrepresentable} {
		on := true
		l := loader{options: new(Options)}
		table := keyTable{exact: map[string]key{"k": lenient(key{name: "k", set: boolean(&on)})[0]}}
		l.set(table, Setting{"k", value, "f:1"})
		if p := l.options.Problems; !on || len(l.errs) > 0 || len(p) != 1 ||
			!strings.HasPrefix(p[0].String(), "f:1: k is invalid, so the default applies: must be ") {
			t.Errorf("%q: %t, %v, %q", value, on, l.errs, p)
		}
	}
}
