package admin

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

// TestParse checks that options may appear anywhere and may be abbreviated.
func TestParse(t *testing.T) {
	for line, want := range map[string]struct {
		set   settings
		words string
		err   string
	}{
		"list queues":                         {settings{}, "list queues", ""},
		"-H h list -P 1 queues --vhost=a=b":   {settings{"hostname": "h", "port": "1", "vhost": "a=b"}, "list queues", ""},
		"-qsfkvp list - x":                    {settings{"verbose": no, "ssl": yes, "format": "kvp"}, "list - x", ""},
		"--form tsv --sort x --sort-r -d3":    {settings{"format": "tsv", "sort": "x", "sort_reverse": yes, "depth": "3"}, "", ""},
		"list -- -q --nosuch":                 {settings{}, "list -q --nosuch", ""},
		"-p -q list":                          {settings{"password": "-q"}, "list", ""},
		"--password= list":                    {settings{"password": ""}, "list", ""},
		"-t 0 -t 7":                           {settings{"request_timeout": "7"}, "", ""},
		"-Z":                                  {err: "no such option: -Z"},
		"-qZ":                                 {err: "no such option: -Z"},
		"--nosuch=1":                          {err: "no such option: --nosuch"},
		"declare queue --name q":              {err: "no such option: --name"},
		"--ssl-ca":                            {err: "--ssl-ca-cert-file option requires 1 argument"},
		"--ssl-c":                             {err: "ambiguous option: --ssl-c (--ssl-ca-cert-file, --ssl-cert-file?)"},
		"--quiet=1":                           {err: "--quiet option does not take a value"},
		"list -f":                             {err: "-f option requires 1 argument"},
		"-t -1":                               {err: "option -t: invalid integer value: '-1'"},
		"--request-timeout=99999999999999999": {err: "option --request-timeout: invalid integer value"},
	} {
		set, words, err := parseV3(strings.Fields(line))
		switch {
		case want.err != "":
			if e, ok := err.(*misuse); !ok || e.Code != exitOption || !strings.Contains(e.Text, want.err) {
				t.Errorf("%s: %v, want %s", line, err, want.err)
			}
		case err != nil || !reflect.DeepEqual(set, want.set) || strings.Join(words, " ") != want.words:
			t.Errorf("%s: %v %q, %v", line, set, words, err)
		}
	}
}

func TestErrorsNameCauseAndHideSecrets(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	write(t, filepath.Join(dir, "bad"), "[default]\npassword = s3cret\n[other]\ns3cret\n")
	write(t, filepath.Join(dir, "percent"),
		"[default]\npassword = %s3cret\n[loop]\nusername = %(password)s\npassword=%(username)s\n[flag]\nssl = s3cret\n")
	for line, want := range map[string]string{
		"declare queue nam=q":                                     `"nam" is not recognised`,
		"declare queue durable=true":                              `mandatory argument "name" is required`,
		"declare user name=u tags=":                               `mandatory argument "password" or "password_hash" is required`,
		"declare user name= password=s3cret tags=":                `Argument "name" must not be empty`,
		"declare user name=u passwort=s3cret tags=":               `"passwort" is not recognised`,
		`declare parameter component=c name=n value={"p":"s3cret`: "Could not parse JSON of value: line 1, column 12: unexpected end of JSON input",
		"declare parameter component=c name=n value=":             "Could not parse JSON of value: line 1, column 1: unexpected end of JSON input",
		"publish routing_key=k properties={a} payload=s3cret":     "Could not parse JSON of properties: line 1, column 2: invalid character 'a'",
		"-c DIR/bad list queues":                                  "line 4: expected name = value",
		"-c DIR/percent list queues":                              "password: % must be %%",
		"-c DIR/percent -N loop list queues":                      "must be %%",
		"-c DIR/percent -N flag list queues":                      "ssl must be True or False",
		"-c DIR/percent -N none list queues":                      "section 'none'",
		"-U user:s3cret@host list queues":                         "--base-uri must have the form",
		"-U ftp://u:s3cret@host list queues":                      "--base-uri must have the form",
		"-U http://u:s3cret@127.0.0.1:1/x list queues":            "Could not connect: dial tcp 127.0.0.1:1: connect: connection refused",
		"-p s3cret -P 70000 list queues":                          "Port 70000",
		"-p s3cret -s --ssl-ca-cert-file DIR/none list queues":    "Could not read the CA certificates: open DIR/none",
		"-p s3cret -s --ssl-ca-cert-file DIR/bad list queues":     "DIR/bad contains no PEM certificate",
		"-p s3cret -s --ssl-cert-file DIR/none list queues":       "Could not read the client certificate: open DIR/none",
		"-f nosuch get queue=q":                                   "Format nosuch not recognised; the formats are raw_json",
		"-d deep list users":                                      "Depth deep",
		"declare queue name=\xff":                                 "is not valid UTF-8",
	} {
		exit, out, errOut := runLeveret(t, "", strings.Fields(strings.ReplaceAll(line, "DIR", dir)))
		errOut = strings.ReplaceAll(errOut, dir, "DIR")
		if exit != exitFailed || out != "" || !strings.Contains(errOut, want) || strings.Contains(errOut, "s3cret") {
			t.Errorf("%s: exit %d, %q, %q\nwant %s", line, exit, out, errOut, want)
		}
	}
}

