package ctl

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/mgmt/api"
)

// Endpoint says how a tool finds a node, logs in, and decides to trust the node. Every tool gets its flags, its
// environment variables and its client from here.
type Endpoint struct {
	DataDir, URI, Username, Password string
	CAFile, CertFile, KeyFile        string

	// Only the options of rabbitmqadmin set these fields.
	SkipVerification, SkipHostname, NoProxy bool
}

// Flags declares the flags that fill in e.
func (e *Endpoint) Flags(f *pflag.FlagSet) {
	f.StringVar(&e.DataDir, "data-dir", "", "use the control socket ctl.sock in the node's data directory `DIR`")
	f.StringVar(&e.URI, "uri", "",
		"management API `URL` to use instead of the control socket, such as https://user:password@host:15671")
	f.StringVar(&e.Username, "username", "", "`NAME` of the user for --uri; the default is the one in the URL, or guest")
	f.StringVar(&e.Password, "password", "",
		"`PASSWORD` for --uri; other local users cannot see it in "+config.CLIVariablePrefix+"PASSWORD")
	f.StringVar(&e.CAFile, "tls-ca-cert-file", "",
		"PEM `FILE` with the CAs to trust for --uri; the default is the system's trust store")
	f.StringVar(&e.CertFile, "tls-cert-file", "", "PEM `FILE` with the client certificate for --uri")
	f.StringVar(&e.KeyFile, "tls-key-file", "", "PEM `FILE` with the key of --tls-cert-file, if that file lacks it")
}

// EndpointFromEnvironment returns what the variables LEVERET_CLI_* set. The data directory is a configuration key, so
// NodeLocation has it.
func EndpointFromEnvironment(environ []string) (e Endpoint) {
	fields := map[string]*string{"URI": &e.URI, "USERNAME": &e.Username, "PASSWORD": &e.Password,
		"TLS_CA_CERT_FILE": &e.CAFile, "TLS_CERT_FILE": &e.CertFile, "TLS_KEY_FILE": &e.KeyFile}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if name, ok := strings.CutPrefix(name, config.CLIVariablePrefix); ok && fields[name] != nil {
			*fields[name] = value
		}
	}
	return e
}

// Resolve completes the flags in e from the environment, and checks them. If another flag names a node, the environment
// does not select one. Its errors never quote the URL, which may have a password.
func (e *Endpoint) Resolve(environ []string, namesNode bool) error {
	env := EndpointFromEnvironment(environ)
	source := "--uri"
	if e.URI == "" && e.DataDir == "" && !namesNode {
		e.URI, source = env.URI, config.CLIVariablePrefix+"URI"
	}
	u, err := url.Parse(e.URI)
	switch {
	case e.URI != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https"):
		return errors.New(source + " must have the form http://user:password@host:15672")
	case u.Scheme != "https" && e.CAFile+e.CertFile+e.KeyFile != "":
		return errors.New("--tls-ca-cert-file, --tls-cert-file and --tls-key-file need an https URL in --uri")
	case e.URI == "" && e.Username+e.Password != "":
		return errors.New("--username and --password need --uri; the control socket has no login")
	case e.URI == "":
		return nil
	}
	inURL, hasPassword := u.User.Password()
	if e.Username = cmp.Or(e.Username, u.User.Username(), env.Username); !hasPassword {
		inURL = env.Password
	}
	if e.Password = cmp.Or(e.Password, inURL); e.Username == "" {
		e.Username, e.Password = "guest", cmp.Or(e.Password, "guest")
	}
	e.CAFile = cmp.Or(e.CAFile, env.CAFile)
	if e.CertFile == "" { // the key of the environment belongs to its certificate
		e.CertFile, e.KeyFile = env.CertFile, cmp.Or(e.KeyFile, env.KeyFile)
	}
	u.User = nil
	e.URI = strings.TrimSuffix(u.String(), "/")
	return nil
}

