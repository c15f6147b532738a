package cluster

import (
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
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
func TestLimitsHoldForTheCluster(t *testing.T) { testcluster.Run(t, testLimitsHoldForTheCluster) }

func testLimitsHoldForTheCluster(t *testing.T) {
	const limit, refused = 4, "connection limit (4) is reached"
	nodes := startCluster(t, 3)
	dial := func(i int) (*amqp.Connection, error) { return client.Dial(nodes[i%len(nodes)].URL()) }
	closeAll := func(connections []*amqp.Connection) {
		for _, c := range connections {
			_ = c.Close() // the node has closed those that exceeded a limit
		}
		eventually(t, "the connections are closed", func() bool {
			return len(getJSON[[]struct{}](nodes[0], "/api/connections")) == 0
		})
	}
	for _, path := range []string{"vhost-limits/%2F/max-connections", "user-limits/guest/max-connections"} {
		nodes[0].put(path, `{"value":4}`)
		admitted := burst(t, 24, refused, dial)
		if len(admitted) != limit {
			t.Errorf("%s: %d connections were admitted, want %d", path, len(admitted), limit)
		}
		closeAll(admitted)
		nodes[0].deleteByAPI(path, "")
	}

	nodes[0].put("user-limits/guest/max-channels", `{"value":4}`)
	connections := burst(t, 12, "no refusal is expected", dial)
	channels := burst(t, len(connections), "", func(i int) (*amqp.Channel, error) { return connections[i].Channel() })
	if len(channels) != limit {
		t.Errorf("%d channels were admitted, want %d", len(channels), limit)
	}
	closeAll(connections)

	nodes[0].put("vhost-limits/%2F/max-connections", `{"value":4}`)
	burst(t, limit, "no refusal is expected", func(int) (*amqp.Connection, error) { return dial(2) })
	if _, err := dial(0); err == nil {
		t.Fatal("a connection was admitted although another node had reached the limit")
	}
	nodes[2].Stop()
	admitted := burst(t, 12, refused, func(i int) (*amqp.Connection, error) { return dial(i % 2) })
	if len(admitted) != limit {
		t.Errorf("%d connections were admitted after a node had stopped, want %d", len(admitted), limit)
	}
}
