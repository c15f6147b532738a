package streamproto_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server"
)

// TestSalvageKeepsOnlyCopyOfStream corrupts the definition of a stream on the only node that has its
// messages. The node gets the definition back from the cluster after it has replayed its log.
func TestSalvageKeepsOnlyCopyOfStream(t *testing.T) {
	for _, kind := range []string{"one replica", "unreplicated"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkSalvage(t, kind == "unreplicated") })
		})
	}
}

func checkSalvage(t *testing.T, createStandalone bool) {
	const name = "only-copy"
	host := transporttest.New(func() time.Duration { return time.Millisecond }).Host("127.0.0.1")
	testkit.UseNetwork(t, host)
	seeds := []string{"127.0.0.1:25672", "127.0.0.1:25673", "127.0.0.1:25674"}
	nodes, options := make([]*server.Server, len(seeds)), make([]server.Options, len(seeds))
	for i := range options {
		options[i] = server.Options{DataDir: t.TempDir(), NodeName: fmt.Sprintf("n%d@127.0.0.1", i), Logger: quiet,
			Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")},
			Stream:  server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}}}
		options[i].Trial.Network = host
	}
	options[0].HTTP = "127.0.0.1:0"
	eachNode := func(f func(i int)) {
		var running sync.WaitGroup
		for i := range nodes {
			running.Go(func() { f(i) })
		}
		running.Wait()
	}
	defer time.Sleep(time.Minute) // the last gossip probes outlive their nodes
	defer eachNode(func(i int) {
		if nodes[i] != nil {
			_ = nodes[i].Shutdown(context.Background()) // the test may have stopped it
		}
	})
	start := func(i int, o server.Options) (err error) {
		nodes[i], err = server.Start(t.Context(), o)
		return err
	}
	connect := func() *client { return dial(t, nodes[0].StreamAddr()).login("guest") }
	stop := func(c *client) {
		c.close()
		testkit.Check(t, nodes[0].Shutdown(t.Context()))
	}
	if o := options[0]; createStandalone {
		o.Cluster = server.Cluster{}
		testkit.Check(t, start(0, o))
		c := connect()
		c.create(name).is(wire.OK)
		stop(c)
	}
	errs := make([]error, len(nodes))
	eachNode(func(i int) { errs[i] = start(i, options[i]) })
	testkit.Check(t, errors.Join(errs...))
	testkit.Eventually(t, "the other nodes can form a majority", func() bool { return !isQuorumCritical(t, nodes[0]) })
	c := connect()
	if !createStandalone {
		c.create(name, "initial-cluster-size", "1", "queue-leader-locator", "client-local").is(wire.OK)
	}
	c.declare(0, "app", name).is(wire.OK)
	c.publish(0, 1, "a", "b", "c")
	c.send(storeOffset("app", name, 1))
	c.query(wire.QueryOffset, "app", name).is(wire.OK)
	stop(c)

	corruptDefinition(t, options[0].DataDir, name)
	o := options[0]
	o.Salvage = true
	testkit.Check(t, start(0, o))
	c = connect()
	testkit.Eventually(t, "the node has the definition", func() bool {
		code := c.metadata(name)[name].code
		return code == wire.OK || code == wire.StreamNotAvailable && c.metadata("none")["none"].code != code
	})
	if c.declare(0, "", name).code == wire.OK { // whatever the stream accepts must not displace its data
		c.send(storeOffset("other", name, 2))
		for id := range uint64(40) { // enough for a flush
			c.publish(0, id, strings.Repeat("x", 200_000))
		}
	}
	stop(c)

	testkit.Check(t, start(0, options[0]))
	c = connect()
	c.subscribe(0, name, first, 1).is(wire.OK)
	testkit.Equal(t, "offset", c.query(wire.QueryOffset, "app", name).is(wire.OK).Uint64(), 1)
	testkit.Equal(t, "sequence", c.query(wire.QueryPublisherSequence, "app", name).is(wire.OK).Uint64(), 3)
	c.expectMessages(0, "a", "b", "c")
	c.declare(0, "app", name).is(wire.OK)
	c.publish(0, 4, "d")
	c.close()
}

// corruptDefinition changes the length of a queue's name in its metadata key.
func corruptDefinition(t *testing.T, dir, name string) {
	path := filepath.Join(dir, "meta.db")
	data, err := os.ReadFile(path)
	testkit.Check(t, err)
	key := func(length int) []byte { return append([]byte{'/', 0, byte(length)}, name...) }
	testkit.Equal(t, "the file has the key", bytes.Contains(data, key(len(name))), true)
	testkit.Check(t, os.WriteFile(path, bytes.ReplaceAll(data, key(len(name)), key(255)), 0o600))
}

func isQuorumCritical(t *testing.T, s *server.Server) bool {
	client := testkit.HTTPClient(testkit.WaitLimit)
	r, err := client.Get("http://guest:guest@" + s.HTTPAddr() + "/api/health/checks/node-is-quorum-critical")
	testkit.Check(t, err)
	testkit.Check(t, r.Body.Close())
	return r.StatusCode != http.StatusOK
}
