package program

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

func TestTestServer(t *testing.T) {
	t.Chdir(t.TempDir())
	stdin, input, err := os.Pipe()
	testkit.Check(t, err)
	defer stdin.Close()
	output, stdout := io.Pipe()
	var log bytes.Buffer
	code := make(chan int)
	go func() {
		p := Process{Environ: []string{"RABBITMQ_DEFAULT_USER=other"}, Stdin: stdin, Stdout: stdout, Stderr: &log}
		exit := p.Run(t.Context(), strings.Fields("test-server --enable kafka,stream --enable web-mqtt,web-stomp"))
		stdout.Close()
		code <- exit
	}()
	var urls map[string]string
	if err := json.NewDecoder(output).Decode(&urls); err != nil {
		t.Fatalf("%v, code %d: %s", err, <-code, &log)
	}
	testkit.Equal(t, "protocols", strings.Join(slices.Sorted(maps.Keys(urls)), " "),
		"amqp http kafka metrics mqtt stomp stream web-mqtt web-stomp")
	for protocol, url := range urls {
		if !strings.Contains(url, "127.0.0.1:") {
			t.Errorf("%s listens on %s", protocol, url)
		}
	}
	client.Open(t, urls["amqp"]).Declare("q", true, nil)

	input.Close()
	testkit.Equal(t, "exit code", <-code, 0)
	if files, _ := os.ReadDir("."); len(files) > 0 || !strings.Contains(log.String(), "started TCP listener") {
		t.Errorf("files: %v, log: %s", files, &log)
	}
}

func TestTestServerRefusesSettings(t *testing.T) {
	for setting, want := range map[string]string{
		"heartbeat":                  "expected KEY=VALUE",
		"heartbeta=5":                "unknown key heartbeta",
		"mqtt.allow_anonymous=maybe": "mqtt.allow_anonymous",
		"listeners.tcp.1=5672":       "use `leveret server --testing`",
		"management.tcp.port=15672":  "use `leveret server --testing`",
		"default_user=app":           "use `leveret server --testing`",
		"data_dir=data":              "use `leveret server --testing`",
	} {
		if _, err := testServerConfig([]string{"mqtt"}, []string{setting}); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", setting, err, want)
		}
	}
}
