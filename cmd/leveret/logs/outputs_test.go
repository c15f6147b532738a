package logs

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
)

// configure returns the log options of a configuration file with the given text.
func configure(t *testing.T, text string) config.Log {
	t.Helper()
	src := config.Sources{File: filepath.Join(t.TempDir(), "rabbitmq.conf"), Default: config.Default()}
	src.Default.DataDir = filepath.Dir(src.File)
	testkit.Check(t, os.WriteFile(src.File, []byte(text), 0o600))
	o, err := config.Load(src)
	if err != nil || len(o.Warnings)+len(o.Problems) > 0 {
		t.Fatal(err, o.Warnings, o.Problems)
	}
	return o.Log
}

func openConfigured(t *testing.T, o config.Log) (*slog.Logger, *Logs, *bytes.Buffer) {
	t.Helper()
	return openConsoleLogs(t, func(l *config.Log) { *l = o })
}

func expectMatch(t *testing.T, got, pattern string) {
	t.Helper()
	if !regexp.MustCompile("^" + pattern + "$").MatchString(got) {
		t.Errorf("got %q, want %s", got, pattern)
	}
}

func TestFormatterOptions(t *testing.T) {
	r := record{time.Unix(86400, 5000).UTC(), slog.LevelWarn, "queue", "<0.7.0>", "a\nb", []slog.Attr{slog.Int("n", 1)}}
	for text, want := range map[string]string{
		"F.time_format = rfc3339_T\nF.level_format = uc4\nF.single_line = on":                                                     "1970-01-02T00:00:00.000005+00:00 [WARN] <0.7.0> a, b n=1\n",
		"F.time_format = lager_default\nF.level_format = lc3\nF.single_line = on":                                                 "1970-01-02 00:00:00.000 [wrn] <0.7.0> a, b n=1\n",
		"F.time_format = epoch_usecs\nF.plaintext.format = $time $domain $ $x $msg!":                                              "86400000005 rabbitmq.queue $ <unknown x> a!\n86400000005 rabbitmq.queue $ <unknown x> b n=1!\n",
		"F = json\nF.time_format = epoch_secs\nF.json.field_map = msg time:ts pid:- absent":                                       `{"msg":"a\nb","ts":86400,"level":"warning","domain":"rabbitmq.queue","n":1}` + "\n",
		"F = json\nF.json.verbosity_map = info:1 *:0\nF.json.field_map = verbosity:v *:-":                                         `{"v":0}` + "\n",
		"F = json\nF.json.field_map = *:-":                                                                                        "{}\n",
		"F.plaintext.format = $pid\nF.single_line = on\nlog.console.use_colors = on\nlog.console.color_esc_seqs.warning = \\e[1m": "\x1b[1m<0.7.0>\x1b[0m\n",
	} {
		o := configure(t, strings.ReplaceAll(text, "F", "log.console.formatter"))
		if got := string(newFormatter(o.Console)(nil, r)); got != want {
			t.Errorf("%s:\n got %q\nwant %q", text, got, want)
		}
	}
}

