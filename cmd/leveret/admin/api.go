package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

// newClient returns a client for the node that the settings name, and sets r.host.
func (r *run) newClient() (*api.Client, error) {
	s := r.settings
	user, password := s["username"], s["password"]
	r.host = s["hostname"]
	scheme, port := "http", s["port"]
	if s.on("ssl") {
		scheme = "https"
	}
	if base := s["base_uri"]; base != "" {
		u, err := url.Parse(base)
		if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" {
			return nil, usageError("--base-uri must have the form http://user:password@host:15672")
		}
		if strings.Trim(u.Path, "/") != "" {
			fmt.Fprintln(r.errOut, "WARNING: the path in --base-uri is ignored; use --path-prefix and --vhost instead")
		}
		if u.User != nil {
			user = u.User.Username()
			password, _ = u.User.Password()
		}
		if u.Scheme == "https" {
			scheme = u.Scheme
		}
		r.host, port = u.Hostname(), cmp.Or(u.Port(), port)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, usageError("Port %s is not a number from 1 to 65535", port)
	}
	seconds, err := units.Seconds.Parse(s["request_timeout"])
	if err != nil || seconds > math.MaxInt32 {
		return nil, usageError("request_timeout %s is not a number of seconds", s["request_timeout"])
	}
	t := &http.Transport{DialContext: r.dial, DisableKeepAlives: true}
	if scheme == "https" {
		if t.TLSClientConfig, err = tlsConfig(s); err != nil {
			return nil, err
		}
	}
	base := scheme + "://" + net.JoinHostPort(strings.Trim(r.host, "[]"), port) + r.pathPrefix()
	return api.NewClient(base, url.UserPassword(user, password), t, time.Duration(seconds)*time.Second), nil
}

// pathPrefix returns what precedes /api in each path.
func (r *run) pathPrefix() string {
	return strings.TrimSuffix("/"+strings.Trim(r.settings["path_prefix"], "/"), "/")
}

// dial connects to addr. It does not resolve localhost, because a scratch image has no /etc/hosts.
func (r *run) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	port, local := strings.CutPrefix(addr, "localhost:")
	if !local {
		return r.network.DialContext(ctx, network, addr)
	}
	c, err := r.network.DialContext(ctx, network, net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		if c6, err6 := r.network.DialContext(ctx, network, net.JoinHostPort("::1", port)); err6 == nil {
			return c6, nil
		}
	}
	return c, err
}

// tlsConfig builds the TLS configuration from the --ssl-* options.
func tlsConfig(s settings) (*tls.Config, error) {
	c := &tls.Config{}
	if file := s["ssl_ca_cert_file"]; file != "" {
		var err error
		if c.RootCAs, err = certs.LoadPool(file, rootfile.Read); err != nil {
			return nil, failed("Could not read the CA certificates: %v", err)
		}
	}
	if file := s["ssl_cert_file"]; file != "" {
		pair, err := certs.LoadKeyPair(file, cmp.Or(s["ssl_key_file"], file))
		if err != nil {
			return nil, failed("Could not read the client certificate: %v", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	switch {
	case s.on("ssl_insecure"):
		c.InsecureSkipVerify = true
	case s.on("ssl_disable_hostname_verification"):
		c.InsecureSkipVerify = true // VerifyConnection checks everything but the host name
		c.VerifyConnection = certs.VerifyChain(c.RootCAs, nil)
	}
	return c, nil
}

// call sends a request to path, which begins with a slash and excludes /api, and returns the response body.
func (r *run) call(method, path string, body any) ([]byte, error) {
	raw, err := r.api.Call(context.Background(), method, path[1:], body)
	return raw, r.explain(err, path)
}

// explain returns the text of RabbitMQ's script for the error of a request.
func (r *run) explain(err error, path string) error {
	switch e := err.(type) {
	case nil:
		return nil
	case *api.StatusError:
		return refusal(e, r.pathPrefix()+"/api"+path)
	case *url.Error:
		return failed("Could not connect: %v", e.Err)
	}
	return failed("Could not read the response: %v", err)
}

func refusal(e *api.StatusError, path string) error {
	reason := e.Reason
	if e.Location != "" {
		reason += "\nThe invalid definition is " + e.Location
	}
	switch {
	case e.Status == http.StatusUnauthorized && reason == "":
		return failed("Access refused: %s", path)
	case e.Status == http.StatusUnauthorized:
		return failed("Access refused: %s: %s", path, reason)
	case e.Status == http.StatusNotFound:
		return failed("Not found: %s", path)
	case reason != "":
		return failed("%s", reason)
	}
	return failed("Received response %s for path %s", e.StatusLine, path)
}
