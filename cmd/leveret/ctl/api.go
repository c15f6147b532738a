package ctl

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
)

// apiClient is a client of a node's management API.
type apiClient struct {
	base string // URL without a trailing slash
	http *http.Client
	user *url.Userinfo // nil for the control socket, which needs no login
}

// nodeBase is the placeholder URL of requests through the control socket or the inter-node port.
const nodeBase = "http://node"

// maxResponseBytes limits how much of a response is read.
const maxResponseBytes = 1 << 30

// newAPIClient returns a client for the API at uri, or at the Unix socket if uri is empty.
func newAPIClient(ctx context.Context, uri, socket string, limit time.Duration) (*apiClient, error) {
	a := &apiClient{base: nodeBase, http: &http.Client{Timeout: limit}}
	network := hostnet.Of(ctx)
	if uri == "" {
		a.http.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialSocket(ctx, network, socket)
		}}
		return a, nil
	}
	if hostnet.IsSimulated(ctx) {
		a.http.Transport = &http.Transport{DialContext: network.DialContext}
	}
	u, err := url.Parse(uri)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, &Exit{exitUsage,
			"Error (argument validation): --uri must have the form http://user:password@host:15672"}
	}
	a.user, u.User = u.User, nil
	if a.user == nil {
		a.user = url.UserPassword("guest", "guest")
	}
	a.base = strings.TrimSuffix(u.String(), "/")
	return a, nil
}

// apiError is a response with an error status.
type apiError struct {
	status int
	raw    json.RawMessage // the body, if it is JSON
	reason string
	node   string // the node's name, if its broker is stopped or starting
}

// Error returns the reason that the node gave, or the status if it gave none.
func (r *apiError) Error() string {
	if r.reason != "" {
		return describeReason(r.reason)
	}
	return fmt.Sprintf("the node responded with HTTP status %d", r.status)
}

// unreachableError reports that the node did not respond, is still starting, or that the response
// did not come from a node.
type unreachableError struct{ err error }

// Error implements error.
func (u *unreachableError) Error() string { return u.err.Error() }

// Unwrap returns the underlying error.
func (u *unreachableError) Unwrap() error { return u.err }

// isStarting reports whether the node responded that it is still starting.
func (u *unreachableError) isStarting() bool {
	_, answered := u.err.(*apiError)
	return answered
}

// call sends a request with body encoded as JSON, or with no body if it is nil, and returns the
// response body. A failed request returns an *unreachableError or an *apiError.
func (a *apiClient) call(method, path string, body any) (json.RawMessage, error) {
	return a.callAs(a.user, method, path, body)
}

// callAs is like call, but authenticates as user. A nil user sends no credentials.
func (a *apiClient) callAs(user *url.Userinfo, method, path string, body any) (json.RawMessage, error) {
	var content io.Reader
	if body != nil {
		raw, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		content = bytes.NewReader(raw)
	}
	req, err := a.request(method, path, content, user)
	if err != nil {
		return nil, err
	}
	return a.send(req)
}

func (a *apiClient) request(method, path string, content io.Reader, user *url.Userinfo) (*http.Request, error) {
	req, err := http.NewRequest(method, a.base+"/api/"+path, content)
	if err == nil && user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	return req, err
}

func (a *apiClient) send(req *http.Request) (json.RawMessage, error) {
	res, err := a.http.Do(req)
	if failure, ok := err.(*url.Error); ok && a.base == nodeBase {
		err = failure.Err // the user gave no URL, and a long one hides the cause
	}
	if err != nil {
		return nil, &unreachableError{err}
	}
	defer res.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(res.Body, maxResponseBytes))
	if err != nil {
		return nil, &unreachableError{err}
	}
	if res.StatusCode < http.StatusBadRequest {
		return raw, nil
	}
	apiErr := parseAPIError(res.StatusCode, raw)
	if strings.HasPrefix(apiErr.reason, ReasonWaiting) { // treat it like a process that is not listening yet
		return nil, &unreachableError{apiErr}
	}
	return nil, apiErr
}

// parseAPIError extracts the reason from an error response.
func parseAPIError(status int, raw []byte) *apiError {
	r := &apiError{status: status}
	var parsed struct {
		Reason json.RawMessage
		Node   string
	}
	if json.Unmarshal(raw, &parsed) == nil {
		r.raw, r.node = raw, parsed.Node
		if json.Unmarshal(parsed.Reason, &r.reason) != nil {
			r.reason = string(parsed.Reason)
		}
	}
	return r
}

// path escapes the segments of a path and joins them.
func path(segments ...string) string {
	escaped := make([]string, len(segments))
	for i, s := range segments {
		escaped[i] = url.PathEscape(s)
	}
	return strings.Join(escaped, "/")
}

// object sends a request whose response is a JSON object.
func (r *run) object(method, path string, body any) (Table, error) {
	raw, err := r.api.call(method, path, body)
	if err != nil {
		return nil, err
	}
	v, err := Parse(raw)
	t, ok := v.(Table)
	if err != nil || !ok {
		return nil, &unreachableError{fmt.Errorf("unexpected response from %s: the server is not a Leveret "+
			"or RabbitMQ node", path)}
	}
	return t, nil
}

// list gets a JSON array of objects.
func (r *run) list(path string) ([]Table, error) {
	raw, err := r.api.call(http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	v, err := Parse(raw)
	if _, ok := v.([]any); err != nil || !ok {
		return nil, &unreachableError{fmt.Errorf("unexpected response from %s: the server is not a Leveret "+
			"or RabbitMQ node", path)}
	}
	return tables(v), nil
}

func (r *run) put(path string, body Table) error {
	_, err := r.api.call(http.MethodPut, path, body)
	return err
}

func (r *run) remove(path string) error {
	_, err := r.api.call(http.MethodDelete, path, nil)
	return err
}

// exists reports whether a resource exists.
func (r *run) exists(path string) (bool, error) {
	_, err := r.api.call(http.MethodGet, path, nil)
	if hasStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return err == nil, err
}

// hasStatus reports whether err is an API response with the given status.
func hasStatus(err error, status int) bool {
	e, ok := err.(*apiError)
	return ok && e.status == status
}
