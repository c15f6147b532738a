//go:build unix

package program

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// TestPortInUse checks that the error names the listener and the setting for its address.
func TestPortInUse(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	addr := taken.Addr().String()
	port := addr[strings.LastIndex(addr, ":")+1:]
	for text, want := range map[string]string{
		"listeners.tcp.1 = " + addr + "\nmanagement.tcp.port = 0\nprometheus.tcp.port = 0":                                     "amqp listener: listen tcp " + addr + ": bind: address already in use; change the address with --amqp or listeners.tcp",
		"listeners.tcp.1 = 127.0.0.1:0\nmanagement.tcp.port = 0\nprometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = " + port: "http/prometheus listener: listen tcp " + addr + ": bind: address already in use; change the address with --metrics or prometheus.tcp.port",
	} {
		r := startNode(t, text)
		r.await("node failed to start: " + want)
		if err := <-r.err; err == nil || err.Error() != want {
			t.Errorf("got %v\nwant %s", err, want)
		}
	}
}

// TestForeignDataWarnings checks that the first start warns about unrelated files and RabbitMQ
// data, and that later starts do not.
func TestForeignDataWarnings(t *testing.T) {
	for name, c := range map[string]struct {
		files []string
		want  string // substring of the warning; "" means no warning
	}{
		"new":                  {nil, ""},
		"dedicated disk":       {[]string{"data/lost+found", "data/logs/x.log", "data/leveret.conf"}, ""},
		"other files":          {[]string{"data/a", "data/b", "data/c", "data/d"}, "contains unrelated files: a, b, c and more"},
		"already initialized":  {[]string{"data/a", "data/format"}, ""},
		"RabbitMQ's volume":    {[]string{"mnesia/rabbit@vm/schema.DAT", "mnesia/rabbit@vm.pid"}, "mnesia/rabbit@vm contains RabbitMQ data"},
		"inside mnesia":        {[]string{"mnesia/rabbit@vm/schema.DAT"}, "contains RabbitMQ data"},
		"RabbitMQ's directory": {[]string{"data/coordination/x"}, "data contains RabbitMQ data"},
	} {
		dir := t.TempDir()
		for _, file := range c.files {
			path := filepath.Join(dir, file)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		data := filepath.Join(dir, "data")
		if name == "inside mnesia" {
			data = filepath.Join(dir, "mnesia", "leveret")
		}
		got := foreignDataWarnings(config.Options{Options: server.Options{DataDir: data},
			Files: []string{data + "/leveret.conf"},
			Log:   config.Log{Dir: data + "/logs"}})
		if text := strings.Join(got, "\n"); (text == "") != (c.want == "") || !strings.Contains(text, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
