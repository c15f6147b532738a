package admin

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/mgmt/api"
)

// pathPrefix returns what precedes /api in each path.
func (r *run) pathPrefix() string {
	return strings.TrimSuffix("/"+strings.Trim(r.settings["path_prefix"], "/"), "/")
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
		refused := refusal(e, r.pathPrefix()+"/api"+path)
		if e.Status == http.StatusUnauthorized {
			return r.withAdvice(refused)
		}
		return refused
	case *url.Error:
		return r.withAdvice(failed("Could not connect: %v", ctl.WithTLSAdvice(e.Err)))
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
		return failed("%s", strings.Replace(reason, e.Reason, e.Error(), 1))
	}
	return failed("Received response %s for path %s", e.StatusLine, path)
}
