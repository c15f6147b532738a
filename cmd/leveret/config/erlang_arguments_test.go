package config

import (
	"reflect"
	"testing"
)

// TestQuotedArguments checks that quotes which a shell would remove do not change a value.
func TestQuotedArguments(t *testing.T) {
	load := func(arguments string) Options {
		o, err := Load(Sources{Root: t.TempDir(), Default: Default(),
			Environ: []string{"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-rabbit " + arguments}})
		if err != nil {
			t.Errorf("%s: %v", arguments, err)
		}
		return o
	}
	for quoted, plain := range map[string]string{
		`loopback_users "none"`:        `loopback_users []`,
		`loopback_users '"none"'`:      `loopback_users []`,
		`loopback_users "'none'"`:      `loopback_users []`,
		`loopback_users ""`:            `loopback_users []`,
		`loopback_users " [ ] "`:       `loopback_users []`,
		`default_user_tags "none"`:     `default_user_tags []`,
		`ssl_listeners "none"`:         `ssl_listeners []`,
		`consumer_timeout "undefined"`: `consumer_timeout undefined`,
		`consumer_timeout "false"`:     `consumer_timeout false`,
		`heartbeat "undefined"`:        `heartbeat undefined`,
		`default_vhost "/a b"/d.json`:  `default_vhost "/a b/d.json"`,
		`default_vhost '/a b'/d.json`:  `default_vhost "/a b/d.json"`,
	} {
		if got, want := load(quoted).Settings, load(plain).Settings; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", quoted, got, want)
		}
	}
	if got := load(`default_pass "undefined"`).FirstBoot.Users[0].Password; got != "undefined" {
		t.Errorf("the password is %q", got)
	}
}
