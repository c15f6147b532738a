package admin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/units"
)

// apiClient is a client of a node's HTTP API.
type apiClient struct {
	network        hostnet.Network
	http           *http.Client
	base           string // scheme, host and port
	prefix         string // path prefix of all requests, ending in /api
	host           string // as the user gave it
	user, password string
	status         int // status code of the last response
}

// maxResponseBytes limits how much of a response is read.
const maxResponseBytes = 1 << 30

// newAPIClient returns a client for the node that s names. It writes warnings to warn.
func newAPIClient(network hostnet.Network, s settings, warn io.Writer) (*apiClient, error) {
	a := &apiClient{network: network, host: s["hostname"], user: s["username"], password: s["password"]}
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
			fmt.Fprintln(warn, "WARNING: the path in --base-uri is ignored; use --path-prefix and --vhost instead")
		}
		if u.User != nil {
			a.user = u.User.Username()
			a.password, _ = u.User.Password()
		}
		if u.Scheme == "https" {
			scheme = u.Scheme
		}
		a.host, port = u.Hostname(), cmp.Or(u.Port(), port)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, usageError("Port %s is not a number from 1 to 65535", port)
	}
	a.base = scheme + "://" + net.JoinHostPort(strings.Trim(a.host, "[]"), port)
	if a.prefix = strings.Trim(s["path_prefix"], "/"); a.prefix != "" {
		a.prefix = "/" + a.prefix
	}
	a.prefix += "/api"
	return a, a.makeClient(s)
}

// makeClient creates the HTTP client. The client does not follow redirects, so that the password is
// sent only to this node.
func (a *apiClient) makeClient(s settings) error {
	seconds, err := units.Seconds.Parse(s["request_timeout"])
	if err != nil || seconds > math.MaxInt32 {
		return usageError("request_timeout %s is not a number of seconds", s["request_timeout"])
	}
	t := &http.Transport{DialContext: a.dial, DisableKeepAlives: true}
	if strings.HasPrefix(a.base, "https:") {
		if t.TLSClientConfig, err = tlsConfig(s); err != nil {
			return err
		}
	}
	a.http = &http.Client{
		Transport:     t,
		Timeout:       time.Duration(seconds) * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return nil
}

// dial connects to addr. It does not resolve localhost, because a scratch image has no /etc/hosts.
func (a *apiClient) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	port, local := strings.CutPrefix(addr, "localhost:")
	if !local {
		return a.network.DialContext(ctx, network, addr)
	}
	c, err := a.network.DialContext(ctx, network, net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		if c6, err6 := a.network.DialContext(ctx, network, net.JoinHostPort("::1", port)); err6 == nil {
			return c6, nil
		}
	}
	return c, err
}

// tlsConfig builds the TLS configuration from the --ssl-* options.
func tlsConfig(s settings) (*tls.Config, error) {
	c := &tls.Config{}
	if file := s["ssl_ca_cert_file"]; file != "" {
		pem, err := rootfile.Read(file)
		if err != nil {
			return nil, failed("Could not read the CA certificates: %v", err)
		}
		if c.RootCAs = x509.NewCertPool(); !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, failed("%s contains no PEM certificate", file)
		}
	}
	if file := s["ssl_cert_file"]; file != "" {
		pair, err := tls.LoadX509KeyPair(file, cmp.Or(s["ssl_key_file"], file))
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
		c.VerifyConnection = func(state tls.ConnectionState) error {
			return verifyChain(state.PeerCertificates, c.RootCAs)
		}
	}
	return c, nil
}

// verifyChain verifies a certificate chain without checking the host name.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool) error {
	o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(o)
	return err
}

// call sends a request to path, which excludes /api, and returns the response body. A []byte body
// is sent unchanged, nil sends no body, and any other value is encoded as JSON.
func (a *apiClient) call(method, path string, body any) ([]byte, error) {
	var content io.Reader
	if body != nil {
		raw, ok := body.([]byte)
		if !ok {
			var err error
			if raw, err = json.Marshal(body); err != nil {
				return nil, err
			}
		}
		content = bytes.NewReader(raw)
	}
	path = a.prefix + path
	req, err := http.NewRequest(method, a.base+path, content)
	if err != nil {
		return nil, failed("Could not connect: %v", err)
	}
	req.SetBasicAuth(a.user, a.password)
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	res, err := a.http.Do(req)
	if err != nil {
		if inner := new(url.Error); errors.As(err, &inner) {
			err = inner.Err
		}
		return nil, failed("Could not connect: %v", err)
	}
	defer res.Body.Close()
	a.status = res.StatusCode
	raw, err := io.ReadAll(io.LimitReader(res.Body, maxResponseBytes))
	if err != nil {
		return nil, failed("Could not read the response: %v", err)
	}
	return raw, responseError(res, path, raw)
}

// responseError returns the error for an unsuccessful response, or nil.
func responseError(res *http.Response, path string, raw []byte) error {
	if res.StatusCode < http.StatusMultipleChoices {
		return nil
	}
	reason := errorReason(raw)
	switch {
	case res.StatusCode == http.StatusUnauthorized && reason == "":
		return failed("Access refused: %s", path)
	case res.StatusCode == http.StatusUnauthorized:
		return failed("Access refused: %s: %s", path, reason)
	case res.StatusCode == http.StatusNotFound:
		return failed("Not found: %s", path)
	case reason != "":
		return failed("%s", reason)
	}
	return failed("Received response %s for path %s", res.Status, path)
}

// errorReason returns the reason field of an error response, or "". For a failed import, it adds the
// location of the invalid definition.
func errorReason(raw []byte) string {
	var body struct {
		Reason   json.RawMessage
		Location string
	}
	if json.Unmarshal(raw, &body) != nil {
		return ""
	}
	var text string
	if json.Unmarshal(body.Reason, &text) != nil {
		text = string(body.Reason)
	}
	if body.Location != "" {
		text += "\nThe invalid definition is " + body.Location
	}
	return text
}
