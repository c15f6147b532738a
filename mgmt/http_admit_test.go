package mgmt

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
)

// call sends a request as a user whose password is "p", or as the operator if user is empty.
func (s *Server) call(user, request string, body io.Reader, header ...string) *httptest.ResponseRecorder {
	method, target, _ := strings.Cut(request, " ")
	ctx := context.Background()
	if user == "" {
		ctx = context.WithValue(ctx, controlKey{}, true)
	}
	r, w := httptest.NewRequestWithContext(ctx, method, target, body), httptest.NewRecorder()
	if user != "" {
		r.SetBasicAuth(user, "p")
	}
	if header != nil {
		r.Header.Set(header[0], header[1])
	}
	s.control.Handler.ServeHTTP(w, r)
	return w
}

func (s *Server) expectCall(t *testing.T, user, request, body string, status int, text string) {
	t.Helper()
	w := s.call(user, request, strings.NewReader(body))
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		t.Errorf("%.100s with %.100s: %d %.300s, want %d %s", request, body, w.Code, w.Body, status, text)
	}
}

func (s *Server) addUser(t *testing.T, name, pattern string) {
	s.expectCall(t, "", "PUT /api/users/"+name, `{"password":"p","tags":"management"}`, 201, "")
	s.expectCall(t, "", "PUT /api/permissions/%2F/"+name,
		fmt.Sprintf(`{"configure":%q,"write":%[1]q,"read":%[1]q}`, pattern), 201, "")
}

func allocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

func repeated(item string, size int) string {
	return strings.Repeat(item+",", size/(len(item)+1)) + item
}

// inEveryMember returns a body that has a value wherever a route would decode one.
func inEveryMember(value string) string {
	return strings.ReplaceAll(`{"routing_key":"","payload":"","payload_encoding":"string","pattern":"",`+
		`"value":V,"definition":V,"arguments":V,"properties":{"headers":V},"filter":{"headers":V},`+
		`"queues":[{"name":"q","vhost":"/","arguments":V}]}`, "V", `{"a":`+value+`}`)
}

type oversizedBody struct {
	name, text string
	header     []string
}

func oversizedBodies(size int) []oversizedBody {
	var keys, bomb bytes.Buffer
	for n := 0; keys.Len() < size; n++ {
		fmt.Fprintf(&keys, `"%x":0,`, n)
	}
	z := gzip.NewWriter(&bomb)
	_, _ = z.Write(bytes.Repeat([]byte("["), size)) // cannot fail: it writes to memory
	_ = z.Close()
	form := []string{"Content-Type", "multipart/form-data; boundary=b"}
	wide := inEveryMember("[" + repeated(`{"n":1}`, size/6) + "]")
	return []oversizedBody{
		{"wide", wide, nil},
		{"long strings", inEveryMember(`"` + strings.Repeat("x", size/6) + `"`), nil},
		{"deep", inEveryMember(strings.Repeat("[", size/12) + strings.Repeat("]", size/12)), nil},
		{"many keys", "{" + keys.String() + `"z":0}`, nil},
		{"many items", `{"users":[` + repeated("{}", size) + "]}", nil},
		{"gzip", bomb.String() + strings.Repeat("\x00", size), []string{"Content-Encoding", "gzip"}},
		{"a wide form", "--b\r\nContent-Disposition: form-data; name=file\r\n\r\n" + wide + "\r\n--b--", form},
		{"many fields", strings.Repeat("--b\r\n\r\n\r\n", size/9), form},
	}
}

