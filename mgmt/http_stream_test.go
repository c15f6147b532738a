package mgmt

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
)

// declareQueues declares many transient queues in the default virtual host.
func (ts *testServer) declareQueues(many int) {
	ts.t.Helper()
	s, err := ts.opt.Broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/", Name: "test"})
	if err != nil {
		ts.t.Fatal(err)
	}
	defer s.Close()
	for n := range many {
		s.DeclareQueue(&broker.QueueDeclare{Queue: fmt.Sprintf("q%05d", n)}, func(_ broker.QueueInfo, err error) {
			if err != nil {
				ts.t.Error(err)
			}
		})
	}
}

// roundTrip sends a request as guest, and returns the response and its decompressed body.
func (ts *testServer) roundTrip(method, path, headers string) (*http.Response, string) {
	ts.t.Helper()
	c := ts.dial()
	defer c.Close()
	go send(c, method+" "+path+asGuest+headers+"\r\n")
	r, _ := http.NewRequest(method, path, nil) // cannot fail
	resp, err := http.ReadResponse(bufio.NewReader(c), r)
	if err != nil {
		ts.t.Fatal(err)
	}
	body := io.Reader(resp.Body)
	if resp.Header.Get("Content-Encoding") == "gzip" && method != http.MethodHead {
		if body, err = gzip.NewReader(body); err != nil {
			ts.t.Fatal(err)
		}
	}
	all, err := io.ReadAll(body)
	if err != nil {
		ts.t.Errorf("%s %s: %v", method, path, err)
	}
	return resp, string(all)
}

// TestLongResponsesAreChunked checks that long responses behave like short ones, except that they
// have no Content-Length.
func TestLongResponsesAreChunked(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const many = 1000
		ts.declareQueues(many)
		for _, path := range []string{"/api/queues", "/api/queues?page=1&page_size=500",
			"/api/queues?sort=name&sort_reverse=true", "/api/definitions"} {
			resp, plain := ts.roundTrip("GET", path, "")
			if resp.StatusCode != 200 || resp.ContentLength >= 0 || !json.Valid([]byte(plain)) ||
				len(plain) < chunkSize {
				ts.t.Errorf("%s: %s, length %d, %.100s", path, resp.Status, resp.ContentLength, plain)
			}
			if _, gzipped := ts.roundTrip("GET", path, "Accept-Encoding: gzip\r\n"); len(gzipped) != len(plain) {
				ts.t.Errorf("%s: %d bytes uncompressed, but %d through gzip", path, len(plain), len(gzipped))
			}
			if resp, none := ts.roundTrip("HEAD", path, ""); resp.StatusCode != 200 || none != "" ||
				resp.Header.Get("Content-Type") != "application/json" {
				ts.t.Errorf("HEAD %s: %s, %q", path, resp.Status, none)
			}
		}
		if _, all := ts.roundTrip("GET", "/api/queues?columns=name&sort=name&sort_reverse=true", ""); strings.Count(all,
			`"name"`) != many || !strings.HasPrefix(all, `[{"name":"q00999"},{"name":"q00998"}`) {
			ts.t.Errorf("sorted: %.100s", all)
		}
		for _, method := range []string{"GET", "HEAD"} {
			if resp, _ := ts.roundTrip(method, "/api/queues?page=1&page_size=20", ""); resp.ContentLength < 1000 {
				ts.t.Errorf("%s of a short response: length %d", method, resp.ContentLength)
			}
		}
		resp, why := ts.roundTrip("GET", "/api/queues?lengths_age=2000&lengths_incr=1", "")
		if resp.StatusCode != 400 || !strings.Contains(why, "too many samples") {
			ts.t.Errorf("very many samples: %s %.200s", resp.Status, why)
		}
	})
}

// TestSlowReadersUseLittleMemory checks that clients that stop reading a long list hold little
// memory, and do not block other clients.
//
//tier:slow
func TestSlowReadersUseLittleMemory(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const many, readers = 3000, 50
		ts.declareQueues(many)
		_, want := ts.roundTrip("GET", "/api/queues", "")
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for n := range readers {
			c := ts.dial()
			defer c.Close()
			send(c, "GET /api/queues"+asGuest+"Accept-Encoding: "+[]string{"gzip", "identity"}[n%2]+"\r\n\r\n")
			if _, err := io.ReadFull(c, make([]byte, 12)); err != nil { // then stop reading
				ts.t.Fatal(err)
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		if each := int(after.HeapAlloc-before.HeapAlloc) / readers; each > len(want)/8 {
			ts.t.Errorf("a reader of a %d-byte list holds %d bytes", len(want), each)
		}
		if _, got := ts.roundTrip("GET", "/api/queues", ""); len(got) != len(want) {
			ts.t.Errorf("another client got %d bytes, want %d", len(got), len(want))
		}
	})
}
