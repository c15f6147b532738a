package mqtt

import (
	"cmp"
	"math"
	"time"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
)

// Settings configures MQTT 3.1, 3.1.1 and 5.0. The zero value does not serve it. The fields from RefuseAnonymous on
// also apply to Options.WebMQTT.
//
// It is server.MQTT in the Go API, so its fields must stay compatible. Options in their comments is server.Options.
type Settings struct {
	// Listeners lists the addresses for MQTT clients. The usual port is 1883, and 8883 for TLS.
	Listeners []frontend.Listener
	// Disabled keeps the listeners closed until the plugin is enabled.
	Disabled bool
	// Optional, TLS, Sockets and MaxConnections are like the fields of server.Stream.
	Optional       bool
	TLS            certs.TLS
	Sockets        frontend.Sockets
	MaxConnections int

	// RefuseAnonymous refuses clients without credentials. Otherwise they log in as AnonymousUser or, if that is empty,
	// as Options.Protocol.Anonymous decides. Options.LoopbackUsers always applies.
	RefuseAnonymous                  bool
	AnonymousUser, AnonymousPassword string
	// CertificateLogin logs a client with a certificate, and without credentials, in as the user that
	// Options.Protocol.CertificateName selects.
	CertificateLogin bool
	// CertificateClientID, if not nil, selects the part of a client's certificate that its client ID must equal.
	CertificateClientID *frontend.CertificateName
	// IgnoreColons keeps a user name of the form vhost:user from selecting the virtual host.
	IgnoreColons bool
	// StayConnected refuses an unauthorized PUBLISH or SUBSCRIBE without closing the connection.
	StayConnected bool
	// LoginTimeout is how long a client may take to send CONNECT. 0 means 10 s.
	LoginTimeout time.Duration

	// VHost is the virtual host of the clients that select none. Empty means Options.FirstBoot.VHost.
	VHost string
	// Exchange is the topic exchange to which clients publish and subscribe. Empty means amq.topic.
	Exchange string
	// StrictTopics maps a dot in a topic to a slash in the routing key, so that the dot does not separate words.
	StrictTopics bool
	// Sparkplug keeps the dot of the Sparkplug prefix spBv1.0 from separating levels.
	Sparkplug bool
	// QuorumQueues stores the messages of persistent sessions in quorum queues.
	QuorumQueues bool

	// Prefetch limits the unacknowledged deliveries of a connection. 0 means 10.
	Prefetch uint16
	// MailboxLimit is how many QoS 0 messages wait for a slow client before the oldest is dropped. 0 means 200, and a
	// negative value means no limit.
	MailboxLimit int
	// TopicAliasMaximum limits the topic aliases of a connection. 0 means 16, and a negative value allows none.
	TopicAliasMaximum int
	// MaxSubscriptions limits the subscriptions of a session. 0 means 50,000.
	MaxSubscriptions int
	// MaxSubscriptionsPerVHost limits the subscriptions of all sessions in a virtual host, counted as the bindings of
	// Exchange. 0 means 5,000,000.
	MaxSubscriptionsPerVHost int
	// MaxRetainedMessages limits the retained topics of a virtual host. 0 means 1,000,000. It applies on the node that
	// stores them, even if that node has no MQTT listener.
	MaxRetainedMessages int
	// MaxRetainedBytes limits the size of these messages on disk. 0 means 1 GiB. Both limits also apply, separately, to
	// the delayed wills of a virtual host.
	MaxRetainedBytes int64
	// MaxSessionBytes limits the wills and the other stored state of the sessions of a virtual host, apart from their
	// queues. 0 means 1 GiB. Like the limits above, it applies on the node that stores them.
	MaxSessionBytes int64
	// MaxSessionExpiry is the longest time, in seconds, that a session outlives its connection. Nil and
	// math.MaxUint32 mean forever.
	MaxSessionExpiry *uint32
	// MaxConnectBytes and MaxPacketBytes limit the size of a packet before and after the login. 0 means 64 KiB and the
	// maximum message size.
	MaxConnectBytes, MaxPacketBytes int
}

// WithDefaults returns s with the defaults in place of its zero values.
func (s Settings) WithDefaults() Settings {
	s.LoginTimeout = cmp.Or(s.LoginTimeout, frontend.DefaultHandshakeTimeout)
	s.VHost, s.Exchange = cmp.Or(s.VHost, "/"), cmp.Or(s.Exchange, "amq.topic")
	s.Prefetch, s.MailboxLimit = cmp.Or(s.Prefetch, 10), cmp.Or(s.MailboxLimit, 200)
	s.TopicAliasMaximum = cmp.Or(s.TopicAliasMaximum, 16)
	s.MaxSubscriptions = cmp.Or(s.MaxSubscriptions, 50_000)
	s.MaxSubscriptionsPerVHost = cmp.Or(s.MaxSubscriptionsPerVHost, 5_000_000)
	s.MaxRetainedMessages = cmp.Or(s.MaxRetainedMessages, state.DefaultMaxMessages)
	s.MaxRetainedBytes = cmp.Or(s.MaxRetainedBytes, state.DefaultMaxBytes)
	s.MaxSessionBytes = cmp.Or(s.MaxSessionBytes, state.DefaultMaxBytes)
	s.MaxSessionExpiry = cmp.Or(s.MaxSessionExpiry, new(uint32(math.MaxUint32)))
	s.MaxConnectBytes = cmp.Or(s.MaxConnectBytes, 64<<10)
	return s
}
