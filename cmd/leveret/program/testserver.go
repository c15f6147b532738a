package program

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/logs"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/server"
)

// testServerCommand is what the packages in deploy/python and deploy/node run.
func (p Process) testServerCommand() *cobra.Command {
	var plugins, settings []string
	c := &cobra.Command{
		Use:   "test-server",
		Short: "Run a temporary broker for an integration test",
		Long: `Run a broker in testing mode, in memory and on free ports of 127.0.0.1. It ignores
configuration files and environment variables, and writes no files.

When the broker is ready, it prints one line of JSON with the URL of each protocol.
The log goes to standard error. The broker stops at SIGTERM or SIGINT. If standard
input is a pipe, the broker also stops when the pipe closes, so that it never
outlives the test that started it.`,
		Example:          "  leveret test-server --enable kafka,mqtt --set consumer_timeout=60000",
		Args:             cobra.NoArgs,
		PersistentPreRun: func(*cobra.Command, []string) {}, // the log does its own escaping
		RunE: func(c *cobra.Command, _ []string) error {
			o, err := testServerConfig(plugins, settings)
			if err != nil {
				return err
			}
			return p.runTestServer(c.Context(), o)
		},
	}
	c.Flags().StringArrayVar(&plugins, "enable", nil, "enable the comma-separated `PLUGINS`: "+config.PluginChoices())
	c.Flags().StringArrayVar(&settings, "set", nil, "apply a setting of rabbitmq.conf, as `KEY=VALUE`; repeatable")
	return c
}

// fixedKeys matches the settings that a test server would have to ignore, or that would make its URLs wrong.
var fixedKeys = lazyregexp.New(`(^|\.)(listeners?|tcp|ssl)(\.|$)|^(data_dir|log\.(file|dir)|cluster(_formation)?\.|` +
	`default_(user$|user_tags|pass$|permissions|vhost$)|management\.path_prefix|load_definitions|definitions\.)`)

// testServerConfig loads the configuration from the flags alone, so that a test does not depend on its machine.
func testServerConfig(plugins, settings []string) (config.Options, error) {
	src := config.Sources{File: os.DevNull, Default: config.Default()}
	var errs []error
	if len(plugins) > 0 {
		s, err := enableFlag(plugins)
		src.Flags, errs = append(src.Flags, s), append(errs, err)
	}
	for _, text := range settings {
		key, value, ok := strings.Cut(text, "=")
		switch key = strings.TrimSpace(key); {
		case !ok:
			errs = append(errs, fmt.Errorf("--set %q: expected KEY=VALUE", text))
		case fixedKeys().MatchString(key):
			errs = append(errs, fmt.Errorf("--set %s: a test server has fixed listeners, files, user and virtual "+
				"host; use `leveret server --testing` for this setting", key))
		}
		src.Flags = append(src.Flags, config.Setting{Key: key, Value: strings.TrimSpace(value), Origin: "--set"})
	}
	if err := errors.Join(errs...); err != nil {
		return config.Options{}, err
	}
	o, err := config.Load(src)
	for _, problem := range o.Problems { // a production node starts despite these, but a test should fail
		err = errors.Join(err, errors.New(problem.String()))
	}
	o.Files, o.Log.ToStderr = nil, true
	return o, err
}

// testServerOptions moves every listener to a free port, including those of plugins that are disabled.
func testServerOptions(o config.Options) server.Options {
	const free = "127.0.0.1:0"
	so := o.ServerOptions()
	so.DataDir, so.Cluster, so.Testing = "", server.Cluster{}, true
	so.HTTP, so.Metrics, so.Watermarks.DiskFree = free, free, 0
	for _, listeners := range []*[]server.Listener{&so.Listeners, &so.Stream.Listeners, &so.Kafka.Listeners,
		&so.MQTT.Listeners, &so.STOMP.Listeners, &so.WebMQTT.Listeners, &so.WebSTOMP.Listeners} {
		*listeners = []server.Listener{{Addr: free}}
	}
	if so.Kafka.InitialRebalanceDelay == config.Default().Kafka.InitialRebalanceDelay {
		so.Kafka.InitialRebalanceDelay = -1
	}
	return so
}

// testServerGrace is how long clients get to close their connections. A test often leaves one open and unread.
const testServerGrace = 100 * time.Millisecond

func (p Process) runTestServer(ctx context.Context, o config.Options) error {
	ctx, _, cancel := p.watchSignals(ctx)
	defer cancel()
	signal.Ignore(syscall.SIGPIPE)
	output, err := logs.Open(o.Log, io.Discard, p.Stderr)
	if err != nil {
		return err
	}
	defer output.Close()
	so := testServerOptions(o)
	so.Logger = output.Logger()
	s, err := server.Start(ctx, so)
	if err != nil {
		return err
	}
	if isPipe(p.Stdin) {
		go func() { // exits with the process
			_, _ = io.Copy(io.Discard, p.Stdin)
			cancel()
		}()
	}
	if err = json.NewEncoder(p.Stdout).Encode(testServerURLs(s)); err == nil {
		select {
		case <-ctx.Done():
		case err = <-s.Err():
		}
	}
	stopping, done := context.WithTimeout(context.Background(), testServerGrace)
	defer done()
	_ = s.Shutdown(stopping) // there is nothing to save
	return err
}

// isPipe also accepts a socket, which Node.js gives its child processes instead of a pipe.
func isPipe(r io.Reader) bool {
	f, ok := r.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0
}

// testServerURLs returns, for each open listener, what its clients are configured with.
func testServerURLs(s *server.Server) map[string]string {
	urls := map[string]string{"amqp": s.URL() + "%2F", "http": "http://" + s.HTTPAddr(),
		"metrics": "http://" + s.MetricsAddr() + "/metrics", "stream": s.StreamURL(), "kafka": s.KafkaAddr(),
		"mqtt": s.MQTTURL(), "web-mqtt": s.WebMQTTURL(), "web-stomp": s.WebSTOMPURL()}
	if addr := s.STOMPAddr(); addr != "" {
		urls["stomp"] = "stomp://guest:guest@" + addr
	}
	maps.DeleteFunc(urls, func(_, url string) bool { return url == "" })
	return urls
}
