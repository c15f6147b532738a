package mgmt

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// blockingMeta is a metadata store whose Commit waits for a value on the channel.
type blockingMeta chan struct{}

func (blockingMeta) Load(func(key, value []byte) error) error { return nil }
func (m blockingMeta) Commit([]meta.Change) error             { <-m; return nil }

const publishBody = `{"routing_key":"q","payload":"x","payload_encoding":"string","properties":{}}`

// newServerWithBlockingMeta returns a server that has the queue q. Each later metadata commit waits
// for a value on stored. stop unblocks all commits.
func newServerWithBlockingMeta(t *testing.T) (s *Server, stored blockingMeta, stop func()) {
	t.Helper()
	stored = make(blockingMeta, 100)
	for range 50 { // for the commits of the first boot
		stored <- struct{}{}
	}
	s, end := newMemoryServer(t, func(o *broker.Options) { o.Meta = stored })
	s.asOperator(t, "PUT", "/api/queues/%2F/q", nil)
	synctest.Wait()
	for len(stored) > 0 {
		<-stored
	}
	return s, stored, func() {
		close(stored)
		end()
	}
}

// TestPublishWaitsForEarlierDeclarations checks that a publish gets no response, not even an error,
// until earlier definitions are stored.
func TestPublishWaitsForEarlierDeclarations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stored, stop := newServerWithBlockingMeta(t)
		defer stop()
		do := func(ctx context.Context, method, path, body string) <-chan *httptest.ResponseRecorder {
			done := make(chan *httptest.ResponseRecorder, 1)
			r := httptest.NewRequestWithContext(context.WithValue(ctx, controlKey{}, true), method, path,
				strings.NewReader(body))
			go func() {
				w := httptest.NewRecorder()
				s.control.Handler.ServeHTTP(w, r)
				done <- w
			}()
			synctest.Wait()
			return done
		}
		declared := do(t.Context(), "PUT", "/api/queues/%2F/other", `{"durable":true}`)
		published := do(t.Context(), "POST", "/api/exchanges/%2F/amq.default/publish", publishBody)
		cancelable, cancel := context.WithCancel(t.Context())
		left := do(cancelable, "POST", "/api/exchanges/%2F/amq.default/publish", publishBody)
		select {
		case w := <-published:
			t.Fatalf("responded before the definition was stored: %d %s", w.Code, w.Body)
		case w := <-left:
			t.Fatalf("responded before the definition was stored: %d %s", w.Code, w.Body)
		default:
		}
		cancel()
		if w := <-left; w.Code != http.StatusRequestTimeout {
			t.Errorf("cancelled request: %d %s", w.Code, w.Body)
		}
		stored <- struct{}{}
		stored <- struct{}{}
		if w := <-published; w.Code != http.StatusOK || w.Body.String() != `{"routed":true}` {
			t.Errorf("published: %d %s", w.Code, w.Body)
		}
		if w := <-declared; w.Code != http.StatusCreated {
			t.Errorf("declared: %d %s", w.Code, w.Body)
		}
	})
}

// TestPublishConfirmTimesOut checks that a publish does not wait forever for a confirm.
func TestPublishConfirmTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, stop := newServerWithBlockingMeta(t)
		defer stop()
		declare := httptest.NewRequestWithContext(context.WithValue(t.Context(), controlKey{}, true), "PUT",
			"/api/queues/%2F/other", strings.NewReader(`{"durable":true}`))
		go s.control.Handler.ServeHTTP(httptest.NewRecorder(), declare) // returns when stop unblocks the store
		synctest.Wait()
		started := time.Now()
		w := s.asOperator(t, "POST", "/api/exchanges/%2F/amq.default/publish", []byte(publishBody))
		if took := time.Since(started); w.Code != http.StatusServiceUnavailable ||
			!strings.Contains(w.Body.String(), "may still arrive") || took != confirmTimeout {
			t.Errorf("after %v: %d %s", took, w.Code, w.Body)
		}
	})
}

// TestHeadTimestamp checks head_message_timestamp, from which monitoring tools compute the age of
// the oldest message.
func TestHeadTimestamp(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	shown := func(want string) {
		t.Helper()
		for _, path := range []string{"/api/queues/%2F/q", "/api/queues"} {
			if w := s.asOperator(t, "GET", path+"?columns=head_message_timestamp",
				nil); !strings.Contains(w.Body.String(), `{"head_message_timestamp":`+want+`}`) {
				t.Errorf("%s: %s, want %s", path, w.Body, want)
			}
		}
	}
	s.asOperator(t, "PUT", "/api/queues/%2F/q", []byte(`{"durable":true}`))
	shown("null")
	for _, properties := range []string{`{"timestamp":1511771123,"delivery_mode":2}`, `{"timestamp":1511771124}`} {
		s.asOperator(t, "POST", "/api/exchanges/%2F/amq.default/publish",
			[]byte(strings.Replace(publishBody, "{}", properties, 1)))
		shown("1511771123")
	}
}
