// Package apitest is a client of the HTTP API for tests. It shares no code with the client of the CLI tools.
package apitest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Client sends requests. The zero value takes whole URLs as paths, and does not log in.
type Client struct {
	URL            string       // the prefix of every path
	User, Password string       // for basic authentication, unless User is empty
	Header         http.Header  // may include Host
	HTTP           *http.Client // nil means one that uses the network of package testkit, and keeps no connection
}

// Guest returns a client of the API at address (host:port) that logs in as guest. Its paths follow "/api/".
func Guest(address string) Client {
	return Client{URL: "http://" + address + "/api/", User: "guest", Password: "guest"}
}

// As returns a copy of c with other credentials.
func (c Client) As(user, password string) Client {
	c.User, c.Password = user, password
	return c
}

// With returns a copy of c that sends one more header.
func (c Client) With(name, value string) Client {
	header := http.Header{}
	maps.Copy(header, c.Header)
	header.Set(name, value)
	c.Header = header
	return c
}

// Response is a response whose body has been read.
type Response struct {
	*http.Response
	Text string
}

// String returns the status and the body, such as `404 {"error":...}`.
func (r Response) String() string { return fmt.Sprint(r.StatusCode, " ", r.Text) }

func (c Client) open(ctx context.Context, method, path, body string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, c.URL+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if c.User != "" {
		r.SetBasicAuth(c.User, c.Password)
	}
	maps.Copy(r.Header, c.Header)
	r.Host = cmp.Or(c.Header.Get("Host"), r.Host)
	return cmp.Or(c.HTTP, testkit.HTTPClient(testkit.WaitLimit)).Do(r)
}

// Open returns a response of any status, such as an event stream. Its body is open until the test ends.
func (c Client) Open(t testing.TB, method, path, body string) *http.Response {
	t.Helper()
	r, err := c.open(context.Background(), method, path, body)
	testkit.Check(t, err)
	t.Cleanup(func() { r.Body.Close() })
	return r
}

// Do returns a response of any status.
func (c Client) Do(ctx context.Context, method, path, body string) (Response, error) {
	r, err := c.open(ctx, method, path, body)
	if err != nil {
		return Response{}, err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	return Response{r, string(text)}, err
}

// Send is like Do, but ends the test if there is no response.
func (c Client) Send(t testing.TB, method, path, body string) Response {
	t.Helper()
	r, err := c.Do(context.Background(), method, path, body)
	testkit.Check(t, err)
	return r
}

// Try returns the body of a response. A status of 300 or more is an error, which includes the body.
func (c Client) Try(method, path, body string) (string, error) {
	r, err := c.Do(context.Background(), method, path, body)
	if err == nil && r.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %s", method, path, r.Status, r.Text)
	}
	return r.Text, err
}

// Call is like Try, but ends the test on an error.
func (c Client) Call(t testing.TB, method, path, body string) string {
	t.Helper()
	text, err := c.Try(method, path, body)
	testkit.Check(t, err)
	return text
}

// Expect returns the body of a response, and ends the test unless it has the given status.
func (c Client) Expect(t testing.TB, status int, method, path, body string) string {
	t.Helper()
	r := c.Send(t, method, path, body)
	if r.StatusCode != status {
		t.Fatalf("%s %s: got %.1000v, want status %d", method, path, r, status)
	}
	return r.Text
}

// Get decodes the response to a GET, which must have status 200.
func Get[T any](t testing.TB, c Client, path string) (result T) {
	t.Helper()
	testkit.Check(t, json.Unmarshal([]byte(c.Expect(t, http.StatusOK, http.MethodGet, path, "")), &result))
	return result
}

// Fetch returns the body of the response to a GET of a URL, which must have status 200.
func Fetch(t testing.TB, url string) string {
	t.Helper()
	return Client{}.Expect(t, http.StatusOK, http.MethodGet, url, "")
}