// TestCategoryFiles checks that a category's lines go only to its file, which categories can share.
func TestCategoryFiles(t *testing.T) {
	o := configure(t, "log.file = main.log\nlog.file.formatter.plaintext.format = $msg\nlog.connection.file = c.log\n"+
		"log.channel.file = c.log\nlog.channel.rotation.count = 1\nlog.queue.file = main.log/impossible")
	log, l, console := openConfigured(t, o)
	for _, domain := range []string{"connection", "channel", "queue"} {
		log.With("domain", domain).Info(domain)
	}
	testkit.Check(t, l.Rotate())
	for name, want := range map[string]string{"main.log.0": "queue\n", "c.log.0": "connection\nchannel\n"} {
		if got, err := os.ReadFile(filepath.Join(o.Dir, name)); string(got) != want {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	expectMatch(t, outputWithoutTimes(t, l, console), `\[info\] <0.1.0> queue\n`)
	if p := l.Problems(); len(p) != 1 || !strings.HasPrefix(p[0].Text, "log.queue.file is ignored: ") {
		t.Error(p)
	}
}

func TestExchangeHandler(t *testing.T) {
	_, l, _ := openConfigured(t, configure(t, "log.exchange.level = error\nlog.exchange.formatter = json"))
	var body strings.Builder
	log := slog.New(l.ExchangeHandler(&body))
	log.Warn("skipped")
	log.Error("published")
	expectMatch(t, body.String(), `\{"time":.*"msg":"published".*\}\n`)
}

func readDatagram(t *testing.T, c net.PacketConn) string {
	t.Helper()
	b := make([]byte, 1<<16)
	testkit.Check(t, c.SetDeadline(time.Now().Add(time.Minute)))
	n, _, err := c.ReadFrom(b)
	testkit.Check(t, err)
	return string(b[:n])
}

func syslogAt(a net.Addr) string {
	_, port, _ := net.SplitHostPort(a.String())
	return "log.syslog = true\nlog.syslog.ip = 127.0.0.1\nlog.syslog.port = " + port + "\n"
}

func TestSyslogUDP(t *testing.T) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	testkit.Check(t, err)
	defer c.Close()
	log, _, _ := openConfigured(t, configure(t, syslogAt(c.LocalAddr())+"log.syslog.level = warning"))
	log.Info("skipped")
	log.Warn("one\ntwo")
	for _, text := range []string{"one", "two"} {
		expectMatch(t, readDatagram(t, c), `<28>\w{3} [ \d]\d \d\d:\d\d:\d\d \S+ rabbit\[\d+\]: `+text)
	}
}

// TestSyslogTLS checks the framing, and that the output reconnects after the server has closed the
// connection.
func TestSyslogTLS(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	cert, err := tls.LoadX509KeyPair(a.Issue("syslog", x509.Certificate{}))
	testkit.Check(t, err)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}})
	testkit.Check(t, err)
	messages := make(chan string)
	go func() { // reads one message from each of two connections
		defer close(messages)
		defer listener.Close()
		for range 2 {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			r, length := bufio.NewReader(c), int64(0)
			_, _ = fmt.Fscanf(r, "%d ", &length) // after an error, the message is empty
			text, _ := io.ReadAll(io.LimitReader(r, length))
			c.Close()
			messages <- string(text)
		}
	}()
	log, _, _ := openConfigured(t, configure(t, syslogAt(listener.Addr())+"log.syslog.transport = tls\n"+
		"log.syslog.protocol = rfc5424\nlog.syslog.facility = local0\nlog.syslog.identity = mq\n"+
		"log.syslog.multiline_mode = true\nlog.syslog.ssl_options.cacertfile = "+a.File))
	for received, limit := 0, time.After(time.Minute); received < 2; {
		log.Error("one\ntwo") // a line that is sent just after the server's close is lost
		select {
		case m := <-messages:
			expectMatch(t, m, `<131>1 \S+Z \S+ mq \d+ - - one\ntwo`)
			received++
		case <-time.After(50 * time.Millisecond):
		case <-limit:
			t.Fatalf("received %d messages", received)
		}
	}
}

func TestAccessLogFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "access")
	_, l, _ := openConfigured(t, configure(t, "management.http_log_dir = "+dir))
	for hour := range 2 {
		l.access.w.(*hourlyFile).now = func() time.Time { return time.Date(2026, 1, 2, hour, 0, 0, 0, time.UTC) }
		fmt.Fprintln(l.AccessLog(), hour)
		flush(t, l)
		got, err := os.ReadFile(filepath.Join(dir, fmt.Sprint("access.log.2026_01_02_0", hour)))
		if string(got) != fmt.Sprintln(hour) {
			t.Errorf("hour %d: %q, %v", hour, got, err)
		}
	}
}
