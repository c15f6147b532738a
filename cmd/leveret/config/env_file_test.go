package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestEnvFile checks that each line is evaluated as a shell would, or causes a warning that names
// it.
func TestEnvFile(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	short, _, _ := strings.Cut(host, ".")
	for text, want := range map[string]string{
		"NODENAME=a@b   # c": "a@b",
		"NODENAME=a@b#c":     "a@b#c",
		"NODENAME='a@b';":    "a@b",
		"\ufeffexport RABBITMQ_NODENAME=\"a@b\"\r\n":         "a@b",
		"H=b\nNODENAME=\"a@$H\"":                             "a@b",
		"H=b\nNODENAME='a@$H'":                               "a@$H",
		"NODENAME=rabbit@${OUTSIDE}":                         "rabbit@x",
		"NODENAME=rabbit@${NOT_SET:-b}":                      "rabbit@b",
		"NODENAME=rabbit@$HOSTNAME":                          "rabbit@" + host,
		"NODENAME=rabbit@$(hostname -s)":                     "rabbit@" + short,
		"NODENAME=rabbit@`hostname`":                         "rabbit@" + host,
		"NODENAME=a@\\\nb":                                   "a@b",
		"NODENAME=a@b\nif [ -f /x ]; then\nNODENAME=c@d\nfi": ", 1 warnings",
		"if true; then x; fi\nNODENAME=a@b":                  "a@b, 1 warnings",
		"NODENAME=rabbit@$NOT_SET":                           ", 1 warnings",
		"NODENAME=rabbit@$(curl http://h)":                   ", 1 warnings",
		"A=1; NODENAME=a@b":                                  "a@b",
		"export H=b NODENAME=a@b C=d":                        "a@b",
		`export "NODENAME=a@b"`:                              "a@b",
		"readonly NODENAME=a@b":                              "a@b",
		"NODENAME=\"a\nb\"":                                  "a\nb",
		`NODENAME=a\@\"b`:                                    `a@"b`,
		`NODENAME="a\"\b"`:                                   `a"\b`,
		"NODENAME=c@d\nNODENAME=a@b":                         "a@b",
		"RABBITMQ_NODENAME=a@b\nNODENAME=c@d":                "a@b",
		"NODENAME=${NODENAME}a\nNODENAME+=@b":                "a@b",
		"NODENAME=a@b\nunset NODENAME":                       "",
		". $DIR/more\nNODENAME=a@$H":                         "a@sourced",
		"H=$(x)\nNODENAME=a@${H:-b}":                         ", 2 warnings",
		"ulimit -n 65536\nNODENAME=a@b":                      "a@b, 1 warnings",
	} {
		dir := writeFiles(t, map[string]string{"rabbitmq-env.conf": text, "more": "\ufeffH=sourced\r\n"})
		o := Default()
		l := loader{options: &o, variables: []string{"OUTSIDE=x", "DIR=" + dir}, environ: map[string]string{}}
		l.readEnvFile(dir)
		got := l.environ["NODENAME"]
		if n := len(o.Warnings); n > 0 {
			got += ", " + string(rune('0'+n)) + " warnings"
			if !strings.HasPrefix(o.Warnings[0], filepath.Join(dir, "rabbitmq-env.conf")+":") {
				t.Errorf("%q: %q names no line", text, o.Warnings[0])
			}
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
