package server_test

import (
	"strings"
	"sync"
	"testing"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/server"
)

// burst makes count concurrent attempts, and returns the results of those that were admitted. All
// others must fail with an error that contains refusal.
func burst[T any](t *testing.T, count int, refusal string, attempt func(i int) (T, error)) (admitted []T) {
	t.Helper()
	var mu sync.Mutex // guards admitted
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			result, err := attempt(i)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				admitted = append(admitted, result)
			} else if !strings.Contains(err.Error(), refusal) {
				t.Errorf("got the error %v, want %q", err, refusal)
			}
		})
	}
	wg.Wait()
	return admitted
}

// TestLimitsHoldForTheCluster sends bursts through all nodes, which must admit exactly as many as
// each limit allows. It then checks that the connections of a stopped node no longer count.
func TestLimitsHoldForTheCluster(t *testing.T) {
	t.Parallel()
	const limit, refused = 4, "no access to this vhost" // the client library replaces the reply text
	nodes := startTogether(t, seededOptions(t, 3, server.Balancing{}))
	dial := func(i int) (*client.Connection, error) { return client.Dial(nodes[i%len(nodes)].URL()) }
	closeAll := func(connections []*client.Connection) {
		for _, c := range connections {
			_ = c.Close() // the node has closed those that exceeded a limit
		}
		await(t, "the connections are closed", func() bool {
			return len(getJSON[[]struct{}](t, nodes[0], "/api/connections")) == 0
		})
	}
	for _, path := range []string{"/api/vhost-limits/%2F/max-connections", "/api/user-limits/guest/max-connections"} {
		changeByAPI(t, nodes[0], "PUT", path, `{"value":4}`)
		admitted := burst(t, 24, refused, dial)
		if len(admitted) != limit {
			t.Errorf("%s: %d connections were admitted, want %d", path, len(admitted), limit)
		}
		closeAll(admitted)
		changeByAPI(t, nodes[0], "DELETE", path, "")
	}

	changeByAPI(t, nodes[0], "PUT", "/api/user-limits/guest/max-channels", `{"value":4}`)
	connections := burst(t, 12, "no refusal is expected", dial)
	channels := burst(t, len(connections), "", func(i int) (*client.Channel, error) { return connections[i].Channel() })
	if len(channels) != limit {
		t.Errorf("%d channels were admitted, want %d", len(channels), limit)
	}
	closeAll(connections)

	changeByAPI(t, nodes[0], "PUT", "/api/vhost-limits/%2F/max-connections", `{"value":4}`)
	burst(t, limit, "no refusal is expected", func(int) (*client.Connection, error) { return dial(2) })
	if _, err := dial(0); err == nil {
		t.Fatal("a connection was admitted although another node had reached the limit")
	}
	stop(t, nodes[2])
	admitted := burst(t, 12, refused, func(i int) (*client.Connection, error) { return dial(i % 2) })
	if len(admitted) != limit {
		t.Errorf("%d connections were admitted after a node had stopped, want %d", len(admitted), limit)
	}
}
