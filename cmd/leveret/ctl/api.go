package ctl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/mgmt/api"
)

// nodeBase is the placeholder URL of requests through the control socket or the inter-node port.
const nodeBase = "http://node"

// connect creates the client for --uri, or else for the control socket.
func (r *run) connect() error {
	network, socket := hostnet.Of(r.cmd.Context()), r.location.Socket
	if r.uri == "" {
		r.dialWith(func(ctx context.Context) (net.Conn, error) { return dialSocket(ctx, network, socket) })
		return nil
	}
	u, err := url.Parse(r.uri)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return &Exit{exitUsage, "Error (argument validation): --uri must have the form http://user:password@host:15672"}
	}
	user := cmp.Or(u.User, url.UserPassword("guest", "guest"))
	u.User = nil
	// Unlike api.NewClient, this client follows redirects and uses the proxy of the environment.
	r.api = &api.Client{Base: strings.TrimSuffix(u.String(), "/"), User: user, HTTP: &http.Client{Timeout: r.timeout()}}
	if hostnet.IsSimulated(r.cmd.Context()) {
		r.api.HTTP.Transport = &http.Transport{DialContext: network.DialContext}
	}
	return nil
}

// dialWith creates the client for connections that need no login.
func (r *run) dialWith(dial func(context.Context) (net.Conn, error)) {
	r.api = api.NewClient(nodeBase, nil, &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }}, r.timeout())
}

// unreachableError reports that the node did not respond, is still starting, or that the response
// did not come from a node.
type unreachableError struct{ err error }

// Error implements error.
func (u *unreachableError) Error() string { return u.err.Error() }

// Is matches the cause. There is no Unwrap, because the status of a starting node must not pass for the response to
// the request.
func (u *unreachableError) Is(target error) bool { return errors.Is(u.err, target) }

// isStarting reports whether the node responded that it is still starting.
func (u *unreachableError) isStarting() bool {
	_, answered := u.err.(*api.StatusError)
	return answered
}

// cause returns the cause of an *unreachableError, or else err.
func cause(err error) error {
	if u, ok := err.(*unreachableError); ok {
		return u.err
	}
	return err
}

// classify converts the error of a request to an *unreachableError, unless a node has refused the request.
func (r *run) classify(raw json.RawMessage, err error) (json.RawMessage, error) {
	switch e := err.(type) {
	case nil:
		return raw, nil
	case *api.StatusError:
		if !strings.HasPrefix(e.Reason, api.ReasonWaiting) { // a starting node is like one that is not listening yet
			return nil, e
		}
	case *url.Error:
		if r.api.Base == nodeBase {
			err = e.Err // the user gave no URL, and a long one hides the cause
		}
	}
	return nil, &unreachableError{err}
}

// call sends a request to a path below /api/, and returns the response body. A failed request returns an
// *unreachableError or an *api.StatusError.
func (r *run) call(method, path string, body any) (json.RawMessage, error) {
	return r.classify(r.api.Call(context.Background(), method, path, body))
}

// object sends a request whose response is a JSON object.
func (r *run) object(method, path string, body any) (Table, error) {
	raw, err := r.call(method, path, body)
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
	raw, err := r.call(http.MethodGet, path, nil)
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
	_, err := r.call(http.MethodPut, path, body)
	return err
}

func (r *run) remove(path string) error {
	_, err := r.call(http.MethodDelete, path, nil)
	return err
}

// exists reports whether a resource exists.
func (r *run) exists(path string) (bool, error) {
	_, err := r.call(http.MethodGet, path, nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return err == nil, err
}
