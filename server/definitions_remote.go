package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// RemoteDefinitions describes a URL from which the node fetches definitions, as one JSON object.
type RemoteDefinitions struct {
	// URL is an https:// or http:// URL. If it is empty, nothing is fetched.
	URL string
	// CAFile contains the CA certificates with which the server is verified. Empty means the
	// system's root CAs.
	CAFile string
	// CertFile and KeyFile are the client certificate and its private key, used if the server asks
	// for a certificate. Password decrypts an encrypted key.
	CertFile, KeyFile, Password string
	// Unverified disables verification of the server's certificate, so anyone who can intercept the
	// request can supply the definitions.
	Unverified bool
	// Limits, if not nil, restricts the connection by its fields MinVersion, MaxVersion, Ciphers,
	// Groups and Depth. Its other fields are not used.
	Limits *TLS
}

// remoteDefinitionsTimeout limits the time to fetch definitions. The value is RabbitMQ's.
const remoteDefinitionsTimeout = 2 * time.Minute

// redactedURL returns the URL without its password, for logs and errors.
func (r RemoteDefinitions) redactedURL() string {
	u, err := url.Parse(r.URL)
	if err != nil {
		return "the definitions URL"
	}
	return u.Redacted()
}

// fetch downloads the definitions.
func (r RemoteDefinitions) fetch(ctx context.Context) ([]byte, error) {
	tlsConfig, err := r.tlsConfig()
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Timeout: remoteDefinitionsTimeout,
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true,
			TLSClientConfig: tlsConfig}}
	resp, err := client.Do(request)
	if unknownCA := new(x509.UnknownAuthorityError); errors.As(err, unknownCA) {
		return nil, fmt.Errorf("%w; set definitions.tls.cacertfile to the server's CA certificate", err)
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", r.redactedURL(), resp.Status)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, broker.MaxDefinitionsBytes+1))
	return bytes.TrimPrefix(data, []byte("\ufeff")), err
}

func (r RemoteDefinitions) tlsConfig() (*tls.Config, error) {
	o := TLS{Depth: math.MaxUint8}
	if r.Limits != nil {
		o = *r.Limits
	}
	o.CAFile, o.CertFile, o.KeyFile, o.Password = r.CAFile, r.CertFile, r.KeyFile, r.Password
	o.VerifyPeer = !r.Unverified
	c, err := o.ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("TLS for the definitions URL: %w", err)
	}
	return c, nil
}
