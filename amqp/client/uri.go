package client

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/certs"
)

// Defaults for the query parameters of a URI.
const (
	// A frozen client holds its unacknowledged messages until the server misses its heartbeats, so this
	// is shorter than the 60 s that servers propose.
	defaultHeartbeat      = 10 * time.Second
	defaultConnectTimeout = 10 * time.Second
)

// URI is a parsed AMQP URI, with RabbitMQ's query parameters.
type URI struct {
	Host     string // empty if the URI names no host
	VHost    string
	HasVHost bool // the URI has a path
	HasLogin bool // the URI has a user name; otherwise the login is guest:guest
	User     string
	Password string

	secure         bool
	port           string
	heartbeat      time.Duration
	connectTimeout time.Duration
	mechanisms     []string // SASL mechanisms, in order of preference

	caFile, certFile, keyFile string
	serverName                string
	verify                    string // verify_peer, verify_none or empty
	minVersion, maxVersion    uint16
	refusal                   string // see TLSDefaults

	query url.Values
	text  string // see String
}

// ParseURI parses an amqp or amqps URI. defaultVHost applies if the URI has no path. Errors never quote the URI,
// because any part of a malformed URI may be a password.
func ParseURI(s, defaultVHost string) (URI, error) {
	u := URI{VHost: defaultVHost, User: "guest", Password: "guest", mechanisms: []string{"PLAIN", "AMQPLAIN"},
		heartbeat: defaultHeartbeat, connectTimeout: defaultConnectTimeout}
	scheme, rest, _ := strings.Cut(s, "://")
	if scheme = strings.ToLower(scheme); scheme != "amqp" && scheme != "amqps" {
		return URI{}, errors.New("it must start with amqp:// or amqps://")
	}
	u.secure = scheme == "amqps"
	// The login is split off here, because net/url refuses characters that RabbitMQ accepts in passwords.
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		if err := u.parseLogin(rest[:at]); err != nil {
			return URI{}, err
		}
		rest = rest[at+1:]
	}
	parsed, err := url.Parse(scheme + "://" + rest)
	if err != nil {
		return URI{}, errors.New("its host, port or virtual host is malformed")
	}
	u.Host, u.port = parsed.Hostname(), parsed.Port()
	if n, err := strconv.ParseUint(u.port, 10, 16); u.port != "" && (err != nil || n == 0) {
		return URI{}, errors.New("its port must be between 1 and 65535")
	}
	if u.Host == "" && u.port != "" {
		u.Host = "localhost"
	}
	_, path, _ := strings.Cut(parsed.EscapedPath(), "/")
	if strings.Contains(path, "/") {
		return URI{}, errors.New("a slash in the virtual host must be written as %2F")
	}
	if path != "" {
		u.VHost, u.HasVHost = parsed.Path[1:], true
	}
	if len(u.VHost) > 255 {
		return URI{}, errors.New("its virtual host is longer than 255 bytes")
	}
	u.text = scheme + "://" + parsed.Host + parsed.EscapedPath()
	if err := u.parseQuery(parsed.RawQuery); err != nil {
		return URI{}, err
	}
	return u, nil
}

func (u *URI) parseLogin(login string) error {
	if strings.Contains(login, "/") {
		return errors.New("write / in the user name or password as %2F, and @ after the host as %40")
	}
	user, password, hasPassword := strings.Cut(login, ":")
	user, userErr := url.PathUnescape(user)
	password, passwordErr := url.PathUnescape(password)
	if userErr != nil || passwordErr != nil {
		return errors.New("write % in the user name or password as %25")
	}
	if user != "" {
		u.User, u.HasLogin = user, true
	}
	if hasPassword {
		u.Password = password
	}
	return nil
}

