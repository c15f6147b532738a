// Package nodecall makes and serves the JSON calls between cluster nodes. They are HTTP requests on the inter-node
// port; package cluster lists the paths, and provides the http.RoundTripper.
//
// A json.RawMessage is a body that is not encoded or decoded, and so may be empty.
package nodecall

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
)

const (
	maxResponseBytes = 1 << 30
	maxErrorBytes    = 4 << 10
)

// refusal is an error with the status of its response.
type refusal struct {
	error
	status int
}

// WithStatus returns the error with which a handler chooses the status of its response, or nil if err is nil.
func WithStatus(status int, err error) error {
	if err == nil {
		return nil
	}
	return refusal{err, status}
}

// StatusOf returns the status with which a node has refused a call, and 0 for any other error. The text of a refusal is
// the node's own.
func StatusOf(err error) int {
	r, _ := errors.AsType[refusal](err)
	return r.status
}

// Call sends a request to a node, and returns its response. path may have a query. A nil request has no body.
func Call[Response any](
	ctx context.Context, via http.RoundTripper, method, node, path string, request any,
) (response Response, err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return response, err
		}
	}
	r, err := http.NewRequestWithContext(ctx, method, path, bytes.NewReader(body))
	if err != nil {
		return response, err
	}
	r.URL.Scheme, r.URL.Host, r.Host = "http", node, node
	reply, err := via.RoundTrip(r)
	if err != nil {
		return response, err
	}
	defer reply.Body.Close()
	if reply.StatusCode/100 != 2 {
		text, _ := io.ReadAll(io.LimitReader(reply.Body, maxErrorBytes)) // the status is the error in any case
		return response, WithStatus(reply.StatusCode, errors.New(string(bytes.TrimSpace(text))))
	}
	if body, err = io.ReadAll(io.LimitReader(reply.Body, maxResponseBytes)); err != nil {
		return response, err
	}
	if raw, ok := any(&response).(*json.RawMessage); ok {
		*raw = body
	} else {
		err = json.Unmarshal(body, &response)
	}
	return response, err
}

// Handle serves a call that has no body. An error gets the status 409, unless it comes from WithStatus.
func Handle[Response any](serve func(*http.Request) (Response, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		response, err := serve(r)
		// The caller notices a truncated response.
		switch raw, isRaw := any(response).(json.RawMessage); {
		case err != nil:
			http.Error(w, err.Error(), cmp.Or(StatusOf(err), http.StatusConflict))
		case isRaw:
			_, _ = w.Write(raw)
		default:
			_ = json.NewEncoder(w).Encode(response)
		}
	}
}

// HandleBody is like Handle, for a call with a request of at most maxBytes.
func HandleBody[Request, Response any](
	maxBytes int64, serve func(context.Context, Request) (Response, error),
) http.HandlerFunc {
	return Handle(func(r *http.Request) (response Response, _ error) {
		var request Request
		if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxBytes)).Decode(&request); err != nil {
			return response, WithStatus(http.StatusBadRequest, err)
		}
		return serve(r.Context(), request)
	})
}
