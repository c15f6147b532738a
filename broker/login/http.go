package login

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
)

// httpBackend calls an HTTP service, using the protocol of RabbitMQ's rabbit_auth_backend_http.
type httpBackend struct {
	opt    HTTP
	client *http.Client
}

const (
	defaultHTTPTimeout   = 15 * time.Second // as in RabbitMQ
	maxHTTPResponseBytes = 64 << 10         // a response is one word and a few tags
	maxIdleHTTPConns     = 64
)

func newHTTP(o HTTP, config func(TLS) (*tls.Config, error), simulated hostnet.Network) (*httpBackend, error) {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, defaultHTTPTimeout)
	o.ConnectTimeout = cmp.Or(o.ConnectTimeout, defaultHTTPTimeout)
	secure := false
	for path, name := range map[*string]string{
		&o.UserPath: "user", &o.VHostPath: "vhost", &o.ResourcePath: "resource", &o.TopicPath: "topic",
	} {
		*path = cmp.Or(*path, "http://localhost:8000/auth/"+name)
		u, err := url.Parse(*path)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
			return nil, fmt.Errorf("auth_http.%s_path must be an http:// or https:// URL", name)
		}
		secure = secure || u.Scheme == "https"
	}
	// Every concurrent request gets its own connection. RabbitMQ shares two connections among all
	// users, so one slow response delays every user.
	t := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: o.ConnectTimeout}).DialContext,
		TLSHandshakeTimeout: o.ConnectTimeout, IdleConnTimeout: time.Minute,
		MaxIdleConns: maxIdleHTTPConns, MaxIdleConnsPerHost: maxIdleHTTPConns,
		MaxResponseHeaderBytes: maxHTTPResponseBytes,
		DisableCompression:     true,
	}
	if simulated != nil {
		t.DialContext = simulated.DialContext
	}
	if secure {
		var err error
		if t.TLSClientConfig, err = config(o.TLS); err != nil {
			return nil, err
		}
	}
	return &httpBackend{opt: o, client: &http.Client{Transport: t, Timeout: o.RequestTimeout,
		// Do not follow redirects: an unrelated page that returns "allow" must not grant access.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}, nil
}

// NonBlocking returns false.
func (*httpBackend) NonBlocking() bool { return false }

// Login calls user_path, whose response may list the user's tags.
func (h *httpBackend) Login(ctx context.Context, a *Attempt) (*Identity, error) {
	params := parameters{{"username", a.User}}
	if !a.Preauthenticated {
		params.add("password", a.Password)
	}
	if (a.Web || a.ClientID != "") && a.VHost != "" {
		params.add("vhost", a.VHost)
	}
	if a.ClientID != "" {
		params.add("client_id", a.ClientID)
	}
	tags, err := h.query(ctx, h.opt.UserPath, params)
	if err != nil {
		return nil, err
	}
	for i, tag := range tags {
		tags[i] = strings.ToLower(tag)
	}
	return &Identity{Name: a.User, Tags: tags}, nil
}

// Lookup is like Login but discards the tags, as RabbitMQ does.
func (h *httpBackend) Lookup(ctx context.Context, a *Attempt) (*Identity, error) {
	e, err := h.Login(ctx, a)
	if err == nil {
		e.Tags = nil
	}
	return e, err
}

// Authorize calls vhost_path, resource_path or topic_path. A response with tags is invalid there.
func (h *httpBackend) Authorize(ctx context.Context, e *Identity, q AccessRequest) error {
	params, path, tags := parameters{{"username", e.Name}, {"vhost", q.VHost}}, h.opt.VHostPath, strings.Join(e.Tags, " ")
	if q.Kind == "" {
		params.add("ip", q.ClientIP)
	} else {
		params.add("resource", q.Kind)
		params.add("name", q.Name)
		params.add("permission", q.Permission)
		path = h.opt.ResourcePath
	}
	params.add("tags", tags)
	clientIDName := "client_id"
	if q.Kind == "topic" {
		params.add("routing_key", q.Key)
		params.add("variable_map.username", e.Name)
		params.add("variable_map.vhost", q.VHost)
		path, clientIDName = h.opt.TopicPath, "variable_map.client_id"
	}
	if q.ClientID != "" {
		params.add(clientIDName, q.ClientID)
	}
	extra, err := h.query(ctx, path, params)
	if err == nil && len(extra) > 0 {
		err = errBadResponse
	}
	return err
}

// parameters is a list of form parameters. Unlike url.Values, it preserves their order.
type parameters [][2]string

func (p *parameters) add(name, value string) { *p = append(*p, [2]string{name, value}) }

func (p parameters) encode() string {
	var all []string
	for _, each := range p {
		all = append(all, each[0]+"="+url.QueryEscape(each[1]))
	}
	return strings.Join(all, "&")
}

var errBadResponse = errors.New("invalid response from the HTTP service: expected allow or deny")

// query sends one request. If the service allows it, query returns the words after "allow".
func (h *httpBackend) query(ctx context.Context, path string, p parameters) (extra []string, err error) {
	method, body := http.MethodGet, ""
	if h.opt.Post {
		method, body = http.MethodPost, p.encode()
	} else {
		path += "?" + p.encode()
	}
	r, err := http.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	if err != nil {
		return nil, errors.New("invalid URL for the HTTP service") // omit the URL, which may contain the password
	}
	if h.opt.Post {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	// A nil header is not sent, but makes net/http retry if the service has closed an idle
	// connection.
	r.Header["Idempotency-Key"] = nil
	resp, err := h.client.Do(r)
	if err != nil {
		return nil, fmt.Errorf("request to the HTTP service failed: %w", withoutURL(err))
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxHTTPResponseBytes))
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot read the response of the HTTP service: %w", withoutURL(err))
	case resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusCreated:
		return nil, fmt.Errorf("the HTTP service returned %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	case len(text) == maxHTTPResponseBytes:
		return nil, errBadResponse
	}
	words := strings.Fields(string(text))
	switch {
	case len(words) > 0 && strings.EqualFold(words[0], "allow"):
		return slices.Clip(words[1:]), nil
	case len(words) > 0 && strings.EqualFold(words[0], "deny"):
		if len(words) > 1 {
			reason := strings.Join(words[1:], " ")
			err := fmt.Errorf("%w by the HTTP service: %.200q", ErrRefused, reason)
			if h.opt.DiscloseReasons {
				err = disclosedRefusal{refusal{err}, fmt.Sprintf("%.200s", strings.ToValidUTF8(reason, "?"))}
			}
			return nil, err
		}
		return nil, fmt.Errorf("%w by the HTTP service", ErrRefused)
	}
	return nil, errBadResponse
}

// withoutURL strips the URL from an error, because the URL may contain a password.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// disclosedRefusal is a refusal whose reason the client may see.
type disclosedRefusal struct {
	refusal
	reason string
}

// ClientReason returns what RabbitMQ appends to the reply text of the refusal.
func (d disclosedRefusal) ClientReason() string {
	return "by backend rabbit_auth_backend_http: " + d.reason
}
