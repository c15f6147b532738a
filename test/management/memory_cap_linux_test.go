package management

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// sendWhole writes a whole request before it reads, as Python's clients do, and returns the status and the body.
func sendWhole(address, request, body string) string {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	method, path, _ := strings.Cut(request, " ")
	head := fmt.Sprintf("%s /api/%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n"+
		"Content-Length: %d\r\n\r\n", method, path, len(body))
	if _, err := io.Copy(conn, io.MultiReader(strings.NewReader(head), strings.NewReader(body))); err != nil {
		return err.Error()
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return fmt.Sprintf("%d %s %v", response.StatusCode, text, err)
}

// TestLargeBodiesUnderAMemoryCap sends the requests at the same time to a process that may use 1 GB.
func TestLargeBodiesUnderAMemoryCap(t *testing.T) {
	address := testkit.ReserveAddresses(t, 1)[0]
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--http", address}})
	if err := unix.Prlimit(b.PID(), unix.RLIMIT_DATA, &unix.Rlimit{Cur: 1e9, Max: 1e9}, nil); err != nil {
		t.Fatal(err)
	}
	expect := func(request, body, want string) {
		if got := sendWhole(address, request, body); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %.300s, want %s", request, got, want)
		}
	}
	expect("PUT queues/%2F/q", `{"durable":true}`, "201")
	const publish, message = "POST exchanges/%2F/amq.default/publish", `{"routing_key":"q","payload_encoding":"string",`
	wide := `{"a":[` + strings.Repeat(`{"n":1},`, 2_375_000) + `{}]}`
	var all sync.WaitGroup
	for _, c := range []struct{ request, body, want string }{
		{"PUT parameters/schedule/%2F/s", `{"value":` + wide + `}`, "413"},
		{"PUT queues/%2F/wide", `{"arguments":` + wide + `}`, "413"},
		{"POST definitions", wide + wide, "413"},
		{"POST leveret/session", wide, "413"},
		{"POST definitions", `{"queues":[{"name":"q","vhost":"/","arguments":` + wide + `}]}`, "413"},
		{"POST definitions", strings.Repeat("[", 19_000_000), "400"},
		{publish, message + `"payload":"","properties":{"headers":` + wide + `}}`, "413"},
		{publish, message + `"properties":{},"payload":"` + strings.Repeat("x", 19_000_000) + `"}`, "200"},
	} {
		for range 3 {
			all.Go(func() { expect(c.request, c.body, c.want) })
		}
	}
	all.Wait()
	expect("GET queues/%2F/q", "", "200")
}