// TestNull checks that null is an empty cell, except in the formats where the script prints None.
func TestNull(t *testing.T) {
	for name, want := range map[string]string{
		"table": "+---+---+\n| a | n |\n+---+---+\n|   | 1 |\n+---+---+\n", "tsv": "a\tn\n\t1\n", "kvp": "a=\"None\" n=\"1\"\n", "bash": "",
	} {
		g := testCase{args: words("-f " + name + " list users"), response: `[{"n":1,"a":null}]`}
		if o, errOut := g.run(t, ""); o.Exit != 0 || o.Stdout != want {
			t.Errorf("%s: %+v %s, want %q", name, o, errOut, want)
		}
	}
}

// TestImprovementsOverScript covers cases in which RabbitMQ's script fails or loses data.
func TestImprovementsOverScript(t *testing.T) {
	for _, c := range []struct {
		testCase
		want string
	}{
		{testCase{args: words("publish routing_key=k"), response: `{"routed":true}`, stdin: "a\xff\x00"},
			`"payload":"Yf8A","payload_encoding":"base64"`},
		{testCase{args: words("get queue=q payload_file=DIR/out"),
			response: `[{"payload":"/wAK","payload_encoding":"base64"}]`}, "\xff\x00\n"},
		{testCase{args: words("list queues é a&b"), response: "[]"}, "columns=é,a&b"},
		{testCase{args: []string{"-V", "a b", "-S", "c d", "list", "queues"}, response: "[]"},
			"/api/queues/a%20b | columns=name,messages&sort=c d"},
		{testCase{args: words("import DIR/in"), status: 204, file: "{}"},
			"Uploaded definitions from \"127.0.0.1\" to DIR/in.\n"},
		{testCase{args: words("import DIR/in"), file: "{}", response: `{"schedules":[{"vhost":"/","name":"s","next":[1000]}]}`},
			`Schedule "s" in vhost "/" runs next at 1970-01-01T00:00:01Z`},
		{testCase{args: words("-N section -q list users"), response: "[]",
			conf: "[section]\nhostname=127.0.0.1\nport=PORT\nssl=no\nrequest_timeout=5\n\n\n"}, "GET | /api/users"},
		{testCase{args: words("-N section -q list users"), response: "[]",
			conf: "\ufeff[section]\r\nhostname=127.0.0.1\r\nport=PORT\r\n"}, "GET | /api/users"},
	} {
		if o, errOut := c.run(t, ""); o.Exit != 0 || !strings.Contains(fmt.Sprint(*o), c.want) {
			t.Errorf("%s: %+v %s\nwant %q", c.name(), o, errOut, c.want)
		}
	}
	g := testCase{args: words("get queue=q payload_file=DIR/none/out"), response: messageResponse}
	if o, _ := g.run(t, ""); o.Exit != exitFailed || len(o.Requests) != 0 {
		t.Errorf("a message was fetched although it could not be saved: %+v", o)
	}
	g = testCase{args: words("get queue=q payload_file=DIR/in"), status: 404, file: "kept"}
	dir := t.TempDir()
	kept := filepath.Join(dir, "kept")
	write(t, kept, "kept")
	g.args[2] = "payload_file=" + kept
	if o, _ := g.run(t, ""); o.Exit != exitFailed {
		t.Errorf("%+v", o)
	}
	if text, err := os.ReadFile(kept); err != nil || string(text) != "kept" {
		t.Errorf("the file contains %q after a failed request: %v", text, err)
	}
}

// TestErrorResponses checks that an error shows the node's reason, or else the status and path.
func TestErrorResponses(t *testing.T) {
	for _, c := range []struct {
		status         int
		response, want string
	}{
		{400, `{"error":"bad_request","reason":"inequivalent arg 'durable'"}`, "*** inequivalent arg 'durable'"},
		{400, `{"reason":{"a":1}}`, `*** {"a":1}`},
		{401, `{"reason":"User can only log in via localhost"}`,
			"*** Access refused: /api/queues/%2F/q: User can only log in via localhost"},
		{401, "", "*** Access refused: /api/queues/%2F/q"},
		{404, `{"reason":"Not Found"}`, "*** Not found: /api/queues/%2F/q"},
		{405, "", "*** Received response 405 Method Not Allowed for path /api/queues/%2F/q"},
		{500, "<html>", "*** Received response 500 Internal Server Error for path /api/queues/%2F/q"},
		{302, "", "*** Received response 302 Found for path /api/queues/%2F/q"},
	} {
		g := testCase{args: words("delete queue name=q"), status: c.status, response: c.response}
		if o, errOut := g.run(t, ""); o.Exit != exitFailed || o.Stdout != "" || errOut != c.want {
			t.Errorf("%d %s: %+v %q, want %q", c.status, c.response, o, errOut, c.want)
		}
	}
}

