package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

const (
	httpPollInterval = 100 * time.Millisecond
	amqpFlushDelay   = 50 * time.Millisecond // lets earlier AMQP frames arrive before a change over HTTP
	maxResponseBytes = 8 << 20
)

type httpStep struct {
	stepCommon
	Method string          `json:"method"`
	Path   string          `json:"path"`
	Body   any             `json:"body"`
	User   string          `json:"user"`
	Pass   string          `json:"pass"`
	Status int             `json:"status"`
	JSON   json.RawMessage `json:"json"`
	Until  bool            `json:"until"`
}

func (s *httpStep) run(p *runner) error {
	if p.broker.management == "" {
		return fmt.Errorf("the broker under test has no management API")
	}
	path, err := p.bound.expand(s.Path)
	if err != nil {
		return err
	}
	body, err := s.content(p)
	if err != nil {
		return err
	}
	if s.Method != http.MethodGet {
		p.advance(amqpFlushDelay)
	}
	for end := time.Now().Add(wallTimeout); ; <-time.After(httpPollInterval) {
		err := s.attempt(p.broker.management+path, body)
		if err == nil || !s.Until || time.Now().After(end) {
			return err
		}
	}
}

func (s *httpStep) content(p *runner) ([]byte, error) {
	if s.Body == nil {
		return nil, nil
	}
	expanded, err := p.bound.expandAll(s.Body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(expanded)
}

func (s *httpStep) attempt(url string, body []byte) error {
	status, response, err := s.request(url, body)
	if err != nil {
		return err
	}
	if status != s.Status && (status/100 != 2 || s.Status/100 != 2) {
		return fmt.Errorf("status %d, want %d: %s", status, s.Status, truncate(string(response)))
	}
	if s.JSON == nil {
		return nil
	}
	var want, got any
	if err := json.Unmarshal(s.JSON, &want); err != nil {
		return err
	}
	if err := json.Unmarshal(response, &got); err != nil {
		return fmt.Errorf("the response is not JSON: %w: %s", err, truncate(string(response)))
	}
	if !contains(got, want) {
		return fmt.Errorf("the response does not contain the expected fields\n  want %s\n  got  %s", s.JSON, truncate(string(response)))
	}
	return nil
}

func (s *httpStep) request(url string, body []byte) (status int, response []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), wallTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, s.Method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	user, pass := s.User, s.Pass
	if user == "" {
		user, pass = "guest", "guest"
	}
	req.SetBasicAuth(user, pass)
	req.Header.Set("Content-Type", "application/json")
	resp, err := testkit.HTTPClient(0).Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	response, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return resp.StatusCode, response, err
}

// contains reports whether got has every field of want, at any depth. Lists must have equal
// lengths.
func contains(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		g, ok := got.(map[string]any)
		for name, v := range want {
			ok = ok && contains(g[name], v)
		}
		return ok
	case []any:
		g, ok := got.([]any)
		ok = ok && len(g) == len(want)
		for i := range want {
			ok = ok && contains(g[i], want[i])
		}
		return ok
	}
	return reflect.DeepEqual(got, want)
}
