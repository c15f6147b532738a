package program

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/server"
)

// listenerSettings maps a listener's protocol to the flag or key that sets its address.
var listenerSettings = map[string]string{
	"amqp": "--amqp or listeners.tcp", "amqp/ssl": "listeners.ssl",
	"http": "--http or management.tcp.port", "https": "management.ssl.port",
	"http/prometheus": "--metrics or prometheus.tcp.port", "https/prometheus": "prometheus.ssl.port",
	"clustering": "cluster.listen",
	"stream":     "stream.listeners.tcp", "stream/ssl": "stream.listeners.ssl",
	"kafka": "kafka.listeners.tcp", "kafka/ssl": "kafka.listeners.ssl",
	"mqtt": "mqtt.listeners.tcp", "mqtt/ssl": "mqtt.listeners.ssl",
	"stomp": "stomp.listeners.tcp", "stomp/ssl": "stomp.listeners.ssl",
	"http/web-mqtt": "web_mqtt.tcp.port", "https/web-mqtt": "web_mqtt.ssl.port",
	"http/web-stomp": "web_stomp.tcp.port", "https/web-stomp": "web_stomp.ssl.port",
}

// withListenerHint extends a listen error with the setting that changes the address. It returns
// other errors unchanged.
func withListenerHint(err error) error {
	var e *server.ListenError
	if errors.As(err, &e) {
		return fmt.Errorf("%w; change the address with %s", err, listenerSettings[e.Protocol])
	}
	return err
}

// checkStartup returns the error that would prevent a node from starting with o, or nil.
func checkStartup(ctx context.Context, o config.Options) error {
	return server.Check(ctx, o.ServerOptions())
}

// foreignDataWarnings warns, on a node's first start only, about RabbitMQ data that the operator
// may expect the node to adopt, and about unrelated files in the data directory.
func foreignDataWarnings(o config.Options) (warnings []string) {
	entries, err := os.ReadDir(o.DataDir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil // startup reports the error
	}
	own := []string{"lock", "lost+found", config.StoredPluginsFile, filepath.Base(o.Log.Dir)}
	for _, name := range o.Files {
		own = append(own, filepath.Base(name))
	}
	var others []string
	for _, e := range entries {
		if e.Name() == "format" { // the directory is already initialized
			return nil
		}
		if !slices.Contains(own, e.Name()) {
			others = append(others, e.Name())
		}
	}
	mnesia := filepath.Dir(o.DataDir)
	if filepath.Base(mnesia) != "mnesia" {
		mnesia = filepath.Join(mnesia, "mnesia")
	}
	siblings, _ := filepath.Glob(filepath.Join(mnesia, "*")) // the pattern is valid
	for _, dir := range append(siblings, o.DataDir) {
		if hasRabbitMQData(dir) {
			return []string{dir +
				" contains RabbitMQ data, which Leveret neither reads nor changes: this node starts without " +
				"those queues, users and messages. " +
				"To migrate everything except messages, run `rabbitmqctl export_definitions FILE` on the " +
				"RabbitMQ node and `rabbitmqctl import_definitions FILE` on this node"}
		}
	}
	if len(others) > 0 {
		warnings = append(warnings,
			fmt.Sprintf("data directory %s contains unrelated files: %s. Give the node a dedicated directory",
				o.DataDir, abbreviateList(others)))
	}
	return warnings
}

// hasRabbitMQData reports whether dir contains RabbitMQ's data, from either Mnesia or Khepri.
func hasRabbitMQData(dir string) bool {
	return slices.ContainsFunc([]string{"schema.DAT", "msg_stores", "coordination"}, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	})
}

// abbreviateList joins the first three names and indicates whether there are more.
func abbreviateList(names []string) string {
	if len(names) > 3 {
		return strings.Join(names[:3], ", ") + " and more"
	}
	return strings.Join(names, ", ")
}

// checkNoOtherNode fails if another process serves the control socket of the data directory. The lock
// on the directory is not enough: a node releases it at stop_app, and a second process would take over
// its socket and its PID file, so that no CLI tool could reach the first process again.
func checkNoOtherNode(ctx context.Context, o config.Options) error {
	// A cancelled dial would look like a stale socket.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	c, err := hostnet.Dial(ctx, "unix", controlSocket(o))
	if err != nil {
		return nil // there is no socket, or a crash has left it behind
	}
	_ = c.Close()
	return fmt.Errorf("data directory %s is in use by another node; run start_app if its broker is stopped, "+
		"shut that node down, or use another --data-dir", o.DataDir)
}