// TestEveryRouteRefusesOversizedBodies walks the route table, so that it covers a new route.
//
//tier:norace
func TestEveryRouteRefusesOversizedBodies(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	for _, r := range routes { // the first request to a section of the API compiles its routes
		s.call("", "OPTIONS "+fillPath(r.path, "n"), nil)
	}
	for _, size := range []int{1_000_000, 4_000_000} {
		for _, body := range oversizedBodies(size) {
			for _, r := range routes {
				for _, isChunked := range []bool{false, true} {
					if isChunked && body.name != "wide" {
						continue
					}
					var in io.Reader = strings.NewReader(body.text)
					if isChunked {
						in = io.MultiReader(in)
					}
					var w *httptest.ResponseRecorder
					send := func() { w = s.call("", r.method+" "+fillPath(r.path, "n"), in, body.header...) }
					// Measuring stops the world, so leave out most of the refusals that need only the length.
					if kind := r.bodyRule().kind; kind == plainBody && !isChunked {
						send()
					} else if took := allocatedBy(send); took > 1<<20+memoryPerByte*size {
						t.Errorf("%s (%d bytes) to %s %s allocated %d bytes", body.name, size, r.method, r.path, took)
					}
					if w.Code != 413 && w.Code != 400 && !mayIgnore(r, body, size) || w.Body.Len() > 2000 {
						t.Errorf("%s (%d bytes) to %s %s: %d %.300s", body.name, size, r.method, r.path, w.Code, w.Body)
					}
				}
			}
		}
	}
	if len(s.uploads.byUser)+len(s.bodies.byUser) > 0 {
		t.Errorf("finished requests hold memory: %v, %v", s.uploads.byUser, s.bodies.byUser)
	}
}

// mayIgnore reports whether a body is within the limits of a route, which then need not look at it.
func mayIgnore(r route, body oversizedBody, size int) bool {
	kind := r.bodyRule().kind
	return size < 1<<20 && (kind == listBody || kind == definitionBody && body.name == "many fields") &&
		!strings.HasPrefix(r.path, extensionPrefix)
}

func TestEveryRouteBoundsItsQuery(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	long := strings.Repeat("a.", 30_000)
	for _, query := range []string{"columns=name." + long, "sort=name." + long, repeated("a=b&", 60_000),
		"page=1&use_regex=true&name=(" + strings.Repeat("a", 1000) + "){1000}",
		"page=1&use_regex=true&name=" + strings.Repeat("a{1000}", 3000)} {
		for _, r := range routes {
			if r.method != http.MethodGet || r.access&streamed != 0 || strings.HasSuffix(r.path, "/profile") {
				continue
			}
			target := "GET " + fillPath(r.path, "(abcdefghijklmnopqrstuvwxyz0123456789){1000}")
			s.call("", target, nil)
			if took := allocatedBy(func() { s.call("", target+"?"+query, nil) }); took > 3<<20 {
				t.Errorf("GET %s?%.50s allocated %d bytes", r.path, query, took)
			}
		}
	}
}

// countingReader is an endless body of white space.
type countingReader struct{ n int }

func (r *countingReader) Read(p []byte) (int, error) {
	r.n += len(p)
	return copy(p, bytes.Repeat([]byte(" "), len(p))), nil
}

func TestBodiesAreAuthorizedBeforeTheyAreRead(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	s.addUser(t, "powerless", "^$")
	unused := len(bodyRules)
	for _, r := range routes {
		_, isListed := bodyRules[r.method+" "+r.path]
		for _, user := range []string{"unknown", "powerless"} {
			limit := 0
			switch {
			case r.access == accessPublic || user == "powerless" && r.bodyRule().kind == plainBody:
				limit = maxPlainBodyBytes + 1
			case user == "powerless" && strings.HasSuffix(r.path, "/route"):
				continue
			}
			body := &countingReader{}
			if w := s.call(user, r.method+" "+fillPath(r.path, "n"), body); w.Code/100 != 4 || body.n > limit {
				t.Errorf("%s %s as %s: %d after reading %d bytes", r.method, r.path, user, w.Code, body.n)
			}
		}
		if isListed {
			unused--
		}
	}
	if unused > 0 {
		t.Errorf("%d entries of bodyRules have no route", unused)
	}
}