// parseQuery reads the query parameters. Like RabbitMQ, it ignores unknown ones.
func (u *URI) parseQuery(raw string) error {
	q, err := url.ParseQuery(raw)
	if err != nil {
		return errors.New("its query string is malformed")
	}
	if q.Has("heartbeat") {
		n, err := strconv.ParseUint(q.Get("heartbeat"), 10, 16)
		if err != nil {
			return errors.New("heartbeat must be a number of seconds between 0 and 65535")
		}
		u.heartbeat = time.Duration(n) * time.Second
	}
	if q.Has("connection_timeout") {
		n, err := strconv.ParseUint(q.Get("connection_timeout"), 10, 32)
		if err != nil || n == 0 {
			return errors.New("connection_timeout must be a positive number of milliseconds")
		}
		u.connectTimeout = time.Duration(n) * time.Millisecond
	}
	if q.Has("auth_mechanism") {
		u.mechanisms = nil
	}
	for _, m := range q["auth_mechanism"] {
		if m = strings.ToUpper(m); m != "PLAIN" && m != "AMQPLAIN" && m != "EXTERNAL" {
			return errors.New("auth_mechanism must be plain, amqplain or external")
		}
		u.mechanisms = append(u.mechanisms, m)
	}
	if u.verify = q.Get("verify"); u.verify != "" && u.verify != "verify_peer" && u.verify != "verify_none" {
		return errors.New("verify must be verify_peer or verify_none")
	}
	u.caFile, u.certFile, u.keyFile = q.Get("cacertfile"), q.Get("certfile"), q.Get("keyfile")
	u.serverName, u.query = q.Get("server_name_indication"), q
	return nil
}

// TLSDefaults holds the TLS options for the URIs that do not set them.
type TLSDefaults struct {
	// Only static shovels and the links of administrators present the certificate in CertFile.
	CAFile, CertFile, KeyFile string
	ServerName                string // "disable" sends no name, and verifies only the certificate chain
	SkipVerify                bool
	MinVersion, MaxVersion    uint16 // crypto/tls constants; 0 means its default
	Refusal                   string // if not empty, every TLS connection fails with this text
}

// WithDefaults returns the URI with the TLS options of d that its query does not set.
func (u URI) WithDefaults(d TLSDefaults) URI {
	u.caFile, u.serverName = cmp.Or(u.caFile, d.CAFile), cmp.Or(u.serverName, d.ServerName)
	if u.certFile == "" { // the default key belongs to the default certificate
		u.certFile, u.keyFile = d.CertFile, cmp.Or(u.keyFile, d.KeyFile)
	}
	if u.verify == "" && d.SkipVerify {
		u.verify = "verify_none"
	}
	u.minVersion, u.maxVersion, u.refusal = d.MinVersion, d.MaxVersion, d.Refusal
	return u
}

// String returns the URI without its login and its query, both of which may hold passwords.
func (u URI) String() string { return u.text }

// Query returns the value of a query parameter, or "".
func (u URI) Query(name string) string { return u.query.Get(name) }

// Heartbeat returns the heartbeat timeout that the URI asks for. 0 turns heartbeats off.
func (u URI) Heartbeat() time.Duration { return u.heartbeat }

// ReadsFiles reports whether connecting reads files that the URI names.
func (u URI) ReadsFiles() bool { return u.caFile != "" || u.certFile != "" || u.keyFile != "" }

// Address returns the host and the port to connect to.
func (u URI) Address() string {
	if u.secure {
		return net.JoinHostPort(u.Host, cmp.Or(u.port, "5671"))
	}
	return net.JoinHostPort(u.Host, cmp.Or(u.port, "5672"))
}

// tlsConfig reads the URI's files. Each connection reads them again, so renewed certificates need no restart.
func (u URI) tlsConfig() (*tls.Config, error) {
	if u.refusal != "" {
		return nil, errors.New(u.refusal)
	}
	skipVerify := u.verify == "verify_none"
	c := &tls.Config{ServerName: cmp.Or(u.serverName, u.Host), InsecureSkipVerify: skipVerify,
		MinVersion: u.minVersion, MaxVersion: u.maxVersion}
	if u.caFile != "" {
		var err error
		if c.RootCAs, err = certs.LoadPool(u.caFile, os.ReadFile); err != nil {
			return nil, fmt.Errorf("cannot read cacertfile: %w", err)
		}
	}
	if u.certFile != "" {
		cert, err := certs.LoadKeyPair(u.certFile, cmp.Or(u.keyFile, u.certFile))
		if err != nil {
			return nil, fmt.Errorf("cannot load certfile and keyfile (the key must not be encrypted): %w", err)
		}
		c.Certificates = []tls.Certificate{cert}
	}
	if u.serverName == "disable" { // as in Erlang: verify the chain, but not the host name
		c.ServerName, c.InsecureSkipVerify = "", true
		if !skipVerify {
			c.VerifyConnection = certs.VerifyChain(c.RootCAs, nil)
		}
	}
	return c, nil
}
