package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/leveretmq/leveret/archive"
)

const (
	keyFileInterval    = 5 * time.Second // how long the keys from files are used before they are read again
	maxCredentialBytes = 64 << 10
	// renewalInterval is the pause after a failed renewal of keys that are still valid.
	renewalInterval = time.Minute
)

// provider returns the source of credentials that o selects. Requests for credentials use client.
func (o *Options) provider(endpoint *url.URL, region string, client *http.Client) (credentials.Provider, error) {
	if err := o.checkAuth(); err != nil {
		return nil, err
	}
	switch o.Auth {
	case AuthEnvironment:
		p := &staticKeys{id: os.Getenv("AWS_ACCESS_KEY_ID"), secret: os.Getenv("AWS_SECRET_ACCESS_KEY"),
			token: os.Getenv("AWS_SESSION_TOKEN")}
		if p.id == "" || p.secret == "" {
			return nil, errors.New("auth is environment, but AWS_ACCESS_KEY_ID or AWS_SECRET_ACCESS_KEY is not set")
		}
		return p, nil
	case AuthWebIdentity:
		return o.webIdentity(endpoint, region, client)
	case AuthInstance:
		p := &credentials.IAM{Client: client, Endpoint: o.AuthEndpoint, Region: region}
		if os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "" { // p then asks that service instead
			return &issued{Provider: p, service: "security token service", timeout: client.Timeout}, nil
		}
		// The metadata service answers only its own machine, and a proxy must not see its responses.
		direct := client.Transport.(*http.Transport).Clone()
		direct.Proxy, direct.DisableKeepAlives = nil, true
		client.Transport = direct
		return &issued{Provider: p, service: "metadata service", timeout: client.Timeout}, nil
	}
	return o.staticKeys()
}

// checkAuth refuses options that the selected source would ignore.
func (o *Options) checkAuth() error {
	auth := cmp.Or(o.Auth, AuthStatic)
	if !slices.Contains([]string{AuthStatic, AuthEnvironment, AuthWebIdentity, AuthInstance}, auth) {
		return errors.New("auth must be static, environment, web_identity or instance")
	}
	for _, option := range []struct{ key, value, needs string }{
		{"access_key_id", o.AccessKeyID, AuthStatic},
		{"access_key_id_file", o.AccessKeyIDFile, AuthStatic},
		{"secret_access_key", o.SecretAccessKey, AuthStatic},
		{"secret_access_key_file", o.SecretAccessKeyFile, AuthStatic},
		{"session_token", o.SessionToken, AuthStatic},
		{"role_arn", o.RoleARN, AuthWebIdentity},
		{"web_identity_token_file", o.WebIdentityTokenFile, AuthWebIdentity},
		{"auth_endpoint", o.AuthEndpoint, AuthWebIdentity + " or " + AuthInstance},
	} {
		if option.value != "" && !strings.Contains(option.needs, auth) {
			return fmt.Errorf("%s has no effect with auth = %s; remove it, or set auth to %s", option.key, auth, option.needs)
		}
	}
	if o.AuthEndpoint == "" {
		return nil
	}
	_, err := parseURL("auth_endpoint", o.AuthEndpoint)
	return err
}

func (o *Options) staticKeys() (credentials.Provider, error) {
	for _, option := range []struct{ key, value, file string }{
		{"access_key_id", o.AccessKeyID, o.AccessKeyIDFile},
		{"secret_access_key", o.SecretAccessKey, o.SecretAccessKeyFile},
	} {
		switch {
		case option.value == "" && option.file == "":
			return nil, fmt.Errorf("%[1]s is missing; set it or %[1]s_file, or set auth to environment, "+
				"web_identity or instance", option.key)
		case option.value != "" && option.file != "":
			return nil, fmt.Errorf("%[1]s and %[1]s_file are both set; remove one", option.key)
		}
	}
	p := &staticKeys{id: o.AccessKeyID, secret: o.SecretAccessKey, token: o.SessionToken,
		idFile: o.AccessKeyIDFile, secretFile: o.SecretAccessKeyFile}
	_, err := p.Retrieve()
	return p, err
}

// staticKeys provides keys that are given directly or in files. credentials.Credentials serializes the
// calls of its methods.
type staticKeys struct {
	id, secret, token  string
	idFile, secretFile string
	readAt             time.Time
}

// Retrieve implements credentials.Provider.
func (p *staticKeys) Retrieve() (v credentials.Value, err error) {
	v = credentials.Value{AccessKeyID: p.id, SecretAccessKey: p.secret, SessionToken: p.token,
		SignerType: credentials.SignatureV4}
	if p.idFile != "" {
		v.AccessKeyID, err = readCredential("access_key_id_file", p.idFile)
	}
	if p.secretFile != "" && err == nil {
		v.SecretAccessKey, err = readCredential("secret_access_key_file", p.secretFile)
	}
	if err == nil {
		p.readAt = time.Now()
	}
	return v, err
}

