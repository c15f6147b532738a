package config

import (
	"slices"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	// The expected values are those of RabbitMQ's parser, except in the last three cases.
	cases := []struct{ name, line, key, value string }{
		{"plain", "a.b = 1", "a.b", "1"},
		{"no blanks", "a.b=1", "a.b", "1"},
		{"blanks around", "\t a.b  =  x y \t", "a.b", "x y"},
		{"carriage return", "a.b = x\r", "a.b", "x"},
		{"carriage returns alone", "# c\ra.b = x\r# d\r", "a.b", "x"},
		{"trailing comment", "a.b = abc # c", "a.b", "abc"},
		{"comment without blank", "a.b = abc#def", "a.b", "abc"},
		{"double quotes stay", `a.b = "x"`, "a.b", `"x"`},
		{"apostrophe", "a.b = don't", "a.b", "don't"},
		{"equals sign in the value", "a.b = x=y", "a.b", "x=y"},
		{"hyphen and underscore", "loopback_users.a-b_c = true", "loopback_users.a-b_c", "true"},
		{"escaped dot", `default_users.a\.b.tags = x`, `default_users.a\.b.tags`, "x"},
		{"single quotes keep a #", "a = 'x # y' # z", "a", "x # y"},
		{"a quote that does not close", "a = 'x # y", "a", "'x"},
		{"nothing in quotes", "a = '' # c", "a", ""},
		{"several lines", "a = '''\r\n x # y\r\n\r\nz\r\n''' # c", "a", " x # y\n\nz"},
		{"three quotes in a line", "a = '''x'''", "a", "x"},
		{"another file", "include conf.d/x y.conf # c", include, "conf.d/x y.conf"},
		{"byte order mark", "\ufeffa = 1", "a", "1"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			got, errs := parse("f", "# first\n\n"+c.line)
			if strings.HasPrefix(c.line, "\ufeff") {
				got, errs = parse("f", c.line)
			}
			if len(errs) > 0 || len(got) != 1 || got[0].Key != c.key || got[0].Value != c.value {
				t.Fatalf("got %+v, %v; want %s = %q", got, errs, c.key, c.value)
			}
		})
	}
}

func TestParseErrors(t *testing.T) {
	for line, want := range map[string]string{
		"a.b":                      "f:2: syntax error: expected key = value",
		"a b = s3cret":             "f:2: syntax error: expected key = value",
		"a..b = 1":                 "f:2: syntax error: expected key = value",
		".a = 1":                   "f:2: syntax error: expected key = value",
		"a.$b = 1":                 "f:2: syntax error: expected key = value",
		"a.b@c = 1":                "f:2: syntax error: expected key = value",
		"= 1":                      "f:2: syntax error: expected key = value",
		"[{rabbit,[]}].":           "f:2: syntax error: expected key = value",
		"a.b =":                    "f:2: a.b: value is missing",
		"a.b = # nothing":          "f:2: a.b: value is missing",
		"include":                  "f:2: syntax error: expected key = value",
		"default_pass: s3cret\x00": "f:2: syntax error: expected key = value",
	} {
		got, errs := parse("f", "x = 1\n"+line+"\ny = 2")
		if len(errs) != 1 || errs[0].Error() != want || len(got) != 2 {
			t.Errorf("%q: got %v and %d settings, want %q", line, errs, len(got), want)
		}
	}
}

// FuzzParse checks that the parser never panics, accepts only valid keys, and starts every error
// with its origin.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"a.b = 1\n", "# c\n\na=1#x", "default_pass = 'a # b'", "a = ''", `a\.b.c = 1`,
		"\\. = 1", "listeners.tcp.1 = ::1:5672\nheartbeat = x"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		settings, errs := parse("f", text)
		for _, s := range settings {
			if !validKey(s.Key) && s.Key != include || !strings.HasPrefix(s.Origin, "f:") {
				t.Fatalf("accepted %+v", s)
			}
		}
		for _, err := range errs {
			if err == nil || !strings.HasPrefix(err.Error(), "f:") {
				t.Fatalf("error %v", err)
			}
		}
		o := Default()
		l := loader{options: &o, settings: settings}
		l.apply()
		l.finish()
	})
}

func TestMasked(t *testing.T) {
	for text, want := range map[string]string{
		"default_pass = a":                                        mask,
		"default_users.eve.password = a":                          mask,
		"ssl_options.password = a":                                mask,
		"auth_oauth2.oauth_providers.x.client_secret = a":         mask,
		"erlang.cookie = a":                                       mask,
		"ssl_options.key.RSAPrivateKey = a":                       mask,
		"ssl_options.keyfile = /k.pem":                            "/k.pem",
		"heartbeat = 10":                                          "10",
		"default_user = eve":                                      "eve",
		"definitions.https.url = https://eve:p@ss@h.example/a@b":  "https://" + mask + "@h.example/a@b",
		"definitions.https.url = https://h.example/a@b":           "https://h.example/a@b",
		"definitions.https.url = https://h/d?a=b&c&ZA==":          "https://h/d?a=" + mask + "&" + mask + "&" + mask,
		"definitions.https.url = https://h?a=b@c":                 "https://" + mask,
		"cluster_formation.consul.acl_token = a":                  mask,
		"definitions.tls.password = a":                            mask,
		"management.cors.allow_origins.1 = https://pages.example": "https://pages.example",
	} {
		settings, errs := parse("f", text)
		if len(errs) > 0 || len(settings) != 1 {
			t.Fatal(text, errs)
		}
		if got := settings[0].masked().Value; got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// TestSettings checks that Options.Settings has the last setting of each key, sorted by key.
func TestSettings(t *testing.T) {
	o, err := Load(Sources{Default: Default(), Environ: []string{"RABBITMQ_DEFAULT_PASS=p"}, Flags: []Setting{
		{Key: "heartbeat", Value: "5", Origin: "--a"}, {Key: "channel_max", Value: "7", Origin: "--b"},
		{Key: "heartbeat", Value: "6", Origin: "--c"}}})
	want := []Setting{{"channel_max", "7", "--b"},
		{"default_pass", mask, "environment variable RABBITMQ_DEFAULT_PASS"}, {"heartbeat", "6", "--c"}}
	if err != nil || !slices.Equal(o.Settings, want) {
		t.Errorf("%v, %v, want %v", o.Settings, err, want)
	}
	if o.firstUser().Password != "p" {
		t.Error("the effective password is masked")
	}
}
