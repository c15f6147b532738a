package stomp

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// Settings configures STOMP 1.0, 1.1 and 1.2. The zero value does not serve it. The fields from RefuseAnonymous on also
// apply to Options.WebSTOMP.
//
// It is server.STOMP in the Go API, so its fields must stay compatible. Options in their comments is server.Options.
type Settings struct {
	// Listeners lists the addresses for STOMP clients. The usual port is 61613, and 61614 for TLS.
	Listeners []frontend.Listener
	// Disabled keeps the listeners closed until the plugin is enabled.
	Disabled bool
	// Optional, TLS, Sockets and MaxConnections are like the fields of server.Stream.
	Optional       bool
	TLS            certs.TLS
	Sockets        frontend.Sockets
	MaxConnections int
	// ImplicitConnect logs a client in without credentials if its first frame is not CONNECT.
	ImplicitConnect bool

	// RefuseAnonymous refuses clients without credentials. Otherwise they log in as AnonymousUser or, if that is empty,
	// as Options.Protocol.Anonymous decides. Options.LoopbackUsers always applies.
	RefuseAnonymous                  bool
	AnonymousUser, AnonymousPassword string
	// CertificateLogin logs a client with a certificate, and without credentials, in as the user that
	// Options.Protocol.CertificateName selects.
	CertificateLogin bool
	// LoginTimeout is how long a client may take to send CONNECT. 0 means 10 s.
	LoginTimeout time.Duration
	// HideServerInfo omits the header server from CONNECTED.
	HideServerInfo bool

	// VHost is the virtual host of the clients that select none. Empty means Options.FirstBoot.VHost.
	VHost string
	// TopicExchange is the exchange of /topic destinations. Empty means amq.topic.
	TopicExchange string
	// NackDiscards makes a NACK without the header requeue discard or dead-letter the message.
	NackDiscards bool
	// MaxFrameBytes limits the size of a frame. 0 means 4 MiB.
	MaxFrameBytes int

	// WebBinaryFrames sends binary WebSocket messages, even if a frame is valid UTF-8.
	WebBinaryFrames bool
	// WebHTTPAuth takes the credentials of a WebSocket client from HTTP basic authentication, and not from CONNECT.
	WebHTTPAuth bool
}

// WithDefaults returns s with the defaults in place of its zero values.
func (s Settings) WithDefaults() Settings {
	s.LoginTimeout = cmp.Or(s.LoginTimeout, frontend.DefaultHandshakeTimeout)
	s.VHost, s.TopicExchange = cmp.Or(s.VHost, "/"), cmp.Or(s.TopicExchange, "amq.topic")
	s.MaxFrameBytes = cmp.Or(s.MaxFrameBytes, 4<<20)
	return s
}
