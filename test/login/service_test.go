package login_test

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/rabbitmq/amqp091-go"
	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
)

func TestMain(m *testing.M) {
	// memberlist's Shutdown does not wait for a running probe, which ends at its own timeout.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// inVirtualTime runs test with its nodes, services and clients on a simulated network. Neither t nor its
// parents may be parallel.
func inVirtualTime(t *testing.T, test func(t *testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		host := transporttest.New(nil).Host("127.0.0.1")
		host.Unbounded = true
		testkit.UseNetwork(t, host)
		test(t)
	})
}

// authService is a mock HTTP authentication service.
type authService struct {
	*httptest.Server
	mu       sync.Mutex // guards the fields below
	requests []string   // such as "user_path username=ann&password=pw"
	respond  func(path string, form url.Values) (status int, body string)
	released chan struct{} // closed to unblock hanging requests
}

// newAuthService starts a service that responds with answer. A status of 0 closes the connection,
// and -1 makes the request hang.
func newAuthService(t testing.TB, answer func(path string, form url.Values) (status int, body string)) *authService {
	t.Helper()
	s := &authService{respond: answer, released: make(chan struct{})}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		raw := r.URL.RawQuery
		if r.Method == http.MethodPost {
			body, _ := io.ReadAll(r.Body)
			raw = string(body)
		}
		form, err := url.ParseQuery(raw)
		if err != nil {
			t.Errorf("%s: %v", raw, err)
		}
		path := strings.TrimPrefix(r.URL.Path, "/")
		s.mu.Lock()
		s.requests = append(s.requests, path+"_path "+raw)
		status, body := s.respond(path, form)
		gone := s.released
		s.mu.Unlock()
		switch {
		case status < 0:
			select {
			case <-gone:
			case <-r.Context().Done():
			}
			return
		case status == 0:
			panic(http.ErrAbortHandler)
		case status >= 300 && status < 400:
			w.Header().Set("Location", "/moved")
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
	l, err := hostnet.Of(testkit.WithNetwork(t.Context())).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.Server = &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	s.Start()
	t.Cleanup(s.Close)
	return s
}

// options returns the backend configuration for this service.
func (s *authService) options() login.HTTP {
	return login.HTTP{
		Post: true, UserPath: s.URL + "/user", VHostPath: s.URL + "/vhost", ResourcePath: s.URL + "/resource",
		TopicPath: s.URL + "/topic",
	}
}

// takeRequests returns the requests received since the last call.
func (s *authService) takeRequests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	asked := s.requests
	s.requests = nil
	return asked
}

func (s *authService) setResponder(answer func(path string, form url.Values) (status int, body string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.respond = answer
}

// startNode starts a node with a management API.
func startNode(t testing.TB, o server.Options) *server.Server {
	t.Helper()
	// Tests need no delay against password guessing.
	o.HTTP, o.Protocol.SilentClose = "127.0.0.1:0", time.Millisecond
	o.Stream.Listeners = []server.Listener{{Addr: "127.0.0.1:0"}}
	o.Kafka.Listeners, o.Kafka.InitialRebalanceDelay = []server.Listener{{Addr: "127.0.0.1:0"}}, -1
	o.Kafka.AutoCreateTopics = true
	if ctx := testkit.WithNetwork(t.Context()); hostnet.IsSimulated(ctx) {
		o.Trial.Network = hostnet.Of(ctx)
	}
	listener := []server.Listener{{Addr: "127.0.0.1:0", TLS: o.TLS.CertFile != ""}}
	o.MQTT.Listeners, o.WebMQTT.Listeners = listener, listener
	o.STOMP.Listeners, o.WebSTOMP.Listeners = listener, listener
	o.MQTT.Exchange, o.STOMP.TopicExchange = "topic", "topic" // as in matrixTopology
	return nodetest.Start(t, o)
}

// onlyBackend returns a chain with the named backend as its only step.
func onlyBackend(name string) []login.Step { return []login.Step{{Authn: name, Authz: []string{name}}} }

// mustParseConfig parses text as a configuration file with the given name.
func mustParseConfig(t *testing.T, name, text string) login.Options {
	t.Helper()
	o, err := parseConfig(t, name, text)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func parseConfig(t *testing.T, name, text string) (login.Options, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := config.Load(config.Sources{File: file, Default: config.Default()})
	return o.Logins, err
}

// dial connects with a name and a password.
func dial(s *server.Server, user, password string) (*client.Connection, error) {
	return client.DialConfig("amqp://"+s.Addr()+"/", client.Config{
		Dial: func(_, address string) (net.Conn, error) { return testkit.Dial(address) },
		SASL: []client.Authentication{&client.PlainAuth{Username: user, Password: password}},
	})
}

// whoami calls /api/whoami as the given user.
func whoami(t *testing.T, s *server.Server, user, password string) (status int, tags []string) {
	t.Helper()
	return whoamiBy(t, testkit.HTTPClient(0), s.HTTPAddr(), user, password)
}

func whoamiBy(t *testing.T, by *http.Client, address, user, password string) (status int, tags []string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/api/whoami", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth(user, password)
	r.Close = true
	resp, err := by.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var who struct{ Tags []string }
	if resp.StatusCode == http.StatusOK {
		if err := json.NewDecoder(resp.Body).Decode(&who); err != nil {
			t.Fatal(err)
		}
	}
	return resp.StatusCode, who.Tags
}

// codeOf returns the AMQP reply code of err: 0 for nil, and -1 for an error without a code.
func codeOf(err error) int {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Code
	}
	if err != nil {
		return -1
	}
	return 0
}

// loadRecorded reads behaviour recorded from RabbitMQ.
func loadRecorded[T any](t *testing.T, name string) (all T) {
	t.Helper()
	text, err := os.ReadFile("testdata/" + name)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}