// RetrieveWithCredContext implements credentials.Provider.
func (p *staticKeys) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return p.Retrieve()
}

// IsExpired implements credentials.Provider.
func (p *staticKeys) IsExpired() bool {
	return (p.idFile != "" || p.secretFile != "") && time.Since(p.readAt) >= keyFileInterval
}

// readCredential returns the single line of the file that the option key names. Its errors do not quote
// the path, because a secret that was put under the wrong key would take its place.
func readCredential(key, path string) (string, error) {
	var data []byte
	f, err := os.Open(path)
	if err == nil {
		defer f.Close()
		data, err = io.ReadAll(io.LimitReader(f, maxCredentialBytes+1))
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	text := strings.TrimSpace(string(data))
	switch {
	case err != nil:
		return "", failure(archive.Denied, "%s cannot be read: %w", key, err)
	case text == "" || len(data) > maxCredentialBytes || strings.ContainsAny(text, "\r\n"):
		return "", failure(archive.Denied, "%s must name a file with one line of at most 64 KiB", key)
	}
	return text, nil
}

func (o *Options) webIdentity(endpoint *url.URL, region string, client *http.Client) (credentials.Provider, error) {
	file := cmp.Or(o.WebIdentityTokenFile, os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"))
	p := &credentials.STSWebIdentity{Client: client, STSEndpoint: o.AuthEndpoint,
		RoleARN: cmp.Or(o.RoleARN, os.Getenv("AWS_ROLE_ARN")),
		GetWebIDTokenExpiry: func() (*credentials.WebIdentityToken, error) {
			token, err := readCredential("web_identity_token_file", file)
			return &credentials.WebIdentityToken{Token: token}, err
		}}
	switch {
	case file == "":
		return nil, errors.New("web_identity_token_file is missing; set it or the variable AWS_WEB_IDENTITY_TOKEN_FILE")
	case o.AuthEndpoint != "":
	case !s3utils.IsAmazonEndpoint(*endpoint): // a token for another store must not go to Amazon
		return nil, errors.New("auth_endpoint is missing; set it to the URL of the store's security token service")
	case p.RoleARN == "":
		return nil, errors.New("role_arn is missing; set it or the variable AWS_ROLE_ARN")
	case strings.HasPrefix(region, "cn-"):
		p.STSEndpoint = "https://sts." + region + ".amazonaws.com.cn"
	default:
		p.STSEndpoint = "https://sts." + region + ".amazonaws.com"
	}
	_, err := p.GetWebIDTokenExpiry()
	return &issued{Provider: p, service: "security token service", timeout: client.Timeout}, err
}

// issued provides the temporary credentials of a service. Provider renews them early, so they outlast a
// short outage of the service. credentials.Credentials serializes the calls of its methods.
type issued struct {
	credentials.Provider
	service string
	timeout time.Duration // of the request that waits for a renewal

	current credentials.Value
	retryAt time.Time   // after a failed renewal
	refused atomic.Bool // the store has called the keys expired; any request may set it
}

func (p *issued) isValid() bool { return !p.refused.Load() && time.Now().Before(p.current.Expiration) }

// IsExpired implements credentials.Provider.
func (p *issued) IsExpired() bool {
	return !p.isValid() || p.Provider.IsExpired() && !time.Now().Before(p.retryAt)
}

// RetrieveWithCredContext implements credentials.Provider.
func (p *issued) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	if p.isValid() { // the request must have time left to use the current keys
		ctx, cancel := context.WithTimeout(cmp.Or(cc.Context, context.Background()), p.timeout/2)
		defer cancel()
		cc = &credentials.CredContext{Context: ctx}
	}
	switch v, err := p.request(cc); {
	case err == nil:
		p.current = v
		p.refused.Store(false)
	case p.isValid():
		p.retryAt = time.Now().Add(renewalInterval)
	default:
		return v, err
	}
	return p.current, nil
}

// request asks the service for keys. It replaces the service's errors, which can quote the token or the response.
func (p *issued) request(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := p.Provider.RetrieveWithCredContext(cc)
	if _, isOurs := errors.AsType[*archive.Error](err); isOurs || err == nil && v.SecretAccessKey != "" {
		return v, err
	}
	reason, transient := "it refused the request or sent no keys", false
	if e, ok := errors.AsType[credentials.ErrorResponse](err); ok && isCode(e.STSError.Code) {
		reason = "it answered " + e.STSError.Code
		transient = isThrottling(e.STSError.Code) || slices.Contains([]string{"IDPCommunicationError", "InternalFailure",
			"InternalError", "ServiceUnavailable"}, e.STSError.Code)
	} else if e, ok := errors.AsType[*url.Error](err); ok {
		reason, transient = connectionProblem(e), true
	}
	err = failure(archive.Denied, "cannot get credentials from the %s: %s", p.service, reason)
	if transient {
		err = archive.Transient{Err: err}
	}
	return credentials.Value{}, err
}
