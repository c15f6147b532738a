package login

import "time"

// Options configures authentication and authorization. With the zero value, only the users in the
// broker's metadata can log in. The options of a backend apply only if a Step names that backend.
type Options struct {
	// Backends lists the steps to try, in order (auth_backends). Empty means the internal backend.
	// Web, if not empty, replaces Backends for the management API.
	Backends, Web []Step
	// HTTP configures the http backend.
	HTTP HTTP
	// Cache configures the cache backend.
	Cache Cache
	// OAuth2 configures the oauth2 backend.
	OAuth2 OAuth2
	// LDAP configures the ldap backend.
	LDAP LDAP
	// Page configures single sign-on for the management UI.
	Page Page
}

// Step is one numbered entry of auth_backends. The backend names are "internal" (the users in the
// broker's metadata), "internal_loopback" (those users, from localhost only), "http", "ldap",
// "oauth2" and "cache".
type Step struct {
	// Authn names the backend that checks the credentials.
	Authn string
	// Authz names the backends that decide on permissions. Each must know the user, and each must
	// allow an operation. If Authz is empty, the Authn backend decides.
	Authz []string
}

// HTTP configures the http backend (auth_http.*), which is compatible with RabbitMQ's
// rabbit_auth_backend_http.
type HTTP struct {
	// Post sends the parameters in the body of a POST request instead of the URL of a GET request.
	Post bool
	// UserPath is the URL that authenticates users. VHostPath, ResourcePath and TopicPath authorize
	// access to virtual hosts, to queues and exchanges, and to topic routing keys. They default to
	// http://localhost:8000/auth/ followed by user, vhost, resource and topic.
	UserPath, VHostPath, ResourcePath, TopicPath string

	// RequestTimeout limits a whole request, and ConnectTimeout each of the TCP connect and the TLS
	// handshake. 0 means 15 s.
	RequestTimeout, ConnectTimeout time.Duration
	// DiscloseReasons passes the text after "deny" to an AMQP client that is refused a queue, an
	// exchange or a routing key (authorization_failure_disclosure).
	DiscloseReasons bool
	// TLS applies to https:// URLs.
	TLS TLS
}

// TLS configures the client side of TLS connections to an authentication service. All files are in
// PEM format.
type TLS struct {
	// CAFile holds the CA certificates that verify the server. Empty means the system's CAs.
	CAFile string
	// CertFile and KeyFile hold an optional client certificate and its private key.
	CertFile, KeyFile string
	// Password decrypts KeyFile.
	Password string
	// NoVerify accepts any server certificate (verify = verify_none).
	NoVerify bool
	// AnyHost verifies the certificate chain but not the host name (hostname_verification = none).
	AnyHost bool
	// Depth is the maximum number of intermediate CAs in the server's chain. nil means no limit.
	Depth *int
	// ServerName is the name to send with SNI and to expect in the certificate. Empty means the
	// host that is dialled.
	ServerName string
	// MinVersion and MaxVersion are version constants of crypto/tls. 0 means its default.
	MinVersion, MaxVersion uint16
	// Ciphers lists cipher suite IDs of crypto/tls. nil means its default.
	Ciphers []uint16
}