func TestHTTPStoresNoMoreThanAMQP(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	s.expectCall(t, "", "PUT /api/queues/%2F/q", "", 201, "")
	// A number takes two bytes in JSON, and nine in AMQP.
	fits, numbers := `{"a":"`+strings.Repeat("x", 130_000)+`"}`, `{"a":[`+repeated("1", 40_000)+`]}`
	long := `{"a":"` + strings.Repeat("x", 140_000) + `"}`
	for _, c := range []struct{ request, body string }{
		{"PUT /api/queues/%2F/n", `{"arguments":V}`}, {"PUT /api/exchanges/%2F/n", `{"arguments":V}`},
		{"POST /api/bindings/%2F/e/amq.direct/q/q", `{"arguments":V}`},
		{"POST /api/exchanges/%2F/amq.default/publish",
			`{"routing_key":"q","payload":"","payload_encoding":"string","properties":{"headers":V}}`},
		{"POST /api/leveret/queues/%2F/q/republish", `{"seq":1,"headers":V}`},
		{"PUT /api/global-parameters/n", `{"value":V}`},
		{"POST /api/definitions/%2F", `{"queues":[{"name":"i","arguments":V}]}`},
		{"POST /api/definitions/%2F", `{"exchanges":[{"name":"i","type":"direct","arguments":V}]}`},
		{"POST /api/definitions/%2F", `{"bindings":[{"source":"amq.topic","destination":"q",` +
			`"destination_type":"queue","routing_key":"","arguments":V}]}`},
		{"POST /api/definitions/%2F", `{"policies":[{"name":"i","pattern":"^$","definition":V}]}`},
		{"POST /api/definitions/%2F", `{"parameters":[{"name":"i","component":"other","value":V}]}`},
		{"POST /api/definitions", `{"global_parameters":[{"name":"i","value":V}]}`},
	} {
		isTable := strings.Contains(c.body, "arguments") || strings.Contains(c.body, "headers")
		for _, value := range []string{long, numbers, fits} {
			w := s.call("", c.request, strings.NewReader(strings.Replace(c.body, "V", value, 1)))
			if refuses := value == long || value == numbers && isTable; refuses != (w.Code >= 400) ||
				refuses != strings.Contains(w.Body.String(), "frame_max") {
				t.Errorf("%s %s with %.10s (%d bytes): %d %.300s", c.request, c.body, value, len(value), w.Code, w.Body)
			}
		}
	}
	s.expectCall(t, "", "POST /api/definitions", s.call("", "GET /api/definitions", nil).Body.String(), 204, "")
}

func TestExpensivePatternsAreRefused(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	for _, c := range []struct{ request, body string }{
		{"PUT /api/policies/%2F/p", `{"pattern":P,"definition":{"max-length":1}}`},
		{"PUT /api/policies/%2F/p", `{"pattern":"","definition":{"federation-upstream-pattern":P}}`},
		{"PUT /api/permissions/%2F/guest", `{"configure":P,"write":"","read":""}`},
		{"PUT /api/topic-permissions/%2F/guest", `{"exchange":"amq.topic","write":"","read":P}`},
		{"POST /api/leveret/policies/%2F/preview", `{"pattern":P}`},
		{"POST /api/leveret/policies/%2F/impact", `{"changes":[{"name":"p","pattern":P}]}`},
		{"POST /api/leveret/permissions/%2F/preview", `{"pattern":P}`},
		{"POST /api/definitions/%2F", `{"policies":[{"name":"p","pattern":P,"definition":{"max-length":1}}]}`},
		{"POST /api/definitions", `{"permissions":[{"user":"guest","vhost":"/","configure":P,"write":"","read":""}]}`},
	} {
		body := strings.Replace(c.body, "P", `"(`+strings.Repeat("a", 3000)+`){1000}"`, 1)
		if took := allocatedBy(func() { s.expectCall(t, "", c.request, body, 400, "repeats") }); took > 8<<20 {
			t.Errorf("%s %s allocated %d bytes", c.request, c.body, took)
		}
	}
}

