package streamproto

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// Settings configures the RabbitMQ stream protocol. The zero value does not serve it. The SASL
// mechanisms, the limits of the handshake and the maximum message size are those of Options.Protocol.
//
// It is server.Stream in the Go API, so its fields must stay compatible. Options in their comments is server.Options.
type Settings struct {
	// Listeners lists the addresses for stream clients. RabbitMQ uses port 5552, and 5551 for TLS.
	Listeners []frontend.Listener
	// Disabled keeps the listeners closed until the plugin is enabled.
	Disabled bool
	// Optional starts the node even if a listener cannot open, for example because its port is in
	// use. The node then logs an error and reports it as a finding of the management API.
	Optional bool
	// TLS configures the listeners that have Listener.TLS set. If it has no CertFile, they use
	// Options.TLS.
	TLS certs.TLS
	// Sockets holds the TCP options of stream connections. Options.Proxies applies to its Proxy.
	Sockets frontend.Sockets
	// AdvertisedHost and AdvertisedPort are the address that clients are told to use for this node.
	// The default host is the part of Options.NodeName after the @, or the listener's own address if
	// that is on the loopback interface. The default port is that of the first listener without TLS.
	AdvertisedHost string
	AdvertisedPort int
	// AdvertisedTLSHost and AdvertisedTLSPort are the address for clients that use TLS. The defaults
	// are AdvertisedHost and the port of the first TLS listener.
	AdvertisedTLSHost string
	AdvertisedTLSPort int
	// FrameMax is the frame size in bytes that the node proposes. 0 means 1 MiB, and a negative value
	// proposes no limit.
	FrameMax int
	// Heartbeat is the interval that the node proposes, in whole seconds. 0 means 60 s, and a negative
	// value proposes no heartbeats.
	Heartbeat time.Duration
	// MaxConnections limits the concurrent stream connections of all listeners together. The node
	// closes further connections immediately. 0 means no limit.
	MaxConnections int
	// Sendfile selects the consumers that get large batches straight from the segment files, and must detect corrupt
	// data themselves: "always" or "never". Any other value means "auto", as the key stream.sendfile describes it.
	Sendfile string
	// ScanRate is how many bytes of segment files per second the node verifies in the background, also without
	// listeners. 0 means 4 MiB, and a negative value turns the scan off.
	ScanRate int64
}

// WithDefaults returns s with the defaults in place of its zero values.
func (s Settings) WithDefaults() Settings {
	s.FrameMax, s.Heartbeat = cmp.Or(s.FrameMax, defaultFrameMax), cmp.Or(s.Heartbeat, time.Minute)
	return s
}
