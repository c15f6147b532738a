package config

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// This file has the settings of the stream protocol. No value of these keys may prevent the node from starting.

// The plugins that enable the stream protocol. The second depends on the first.
const (
	StreamPlugin           = "rabbitmq_stream"
	StreamManagementPlugin = "rabbitmq_stream_management"
)

// minStreamFrameMax leaves room for a login with an OAuth 2.0 token.
const minStreamFrameMax = 8192

const maxHeartbeat = math.MaxUint16 * time.Second

func streamKeys(s *server.Stream, t *Listeners) []key {
	listening := t.pluginKeys("stream.", &s.Sockets, &s.MaxConnections)
	for n, k := range listening {
		listening[n].guards = k.name == "stream.proxy_protocol" || k.name == "stream.max_connections"
	}
	return append(lenient(append(listening,
		key{name: "stream.advertised_host", set: hostName(&s.AdvertisedHost)},
		key{name: "stream.advertised_tls_host", set: hostName(&s.AdvertisedTLSHost)},
		key{name: "stream.advertised_port", set: integer(&s.AdvertisedPort, 1, math.MaxUint16)},
		key{name: "stream.advertised_tls_port", set: integer(&s.AdvertisedTLSPort, 1, math.MaxUint16)},
		key{name: "stream.frame_max", set: streamFrameMax(&s.FrameMax)},
		key{name: "stream.heartbeat",
			set: zeroMeans(-1, &s.Heartbeat,
				durationBetween(&s.Heartbeat, units.Seconds, time.Second, 0, maxHeartbeat))},
		key{name: "stream.sendfile", set: oneOf(&s.Sendfile, "auto", "always", "never")},
		key{name: "stream.scan_rate", set: scanRate(&s.ScanRate)},
	)...), ignoredStreamKeys(t)...)
}

// ignoredStreamKeys returns the other keys below "stream". The last one matches every key.
func ignoredStreamKeys(t *Listeners) []key {
	return slices.Concat(
		ignoredSocketKeys("stream"),
		internal("Leveret limits a stream publisher by its unconfirmed bytes, and not by credits",
			"stream.{initial_credits,credits_required_for_unblocking}"),
		internal("a stream client logs in with its certificate if auth_mechanisms lists EXTERNAL",
			"stream.ssl_cert_login"),
		internal("streams are replicated through the inter-node port",
			"stream.replication.{address_family,port_range.min,port_range.max}"),
		internal("Leveret always reads a stream in large blocks", "stream.{read_ahead,read_ahead_limit}"),
		missing("all queues and streams are stored in the data directory; set RABBITMQ_MNESIA_DIR to move it",
			"stream.data_dir"),
		unknownPluginKeys("stream", "stream", &t.invalid),
	)
}

func isStreamListenerKey(name string) bool { return strings.HasPrefix(name, "stream.listeners.") }

func streamFrameMax(at *int) setter {
	return func(s Setting) error {
		var n uint64
		if frameSize(&n)(s) != nil || n != 0 && n < minStreamFrameMax || n > math.MaxInt32 {
			return s.errorf("must be 0, or a size from %d to %d bytes", minStreamFrameMax, math.MaxInt32)
		}
		*at = cmp.Or(int(n), -1)
		return nil
	}
}

// minScanRate catches a forgotten unit, with which a scan would never end.
const minScanRate = 64 << 10

func scanRate(at *int64) setter {
	return func(s Setting) error {
		var n uint64
		if size(&n)(s) != nil || n != 0 && n < minScanRate {
			return s.errorf("must be 0, or a size per second of at least 64KiB, such as 4MiB")
		}
		*at = cmp.Or(int64(n), -1)
		return nil
	}
}

// finishStream decides which stream listeners open. It must run after ssl_options is complete.
func (l *loader) finishStream() {
	o, t := l.options, &l.options.Listen.Stream
	l.finishPluginListeners(t, StreamPlugin, "stream", "5552")
	l.checkPluginTLS(&t.TLS, "stream.listeners.ssl", "ssl_options", o.TLS)
	if t.invalid {
		t.TCP, t.TLS = nil, nil
	}
}

// streamValues returns the settings by their names in RabbitMQ's application rabbitmq_stream.
func (o *Options) streamValues() Values {
	s := &o.Stream
	v := o.Listen.Stream.pluginValues(&s.Sockets, s.MaxConnections)
	v["advertised_host"], v["advertised_port"] = s.AdvertisedHost, s.AdvertisedPort
	v["advertised_tls_host"], v["advertised_tls_port"] = s.AdvertisedTLSHost, s.AdvertisedTLSPort
	v["frame_max"], v["heartbeat"] = max(s.FrameMax, 0), int(s.Heartbeat.Seconds())
	return v
}
