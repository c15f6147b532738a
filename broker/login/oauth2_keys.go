package login

import (
	"cmp"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/redact"
)

// keyring holds the signing keys of one provider: static keys from the configuration, and keys
// fetched from its JWKS endpoint.
type keyring struct {
	opt    Provider
	client *http.Client
	now    func() time.Time
	log    *slog.Logger
	static map[string]*jose.JSONWebKey

	ctx  context.Context // for fetches; cancelled by close
	stop context.CancelFunc
	wg   sync.WaitGroup

	discovering  chan struct{} // a lock whose waiters can give up; it guards discoveredAt
	discoveredAt time.Time     // end of the last discovery that only looked for the issuer

	mu        sync.Mutex // guards the fields below
	fetched   keySet
	issuer    string    // issuer from the discovery document
	fetchedAt time.Time // start of the last fetch, even if it failed
	running   *keyFetch // nil unless a fetch is in flight
	err       error     // result of the last fetch
}

// keySet is the content of a JWKS, by key ID.
type keySet struct {
	keys    map[string]*jose.JSONWebKey
	skipped map[string]error // why a published key cannot verify tokens
}

// keyFetch is a fetch in flight.
type keyFetch struct {
	done chan struct{} // closed when the fetch ends
	// Until this wall-clock time, logins with a known key wait for the fetch too. It is zero if
	// the previous keys are recent.
	waitUntil time.Time
}

const (
	minKeyFetchInterval = 10 * time.Second // rate limit for unknown keys, and for retries
	keyRefreshInterval  = 4 * time.Minute  // shorter than maxKeyAge, so that logins on a busy node never wait
	maxKeyAge           = 5 * time.Minute  // older keys may have been withdrawn, so logins wait for a fetch
	maxStaleKeyWait     = 3 * time.Second  // after this, the provider counts as down and the old keys apply

	providerTimeout          = 10 * time.Second
	maxProviderResponseBytes = 1 << 20
	maxProviderRedirects     = 3
)

// checkProviderRedirect lets a GET request follow redirects within its scheme, host and port. Any
// other target would be trusted with the signing keys, or receive the client secret.
func checkProviderRedirect(next *http.Request, via []*http.Request) error {
	first := via[0]
	if first.Method != http.MethodGet || len(via) > maxProviderRedirects ||
		next.URL.Scheme != first.URL.Scheme || !strings.EqualFold(next.URL.Host, first.URL.Host) {
		return http.ErrUseLastResponse
	}
	return nil
}

func newKeyring(p Provider, config func(TLS) (*tls.Config, error), now func() time.Time) (*keyring, error) {
	tlsConfig, err := config(p.TLS)
	if err != nil {
		return nil, err
	}
	client := &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: tlsConfig, ForceAttemptHTTP2: true,
			IdleConnTimeout: time.Minute,
		},
		CheckRedirect: checkProviderRedirect,
	}
	k := &keyring{opt: p, client: client, now: now, log: slog.New(slog.DiscardHandler),
		static: map[string]*jose.JSONWebKey{}, discovering: make(chan struct{}, 1)}
	for id, text := range p.Keys {
		key, err := parseKey(text)
		if err != nil {
			return nil, fmt.Errorf("signing key %s: %w", id, err)
		}
		k.static[id] = &jose.JSONWebKey{Key: key}
	}
	if len(p.Keys) == 0 && p.KeysURL == "" && p.Issuer == "" {
		return nil, errors.New("no signing keys are configured: set signing_keys, jwks_uri or issuer")
	}
	k.ctx, k.stop = context.WithCancel(context.Background())
	return k, nil
}

// SharedSecret is the prefix that marks a value in Provider.Keys as an HMAC secret.
const SharedSecret = "secret:"