func TestStartupImportKeepsLargeDefinitions(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	file := fmt.Sprintf(`{"queues":[{"name":"q","vhost":"/","arguments":{"a":%q}}],"global_parameters":[{"name":"g",`+
		`"value":%[1]q}],"policies":[{"name":"p","vhost":"/","pattern":"(abcdefgh){1000}","definition":{"max-length":1}}]}`,
		strings.Repeat("x", 600_000))
	if err := s.opt.Broker.NewStartupImport(false).Import(t.Context(), []byte(file)); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"queues/%2F/q", "global-parameters/g", "policies/%2F/p"} {
		s.expectCall(t, "", "GET /api/"+path, "", 200, "")
	}
}

func publication(size int) string {
	return `{"routing_key":"q","properties":{},"payload_encoding":"string","payload":"` + strings.Repeat("x", size) + `"}`
}

const publishToQ = "POST /api/exchanges/%2F/amq.default/publish"

//tier:norace
func TestLargePayloadsAndDefinitionsWork(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	s.expectCall(t, "", "PUT /api/queues/%2F/q", "", 201, "")
	body := publication(19_000_000)
	if took := allocatedBy(func() { s.expectCall(t, "", publishToQ, body, 200, "true") }); took > memoryPerByte*len(body) {
		t.Errorf("publishing %d bytes allocated %d", len(body), took)
	}
	// The densest export that fits in the default limit is admitted. Creating its queues would take too long here.
	export := []byte(`{"queues":[` +
		repeated(`{"name":"q","vhost":"/","durable":true,"auto_delete":false,"arguments":{}}`, 19_990_000) + `]}`)
	shape := broker.MeasureJSON(export)
	if err := (&request{srv: s}).checkShape(importBody, &shape); err != nil {
		t.Error(err)
	}
}

func TestConcurrentBodiesHaveATotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stop := newMemoryServer(t)
		defer stop()
		s.expectCall(t, "", "PUT /api/queues/%2F/q", "", 201, "")
		for _, name := range []string{"a", "b", "c"} {
			s.addUser(t, name, ".*")
		}
		s.opt.Broker.Budgets.SetWatermark(200 << 20)
		large := publication(100_000)
		stall := func(user string) io.Closer { return s.stallUpload(user, large[:maxPlainBodyBytes+1]) }
		first := stall("a")
		s.expectCall(t, "a", publishToQ, large, 503, "too_many_requests")
		s.expectCall(t, "b", publishToQ, large, 200, "")
		defer stall("b").Close()
		s.expectCall(t, "c", publishToQ, large, 503, "too_many_requests")
		s.expectCall(t, "a", publishToQ, publication(50_000), 200, "")
		time.AfterFunc(time.Second, func() { _ = first.Close() })
		s.expectCall(t, "c", publishToQ, large, 200, "")

		handled := reservation{&s.bodies, "c", 200 << 20}
		s.bodies.tryReserve(handled, handled.bytes)
		s.expectCall(t, "c", publishToQ, publication(5000), 503, "too_many_requests")
		s.expectCall(t, "c", publishToQ, publication(100), 200, "")
		s.expectCall(t, "c", publishToQ, strings.Repeat("[", 100_000), 400, "nested")
		time.AfterFunc(time.Second, handled.release)
		s.expectCall(t, "c", publishToQ, large, 200, "")
	})
}

// stallUpload sends the start of a body of unknown size.
func (s *Server) stallUpload(user, start string) io.Closer {
	in, out := io.Pipe()
	go s.call(user, publishToQ, in)
	go out.Write([]byte(start))
	synctest.Wait()
	return out
}