// Locate returns where the node on this machine is. find is the function that Commands takes.
func (e *Endpoint) Locate(find func(asRabbitMQ bool) NodeLocation, asRabbitMQ bool) NodeLocation {
	l := find(asRabbitMQ)
	if e.DataDir != "" {
		l.Socket = filepath.Join(e.DataDir, "ctl.sock")
	}
	return l
}

// Client returns a client for the URI of a resolved endpoint, or else for the control socket. It follows no redirects,
// which would turn a change into a GET request that succeeds.
func (e *Endpoint) Client(ctx context.Context, socket string, timeout time.Duration) (*api.Client, error) {
	network := hostnet.Of(ctx)
	if e.URI == "" {
		return clientWithoutLogin(func(ctx context.Context) (net.Conn, error) {
			return dialSocket(ctx, network, socket)
		}, timeout), nil
	}
	t := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return dialTCP(ctx, network, address)
	}}
	if !e.NoProxy && !hostnet.IsSimulated(ctx) {
		t.Proxy = http.ProxyFromEnvironment
	}
	if strings.HasPrefix(e.URI, "https:") {
		var err error
		if t.TLSClientConfig, err = e.tlsConfig(); err != nil {
			return nil, err
		}
	}
	return api.NewClient(e.URI, url.UserPassword(e.Username, e.Password), t, timeout), nil
}

// clientWithoutLogin returns a client for the control socket or the inter-node port.
func clientWithoutLogin(dial func(context.Context) (net.Conn, error), timeout time.Duration) *api.Client {
	return api.NewClient(nodeBase, nil, &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }}, timeout)
}

// dialTCP does not resolve localhost, because a scratch image has no /etc/hosts.
func dialTCP(ctx context.Context, network hostnet.Network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // downloads have no other timeout
	defer cancel()
	port, local := strings.CutPrefix(address, "localhost:")
	if !local {
		return network.DialContext(ctx, "tcp", address)
	}
	c, err := network.DialContext(ctx, "tcp", net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		if c6, err6 := network.DialContext(ctx, "tcp", net.JoinHostPort("::1", port)); err6 == nil {
			return c6, nil
		}
	}
	return c, err
}

func (e *Endpoint) tlsConfig() (c *tls.Config, err error) {
	c = &tls.Config{}
	if e.CAFile != "" {
		if c.RootCAs, err = certs.LoadPool(e.CAFile, rootfile.Read); err != nil {
			return nil, fmt.Errorf("could not read the CA certificates: %w", err)
		}
	}
	if e.CertFile != "" {
		pair, err := certs.LoadKeyPair(e.CertFile, cmp.Or(e.KeyFile, e.CertFile))
		if err != nil {
			return nil, fmt.Errorf("could not read the client certificate: %w", err)
		}
		c.Certificates = []tls.Certificate{pair}
	} else if e.KeyFile != "" {
		return nil, errors.New("the client key has no certificate; add --tls-cert-file")
	}
	switch {
	case e.SkipVerification:
		c.InsecureSkipVerify = true
	case e.SkipHostname:
		c.InsecureSkipVerify = true // VerifyConnection checks everything but the host name
		c.VerifyConnection = certs.VerifyChain(c.RootCAs, nil)
	}
	return c, nil
}

// WithTLSAdvice adds the next step to the error of a request whose TLS handshake lacked a CA or a client certificate.
func WithTLSAdvice(err error) error {
	const advice = "%w; pass %s with %s or " + config.CLIVariablePrefix + "%s"
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf(advice, err, "the CA of the node's certificate", "--tls-ca-cert-file", "TLS_CA_CERT_FILE")
	case strings.HasSuffix(err.Error(), "tls: certificate required"): // package tls does not export the alert's type
		return fmt.Errorf(advice, err, "a client certificate", "--tls-cert-file", "TLS_CERT_FILE")
	}
	return err
}