// parseKey parses a value of Provider.Keys: PEM data, the path of a PEM file, or an HMAC secret.
func parseKey(text string) (any, error) {
	if secret, ok := strings.CutPrefix(text, SharedSecret); ok {
		return []byte(secret), nil
	}
	if !strings.Contains(text, "-----BEGIN") {
		file, err := certs.ReadPEM(text)
		if err != nil {
			return nil, err
		}
		text = string(file)
	}
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("not in PEM format")
	}
	if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
		return cert.PublicKey, nil
	}
	if key, err := x509.ParsePKIXPublicKey(block.Bytes); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS1PublicKey(block.Bytes); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
		if signer, ok := key.(crypto.Signer); ok {
			return signer.Public(), nil
		}
	}
	return nil, errors.New("contains no public key")
}

// find returns the key with ID kid. If the key is unknown or refresh is set, find waits for a fetch
// of the provider's keys. It waits briefly if the keys are older than maxKeyAge, and otherwise never
// blocks. Concurrent callers share one fetch.
func (k *keyring) find(ctx context.Context, kid string, refresh bool) (*jose.JSONWebKey, error) {
	if key := k.static[kid]; key != nil {
		return key, nil
	}
	k.mu.Lock()
	key := k.fetched.keys[kid]
	needsFetch := key == nil || refresh
	k.startFetchIfDue(needsFetch)
	running := k.running
	k.mu.Unlock()
	if running != nil {
		var giveUp <-chan time.Time
		if !needsFetch {
			giveUp = time.After(time.Until(running.waitUntil))
		}
		select {
		case <-running.done:
		case <-giveUp:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if key = k.fetched.keys[kid]; key != nil {
		return key, nil
	}
	if why := k.fetched.skipped[kid]; why != nil {
		return nil, fmt.Errorf("%w: the provider's key %.100q is unusable: %w", ErrRefused, kid, why)
	}
	return nil, errors.Join(fmt.Errorf("%w: the token is signed by an unknown key, %.100q", ErrRefused, kid), k.err)
}

// startFetchIfDue starts a fetch if the keys are old. If urgent is set or the last fetch failed,
// only the rate limit applies. mu must be held.
func (k *keyring) startFetchIfDue(urgent bool) {
	age, interval := k.now().Sub(k.fetchedAt), keyRefreshInterval
	if urgent || k.err != nil {
		interval = minKeyFetchInterval
	}
	if k.opt.KeysURL == "" && k.opt.Issuer == "" || k.running != nil || k.ctx.Err() != nil || age < interval {
		return
	}
	f := &keyFetch{done: make(chan struct{})}
	if age >= maxKeyAge {
		f.waitUntil = time.Now().Add(maxStaleKeyWait)
	}
	k.running, k.fetchedAt = f, k.now()
	k.wg.Go(func() { k.fetch(f) }) // ends within providerTimeout, or on close
}

// fetch refreshes the provider's keys. If that fails, the previous keys stay valid, so that an
// outage of the provider does not lock out clients with valid tokens.
func (k *keyring) fetch(f *keyFetch) {
	ctx, cancel := context.WithTimeout(k.ctx, providerTimeout)
	defer cancel()
	issuer, set, err := k.fetchKeySet(ctx)
	k.mu.Lock()
	firstFailure := err != nil && k.err == nil && len(k.fetched.keys) > 0 && k.ctx.Err() == nil
	if k.err = err; err == nil {
		k.fetched, k.issuer = set, cmp.Or(issuer, k.issuer)
	}
	k.running = nil
	k.mu.Unlock()
	if firstFailure {
		k.log.Warn("cannot refresh the OAuth 2.0 signing keys; the previous keys stay valid until the "+
			"identity provider responds", "err", err)
	}
	close(f.done)
}

func (k *keyring) fetchKeySet(ctx context.Context) (issuer string, set keySet, err error) {
	from := k.opt.KeysURL
	if from == "" {
		d, err := discover(ctx, k.client, &k.opt)
		if err != nil {
			return "", set, err
		}
		from, issuer = d.KeysURL, d.Issuer
	}
	var document struct{ Keys []any }
	if err := fetchJSON(ctx, k.client, from, &document); err != nil {
		return "", set, fmt.Errorf("fetch the signing keys of the identity provider: %w", err)
	}
	set = keySet{map[string]*jose.JSONWebKey{}, map[string]error{}}
	var usable, unnamed []*jose.JSONWebKey
	for _, each := range document.Keys {
		fields, _ := each.(map[string]any)
		kid, _ := fields["kid"].(string)
		if key, err := parseJWK(fields); err != nil {
			set.skipped[kid] = err
		} else if usable = append(usable, key); kid == "" {
			unnamed = append(unnamed, key)
		} else {
			set.keys[kid] = key
		}
	}
	// A token needs a kid only if there is a choice of keys (OpenID Connect Core, section 10.1).
	switch {
	case len(usable) == 1:
		set.keys[""] = usable[0]
	case len(unnamed) == 1:
		set.keys[""] = unnamed[0]
	case len(usable) > 1:
		set.skipped[""] = errors.New("the token has no kid, and the provider publishes several keys")
	}
	return issuer, set, nil
}

// parseJWK parses a published key. It drops the certificate fields, which verification does not
// use, and accepts numbers with base64 padding, because go-jose rejects keys that providers publish.
func parseJWK(fields map[string]any) (*jose.JSONWebKey, error) {
	for _, name := range []string{"x5c", "x5t", "x5t#S256", "x5u"} {
		delete(fields, name)
	}
	for _, name := range []string{"n", "e", "x", "y"} {
		if number, ok := fields[name].(string); ok {
			fields[name] = toRawURLBase64.Replace(number)
		}
	}
	text, _ := json.Marshal(fields) // cannot fail: the fields came from JSON
	key := new(jose.JSONWebKey)
	switch err := key.UnmarshalJSON(text); {
	case err != nil:
		return nil, err
	case key.Use == "enc":
		return nil, errors.New("it is published for encryption")
	case !key.Valid():
		return nil, errors.New("it is not a valid public key")
	}
	return key, nil
}

var toRawURLBase64 = strings.NewReplacer("=", "", "+", "-", "/", "_")

// close cancels a fetch in flight and waits for it to end.
func (k *keyring) close() {
	k.stop()
	k.wg.Wait()
	k.client.CloseIdleConnections()
}

// discovery is a provider's OpenID Connect discovery document.
type discovery struct {
	Issuer  string `json:"issuer"`
	KeysURL string `json:"jwks_uri"`

	Authorization string `json:"authorization_endpoint"`
	Token         string `json:"token_endpoint"`
	EndSession    string `json:"end_session_endpoint"`

	ClientAuthMethods []string `json:"token_endpoint_auth_methods_supported"`
}

func discover(ctx context.Context, client *http.Client, p *Provider) (d discovery, err error) {
	path := cmp.Or(p.DiscoveryPath, ".well-known/openid-configuration")
	from := strings.TrimSuffix(p.Issuer, "/") + "/" + strings.TrimPrefix(path, "/")
	if len(p.DiscoveryParameters) > 0 {
		from += "?" + encodeMap(p.DiscoveryParameters)
	}
	err = fetchJSON(ctx, client, from, &d)
	if err == nil && d.KeysURL == "" {
		err = errors.New("the discovery document has no jwks_uri")
	}
	if err != nil {
		err = fmt.Errorf("OpenID discovery for issuer %s: %w", redact.URL(p.Issuer), err)
	}
	return d, err
}

// fetchJSON fetches and decodes a JSON document of at most maxProviderResponseBytes.
func fetchJSON(ctx context.Context, client *http.Client, from string, into any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, from, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(r)
	if err != nil {
		return withoutURL(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %d %s", redact.URL(from), resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxProviderResponseBytes+1))
	switch {
	case err != nil:
		return err
	case len(text) > maxProviderResponseBytes:
		return fmt.Errorf("%s returned more than %d bytes", redact.URL(from), maxProviderResponseBytes)
	}
	return json.Unmarshal(text, into)
}

func encodeMap(all map[string]string) string {
	var p parameters
	for _, name := range slices.Sorted(maps.Keys(all)) {
		p.add(name, all[name])
	}
	return p.encode()
}