// TestTLS checks certificate verification and the options that relax it.
func TestTLS(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter,
		_ *http.Request) {
		fmt.Fprint(w, "[]")
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	write(t, ca, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})))
	t.Setenv("HOME", t.TempDir())
	port := s.URL[strings.LastIndex(s.URL, ":")+1:]
	for line, want := range map[string]string{
		"-H 127.0.0.1 -s --ssl-ca-cert-file CA":                                     "",
		"-U https://127.0.0.1 --ssl-ca-cert-file CA":                                "",
		"-H 127.0.0.1 -s -k":                                                        "",
		"-H 127.0.0.1 -s":                                                           "certificate",
		"-H 127.0.0.1 -s --ssl-disable-hostname-verification":                       "certificate",
		"-H localhost -s --ssl-ca-cert-file CA":                                     "not localhost",
		"-H localhost -s --ssl-ca-cert-file CA --ssl-disable-hostname-verification": "",
		"-H 127.0.0.1": "Received response 400",
	} {
		exit, out, errOut := runLeveret(t, "",
			append(strings.Fields(strings.ReplaceAll(line, "CA", ca)), "-P", port, "-f", "raw_json", "list", "queues"))
		if want == "" && (exit != 0 || out != "[]\n") ||
			want != "" && (exit != exitFailed || !strings.Contains(errOut, want)) {
			t.Errorf("%s: exit %d, %q, %q; want %q", line, exit, out, errOut, want)
		}
	}
}

// TestRequestTimeout checks that a request to an unresponsive node times out.
func TestRequestTimeout(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() // the listener never accepts
	t.Setenv("HOME", t.TempDir())
	_, port, _ := net.SplitHostPort(l.Addr().String())
	if exit, _, errOut := runLeveret(t, "", words("-t 1 -P "+port+" list queues")); exit != exitFailed ||
		!strings.Contains(errOut, "Could not connect: ") {
		t.Errorf("exit %d, %q", exit, errOut)
	}
}

// TestDecode checks that invalid or too deeply nested JSON is an error, and that values are
// formatted as in Python.
func TestDecode(t *testing.T) {
	for _, text := range []string{"", "{", `{"a":1}x`, "[1,]", "NaN", `{"a"}`, "{1:2}", strings.Repeat("[", 1<<20)} {
		if v, err := ctl.Parse([]byte(text)); err == nil {
			t.Errorf("%.20q is %v", text, v)
		}
	}
	for in, want := range map[string]string{
		`{"b":1,"a":[true,null,"x"],"b":2}`: `{"b": 2, "a": [true, null, "x"]}`,
		"-0":                                "0",
		"-0.0":                              "-0.0",
		"9007199254740993":                  "9007199254740993",
		"1e999":                             "Infinity",
		"-1e999":                            "-Infinity",
		"123456789012345680.0":              "1.2345678901234568e+17",
		"0.1":                               "0.1",
	} {
		v, err := ctl.Parse([]byte(in))
		if got := compact(v); err != nil || got != want {
			t.Errorf("%s is %s, %v; want %s", in, got, err, want)
		}
	}
	v, _ := ctl.Parse([]byte(`{"z":{"y":1},"a":"<"}`))
	if raw, err := json.Marshal(v); err != nil || string(raw) != `{"z":{"y":1},"a":"\u003c"}` {
		t.Errorf("%s, %v", raw, err)
	}
}

// TestHelp checks that the help lists every option and subcommand.
func TestHelp(t *testing.T) {
	for _, args := range []string{"--help", "-h", "help", "list --help"} {
		_, out, _ := runLeveret(t, "", words(args))
		for _, o := range options {
			if !strings.Contains(out, "--"+o.name) {
				t.Errorf("%s lacks --%s", args, o.name)
			}
		}
	}
	_, out, _ := runLeveret(t, "", words("help subcommands"))
	for _, line := range []string{
		"  list operator_policies [<column>...]", "  show overview [<column>...]", "  close connection name=...", "  import <file>",
		"  declare user name=... password=... OR password_hash=... tags=... [hashing_algorithm=...]",
		"  declare queue name=... [auto_delete=... durable=... arguments=... node=... queue_type=...]",
		"  delete binding source=... destination_type=... destination=... [properties_key=...]",
		"  publish routing_key=... [payload=... properties=... exchange=... payload_encoding=...]",
	} {
		if !strings.Contains(out, line+"\n") {
			t.Errorf("help subcommands lacks %s", line)
		}
	}
	if _, out, _ = runLeveret(t, "", words("help config")); !strings.Contains(out, "hostname = localhost") {
		t.Errorf("help config is %s", out)
	}
	if exit, out, _ := runLeveret(t, "", words("--version")); exit != 0 ||
		!strings.HasPrefix(out, "rabbitmqadmin 3.10.8 (Leveret") {
		t.Errorf("--version: %d, %s", exit, out)
	}
	if _, out, _ = runLeveret(t, "", words("--bash-completion")); !strings.Contains(out,
		"complete -F _rabbitmqadmin rabbitmqadmin") {
		t.Errorf("--bash-completion: %s", out)
	}
}