// TestSlowUploadsBlockNoOthers has the instances of an application, which share a user, on a node with 1 GiB.
func TestSlowUploadsBlockNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stop := newMemoryServer(t)
		defer stop()
		s.opt.Broker.Budgets.SetWatermark(600 << 20)
		s.expectCall(t, "", "PUT /api/queues/%2F/q", "", 201, "")
		s.addUser(t, "app", ".*")
		large := publication(500_000)
		defer s.stallUpload("app", large[:100_000]).Close()
		s.expectCall(t, "app", publishToQ, large, 200, "")
		for range 20 {
			defer s.stallUpload("app", large[:20_000]).Close()
		}
		s.expectCall(t, "app", publishToQ, large, 200, "")
	})
}

// Python's clients send the whole body before they read the response, however slow their link is.
func TestRefusalReachesASlowClient(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		s, stop := newMemoryServer(t)
		defer stop()
		listener, web := testkit.Listen(t), s.newHTTPServer(s.control.Handler)
		go func() { _ = web.Serve(listener) }()
		defer web.Close()
		conn, err := testkit.Dial(listener.Addr().String())
		testkit.Check(t, err)
		defer conn.Close()
		const parts, size = 20, 50_000
		fmt.Fprintf(conn, "POST /api/leveret/session HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", parts*size)
		for range parts {
			time.Sleep(time.Second)
			_, err := conn.Write(make([]byte, size))
			testkit.Check(t, err)
		}
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		testkit.Check(t, err)
		testkit.Equal(t, "the status", response.StatusCode, http.StatusRequestEntityTooLarge)
	})
}

func TestOneVHostCannotUseUpTheSchedules(t *testing.T) {
	s, stop := newMemoryServer(t, func(o *broker.Options) {
		o.Rules.Parameters = map[string]int{"schedule": 80}
	})
	defer stop()
	fill := func(vhost, payload string) (count int, refusal string) {
		s.expectCall(t, "", "PUT /api/vhosts/"+vhost, "", 201, "")
		for ; ; count++ {
			if w := s.call("", fmt.Sprintf("PUT /api/parameters/schedule/%s/%d", vhost, count),
				strings.NewReader(`{"value":{"every":"24h","queue":"q","payload":"`+payload+`"}}`)); w.Code != 201 {
				return count, w.Body.String()
			}
		}
	}
	first, refusal := fill("a", "")
	second, _ := fill("b", "")
	third, _ := fill("c", "")
	if !slices.Equal([]int{first, second, third}, []int{80, 8, 1}) || !strings.Contains(refusal, "limited to 80") {
		t.Errorf("the virtual hosts got %d, %d and %d schedules: %s", first, second, third, refusal)
	}
	for _, vhost := range []string{"a", "b", "c"} {
		s.expectCall(t, "", "DELETE /api/vhosts/"+vhost, "", 204, "")
	}
	s.opt.Broker.Budgets.SetWatermark(16 << 20)
	first, refusal = fill("d", strings.Repeat("x", 50_000))
	if second, _ = fill("e", strings.Repeat("x", 50_000)); first != 9 || second != 1 ||
		!strings.Contains(refusal, "memory for schedules") {
		t.Errorf("the virtual hosts got %d and %d large schedules: %s", first, second, refusal)
	}
}

// TestNewVHostsCostTheSame counts allocations, which grew with the virtual hosts as the CPU time did.
func TestNewVHostsCostTheSame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stop := newMemoryServer(t)
		defer stop()
		vhosts := 0
		add := func(n int) int {
			return allocatedBy(func() {
				for end := vhosts + n; vhosts < end; vhosts++ {
					s.expectCall(t, "", fmt.Sprint("PUT /api/vhosts/", vhosts), "", 201, "")
					s.expectCall(t, "", fmt.Sprintf("PUT /api/parameters/schedule/%d/s", vhosts),
						`{"value":{"every":"24h","queue":"q"}}`, 201, "")
					synctest.Wait()
				}
			})
		}
		add(20)
		early, _, late := add(100), add(900), add(100)
		if late > 2*early {
			t.Errorf("100 virtual hosts with a schedule allocated %d bytes at first, and %d after 1,000", early, late)
		}
	})
}
