package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// startBehindProxy starts a broker whose Kafka requests first go to inspect, which may edit them in place.
func startBehindProxy(t *testing.T, inspect func(request []byte)) (*harness.Broker, endpoint) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, "listen", err)
	target := testkit.ReserveAddresses(t, 1)[0]
	b := startWithConfig(t, fmt.Sprintf("default_user = %s\ndefault_pass = %s\nkafka.listeners.tcp.1 = %s\n"+
		"kafka.advertised_port = %d\n", user, password, target, l.Addr().(*net.TCPAddr).Port))
	var running sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		running.Wait() // the clients have closed their connections
	})
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			running.Go(func() { forward(client, target, inspect) })
		}
	})
	return b, endpoint{Address: l.Addr().String(), User: user, Password: password}
}

func forward(client net.Conn, target string, inspect func([]byte)) {
	defer client.Close()
	broker, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	var responses sync.WaitGroup
	defer responses.Wait()
	defer broker.Close()
	responses.Go(func() {
		_, _ = io.Copy(client, broker) // either side may close first
		client.Close()
	})
	for size := make([]byte, 4); err == nil; {
		if _, err = io.ReadFull(client, size); err != nil {
			return
		}
		request := make([]byte, binary.BigEndian.Uint32(size))
		if _, err = io.ReadFull(client, request); err == nil {
			inspect(request)
			_, err = broker.Write(append(bytes.Clone(size), request...))
		}
	}
}

// decode reports whether a request has the type of r, and if so reads it into r.
func decode(request []byte, r kmsg.Request) bool {
	be := binary.BigEndian
	if int16(be.Uint16(request)) != r.Key() {
		return false
	}
	r.SetVersion(int16(be.Uint16(request[2:])))
	body := request[10+max(0, int16(be.Uint16(request[8:]))):] // after the client ID
	if r.IsFlexible() {
		body = body[1:] // no library puts tags in the header
	}
	return r.ReadFrom(body) == nil
}
