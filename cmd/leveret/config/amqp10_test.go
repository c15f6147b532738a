package config

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/server"
)

func TestAMQP10Settings(t *testing.T) {
	const terms = `[{rabbit, [{session_max_per_connection, 3}, {link_max_per_session, 4294967295}]},
		{rabbitmq_amqp1_0, [{default_user, none}, {default_vhost, <<"v">>}, {protocol_strict_mode, false}]}].`
	o, err := Load(Sources{Root: writeFiles(t, map[string]string{"advanced.config": terms}), Default: Default()})
	want := server.AMQP10{MaxSessions: 3, MaxLinks: 1<<32 - 1, VHost: "v", RefuseAnonymous: true}
	if err != nil || o.AMQP10 != want || len(o.ActionableWarnings()) > 0 {
		t.Errorf("got %+v, warnings %q, error %v", o.AMQP10, o.Warnings, err)
	}
	o, err = load(t, "enabled_plugins = rabbitmq_amqp1_0\nsession_max_per_connection = 65536\nlink_max_per_session = 0")
	if err != nil || o.AMQP10 != Default().AMQP10 || len(o.Problems) != 2 || len(o.Warnings) > 0 {
		t.Errorf("invalid limits: %+v, problems %q, warnings %q, error %v", o.AMQP10, o.Problems, o.Warnings, err)
	}
}

// TestAMQP10DefaultUser checks that a client without credentials never becomes another user than amqp1_0.default_user.
func TestAMQP10DefaultUser(t *testing.T) {
	const key = "amqp1_0.default_user = "
	for text, want := range map[string]struct{ refuses, warns bool }{
		"":              {false, false},
		key + "none":    {true, false},
		key + "guest":   {false, false},
		key + "sensors": {true, true},
		key + "sensors\nanonymous_login_user = sensors\nanonymous_login_pass = secret": {false, false},
		key + "guest\nanonymous_login_user = none":                                     {true, true},
	} {
		o, err := load(t, text)
		warns := strings.Contains(strings.Join(o.Warnings, "\n"), "also set anonymous_login_user")
		if err != nil || o.AMQP10.RefuseAnonymous != want.refuses || warns != want.warns {
			t.Errorf("%q: refuses %t, warnings %q, error %v", text, o.AMQP10.RefuseAnonymous, o.Warnings, err)
		}
	}
}
