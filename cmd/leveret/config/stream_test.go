package config

import (
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
)

const streamEnabled = "enabled_plugins = rabbitmq_stream\n"

// TestStreamSettingsFromEverySource sets the same values in rabbitmq.conf and in advanced.config.
func TestStreamSettingsFromEverySource(t *testing.T) {
	want := server.Stream{Listeners: []server.Listener{{Addr: "[::]:5553"}, {Addr: "127.0.0.1:5554"}}, Optional: true,
		Sockets:  server.Sockets{Proxy: true, Delay: true, Linger: 3, SendBuffer: 4096},
		FrameMax: 65536, Heartbeat: 7 * time.Second, AdvertisedHost: "lb.example.com",
		AdvertisedPort: 1, AdvertisedTLSHost: "::1", AdvertisedTLSPort: 2, MaxConnections: 9,
		Sendfile: "never", ScanRate: -1}
	for name, text := range map[string]string{
		"rabbitmq.conf": `stream.listeners.tcp.1 = 5553
stream.listeners.tcp.2 = 127.0.0.1:5554
stream.listeners.ssl = none
stream.advertised_host = lb.example.com
stream.advertised_port = 1
stream.advertised_tls_host = [::1]
stream.advertised_tls_port = 2
stream.frame_max = 65536
stream.heartbeat = 7
stream.sendfile = never
stream.scan_rate = 0
stream.max_connections = 9
stream.proxy_protocol = true
stream.tcp_listen_options.nodelay = false
stream.tcp_listen_options.linger.on = true
stream.tcp_listen_options.linger.timeout = 3
stream.tcp_listen_options.sndbuf = 4096
stream.tcp_listen_options.backlog = 4096
stream.num_acceptors.tcp = 10
stream.initial_credits = 100
stream.replication.port_range.min = 6000`,
		"advanced.config": `[{rabbitmq_stream, [{tcp_listeners, [5553, {"127.0.0.1", 5554}]}, {ssl_listeners, []},
	{advertised_host, <<"lb.example.com">>}, {advertised_port, 1}, {advertised_tls_host, "::1"}, {advertised_tls_port, 2},
	{sendfile, never}, {scan_rate, 0},
	{frame_max, 65536}, {heartbeat, 7}, {max_connections, 9}, {proxy_protocol, true}, {num_tcp_acceptors, 10},
	{tcp_listen_options, [{backlog, 128}, {nodelay, false}, {linger, {true, 3}}, {sndbuf, 4096}]}]}].`,
	} {
		dir := writeFiles(t, map[string]string{name: text, "enabled_plugins": "[rabbitmq_stream_management]."})
		o, err := Load(Sources{Root: dir, Default: Default()})
		if err != nil || !reflect.DeepEqual(o.ServerOptions().Stream, want) ||
			len(o.ActionableWarnings())+len(o.Problems) > 0 {
			t.Errorf("%s: %v\ngot  %+v\nwant %+v\n%q %q", name, err, o.Stream, want, o.ActionableWarnings(), o.Problems)
		}
	}
}

// TestStreamVariables uses the variables of RabbitMQ's stream tutorial and of our Kubernetes manifest.
func TestStreamVariables(t *testing.T) {
	for _, host := range []string{"localhost", "leveret.my-apps"} {
		o, err := Load(Sources{Default: Default(), Environ: []string{"RABBITMQ_ENABLED_PLUGINS=rabbitmq_stream",
			"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-rabbitmq_stream advertised_host " + host}})
		if err != nil || o.Stream.AdvertisedHost != host || !slices.Equal(o.Listen.Stream.TCP, []string{"[::]:5552"}) ||
			!PluginEnabled(o.Plugins, StreamPlugin) || len(o.Warnings) > 0 {
			t.Errorf("%s: %v, %+v, warnings %q", host, err, o.Stream, o.Warnings)
		}
	}
}

// TestInvalidStreamSettingsDoNotPreventStartup checks files that started earlier releases. None may open
// a port that it does not name, unless it names no listener.
func TestInvalidStreamSettingsDoNotPreventStartup(t *testing.T) {
	usual := []string{"[::]:5552"}
	for _, c := range []struct {
		text, report string
		plain        []string
	}{
		{"stream.listeners.tcp.1 = internal.example.com:5552", "is invalid, so the listener stays closed", nil},
		{"stream.listeners.tcp = 5553", "is invalid, so the listener stays closed", nil},
		{"stream.listeners.tcp.1 = 99999\nstream.listeners.tcp.2 = 5553", "stays closed", []string{"[::]:5553"}},
		{"stream.listeners.ssl.1 = 5551", "stream.listeners.ssl is ignored: ssl_options.certfile is missing", usual},
		{"stream.listeners.ssl.1 = 5551\nssl_options.certfile = missing.pem", "missing.pem", usual},
		{"stream.frame_max = 12", "stream.frame_max is invalid, so the default applies", usual},
		{"stream.sendfile = yes", "stream.sendfile is invalid", usual},
		{"stream.scan_rate = 4", "at least 64KiB", usual},
		{"stream.heartbeat = -1", "stream.heartbeat is invalid", usual},
		{"stream.advertised_host = lb:5552", "without a port", usual},
		{"stream.advertised_port = 0", "stream.advertised_port is invalid", usual},
		{"stream.max_connections = many", "stream.max_connections is invalid", nil},
		{"listeners.tcp.1 = 127.0.0.1:5672", "opens port 5552 without TLS on all interfaces", usual},
	} {
		o, err := load(t, streamEnabled+c.text)
		reports := o.ActionableWarnings()
		for _, p := range o.Problems {
			reports = append(reports, p.String())
		}
		if err != nil || !reflect.DeepEqual(o.Stream, Default().Stream) ||
			!slices.Equal(o.Listen.Stream.TCP, c.plain) || o.Listen.Stream.TLS != nil ||
			!strings.Contains(strings.Join(reports, "\n"), c.report) {
			t.Errorf("%q: %v, %+v, reports %q", c.text, err, o.Stream, reports)
		}
	}
}

func TestInvalidStreamTermsDoNotPreventStartup(t *testing.T) {
	dir := writeFiles(t, map[string]string{"advanced.config": `[{rabbitmq_stream, [{tcp_listeners, [{{127,0,0,1}, 5552}]},
		{frame_max, {a, b, c}}, {heartbeat, {encrypted, <<"x">>}}, {unknown, #{a => 1}}]}].`})
	o, err := Load(Sources{File: filepath.Join(dir, "advanced.config"), Default: Default()})
	if err != nil || slices.Contains(o.Listen.Stream.TCP, "[::]:5552") || o.Stream.FrameMax != 1<<20 ||
		o.Stream.Heartbeat != time.Minute {
		t.Errorf("%v, %+v", err, o.Stream)
	}
}

func TestStreamListenerWithoutThePlugin(t *testing.T) {
	o, err := load(t, "stream.listeners.tcp.1 = 5553")
	if err != nil || len(o.Warnings) != 1 || !strings.Contains(o.Warnings[0], "until the plugin rabbitmq_stream is enabled") {
		t.Errorf("%v, warnings %q", err, o.Warnings)
	}
}
