package streamproto_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server"
)

// The tests of sendfile run in real time, because it needs real files and sockets.

const (
	storedBatches = 26 // enough for a flush
	corruptOffset = 10
)

var (
	verifyingClient = []string{"verifies_crc", "true"}
	javaClient      = []string{"product", "RabbitMQ Stream", "platform", "Java"}
)

func largeBody(offset uint64) string { return strings.Repeat(fmt.Sprintf("<%08d>", offset), 20_000) }

func loginWith(t *testing.T, s *server.Server, pairs ...string) *client {
	c := dial(t, s.StreamAddr())
	c.call(c.request(wire.PeerProperties).Properties(properties(pairs...))).is(wire.OK)
	c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
	c.open("/", 0).is(wire.OK)
	return c
}

func (c *client) publishLarge() {
	c.declare(0, "", "s").is(wire.OK)
	for offset := range uint64(storedBatches) {
		c.publish(0, offset, largeBody(offset))
	}
	c.close()
}

// startWithSegment starts a node whose stream "s" has a segment file.
func startWithSegment(t *testing.T, o server.Stream) (s *server.Server, dir string) {
	dir, o.Listeners = t.TempDir(), []server.Listener{{Addr: "127.0.0.1:0"}}
	options := server.Options{DataDir: dir, Logger: quiet, Stream: o, HTTP: "127.0.0.1:0"}
	s = nodetest.Start(t, options)
	c := loginWith(t, s)
	c.create("s").is(wire.OK)
	c.publishLarge()
	testkit.Check(t, s.Shutdown(t.Context())) // waits for the flush
	return nodetest.Start(t, options), dir
}

func firstSegment(t *testing.T, dir string) (string, []byte) {
	names, err := filepath.Glob(filepath.Join(dir, "stream", "*.seg"))
	testkit.Check(t, err)
	data, err := os.ReadFile(names[0])
	testkit.Check(t, err)
	return names[0], data
}

// damageSegment changes the message at corruptOffset, or truncates its file there.
func damageSegment(t *testing.T, dir string, truncate bool) {
	name, data := firstSegment(t, dir)
	at := bytes.Index(data, []byte(largeBody(corruptOffset)))
	f, err := os.OpenFile(name, os.O_WRONLY, 0) // in place, because the node may be appending
	testkit.Check(t, err)
	defer f.Close()
	_, err = f.WriteAt([]byte{data[at] + 1}, int64(at))
	if testkit.Check(t, err); truncate {
		testkit.Check(t, f.Truncate(int64(at+100)))
	}
}

// skipWhenLost plays an operator who lets consumers pass the message at corruptOffset once the node has found it
// corrupt.
func skipWhenLost(t *testing.T, s *server.Server) {
	url := fmt.Sprintf("http://guest:guest@%s/api/leveret/queues/%%2f/s/lost-messages?first_offset=%d&end_offset=%d",
		s.HTTPAddr(), corruptOffset, corruptOffset+1)
	var operator sync.WaitGroup
	t.Cleanup(operator.Wait)
	operator.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
			request, _ := http.NewRequestWithContext(t.Context(), "DELETE", url, nil)
			if r, err := http.DefaultClient.Do(request); err == nil && r.Body.Close() == nil && r.StatusCode < 300 {
				return
			}
		}
	})
}

// checkLarge checks the messages of a chunk, and returns the offset after them.
func (c *client) checkLarge(chunk wire.Chunk) uint64 {
	var want []byte
	for i := range uint64(chunk.Entries) {
		want = append(want, simpleEntry(largeBody(chunk.Offset+i))...)
	}
	testkit.Equal(c.t, "the chunk is intact", bytes.Equal(chunk.Data[0], want), true)
	return chunk.Offset + uint64(chunk.Records)
}

// getsCorruptChunk reads the stream from its start, and disconnects at its end or at a wrong CRC.
func (c *client) getsCorruptChunk(pairs ...string) bool {
	defer c.nc.Close()
	_, corrupt := c.readUntilCorrupt(pairs...)
	return corrupt
}

// readUntilCorrupt stays connected, and also returns the number of intact messages.
func (c *client) readUntilCorrupt(pairs ...string) (intact uint32, corrupt bool) {
	c.subscribe(0, "s", first, 2, pairs...).is(wire.OK)
	for {
		f := c.next(wire.Deliver)
		c.send(credit(0, 1))
		f.Uint8()
		chunk := f.Chunk()
		if errors.Is(f.Finish(), wire.ErrChecksum) {
			return intact, true
		}
		if intact += chunk.Records; c.checkLarge(chunk) == storedBatches {
			return intact, false
		}
	}
}

//tier:slow
func TestWhoGetsUnverifiedBatches(t *testing.T) {
	for _, c := range []struct {
		mode                 string
		client, subscription []string
		unverified           bool
	}{
		{"", nil, nil, false},
		{"", verifyingClient, nil, true},
		{"", javaClient, nil, false},
		{"never", verifyingClient, nil, false},
		{"always", nil, nil, true},
		{"always", []string{"verifies_crc", "false"}, nil, false},
		{"always", nil, []string{"filter.0", "a", "match-unfiltered", "true"}, false},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			s, dir := startWithSegment(t, server.Stream{Sendfile: c.mode, ScanRate: -1})
			damageSegment(t, dir, false)
			skipWhenLost(t, s)
			fails := func() bool { return loginWith(t, s, c.client...).getsCorruptChunk(c.subscription...) }
			testkit.Equal(t, "the client gets the corrupt chunk", fails(), c.unverified)
			testkit.Eventually(t, "the node has found the corruption", func() bool { return !fails() })
		})
	}
}

func TestTailIsVerifiedWhenCreditStops(t *testing.T) {
	t.Parallel()
	s, dir := startWithSegment(t, server.Stream{ScanRate: -1})
	damageSegment(t, dir, false)
	skipWhenLost(t, s)
	stalls := func() bool {
		_, corrupt := loginWith(t, s, verifyingClient...).readUntilCorrupt()
		return corrupt
	}
	testkit.Equal(t, "the client gets the corrupt chunk", stalls(), true)
	testkit.Eventually(t, "the node has found the corruption", func() bool {
		time.Sleep(300 * time.Millisecond) // a client beyond stream.MaxExtentReaders would get verified reads anyway
		return !stalls()
	})
}

//tier:slow
func TestSendfileFromACorruptFollower(t *testing.T) {
	t.Parallel()
	nodes, dirs := startCluster(t)
	leader := createReplicated(t, nodes)
	follower := (leader + 1) % len(nodes)
	loginWith(t, nodes[leader]).publishLarge()
	hasMessage := func() bool {
		names, _ := filepath.Glob(filepath.Join(dirs[follower], "stream", "*.seg"))
		return slices.ContainsFunc(names, func(name string) bool {
			data, _ := os.ReadFile(name) // a rebuild deletes the file
			return bytes.Contains(data, []byte(largeBody(corruptOffset)))
		})
	}
	fails := func() bool {
		c := loginWith(t, nodes[follower], verifyingClient...)
		defer c.nc.Close()
		intact, corrupt := c.readUntilCorrupt()
		testkit.Equal(t, "messages were skipped", !corrupt && intact != storedBatches, false)
		return corrupt
	}
	testkit.Eventually(t, "the follower has written the message", hasMessage)
	testkit.Equal(t, "an intact file yields a wrong CRC", fails(), false)
	damageSegment(t, dirs[follower], false)
	testkit.Eventually(t, "the follower sends from its file", fails)
	testkit.Eventually(t, "the client gets all messages", func() bool { return !fails() })
	testkit.Eventually(t, "the replica is rebuilt", hasMessage)
}

func TestTruncatedSegmentClosesTheConnection(t *testing.T) {
	s, dir := startWithSegment(t, server.Stream{ScanRate: -1})
	damageSegment(t, dir, true)
	c := loginWith(t, s, verifyingClient...)
	defer c.nc.Close()
	c.subscribe(0, "s", first, 1).is(wire.OK)
	var err error
	for i := 0; i <= corruptOffset && err == nil; i++ {
		if _, err = c.read(); err == nil {
			c.send(credit(0, 1))
		}
	}
	testkit.Equal(t, "the connection is closed", err != nil && !errors.Is(err, os.ErrDeadlineExceeded), true)
	testkit.Eventually(t, "the node has found the corruption", func() bool {
		r := apitest.Guest(s.HTTPAddr()).Send(t, "GET", "leveret/queues/%2f/s/lost-messages", "")
		return strings.Contains(r.Text, fmt.Sprintf(`"first_offset":%d,`, corruptOffset))
	})
}

// TestSubscriptionsShareASmallSocket makes every sendfile incomplete.
func TestSubscriptionsShareASmallSocket(t *testing.T) {
	s, _ := startWithSegment(t, server.Stream{Sockets: server.Sockets{SendBuffer: 64 << 10}})
	c := loginWith(t, s, verifyingClient...)
	var offsets [3]uint64
	for id := range uint8(len(offsets)) {
		c.subscribe(id, "s", first, 0).is(wire.OK)
	}
	c.send(credit(0, 100), credit(1, 100), credit(2, 100))
	for min(offsets[0], offsets[1], offsets[2]) < storedBatches {
		f := c.next(wire.Deliver)
		id, chunk := f.Uint8(), f.Chunk()
		testkit.Check(t, f.Finish())
		testkit.Equal(t, "offset", chunk.Offset, offsets[id])
		offsets[id] = c.checkLarge(chunk)
	}
	c.close()
}

//tier:slow
func TestStalledConsumerKeepsNoFile(t *testing.T) {
	t.Parallel()
	s, dir := startWithSegment(t, server.Stream{Sockets: server.Sockets{SendBuffer: 64 << 10}})
	for _, chunks := range []uint16{3, 100} { // one lacks credit, and one stops reading
		c := loginWith(t, s, verifyingClient...)
		defer c.nc.Close()
		c.subscribe(0, "s", first, chunks).is(wire.OK)
		c.chunk()
		c.chunk()
	}
	testkit.Eventually(t, "no segment file is open", func() bool {
		links, _ := filepath.Glob("/proc/self/fd/*")
		for _, link := range links {
			if name, _ := os.Readlink(link); strings.HasPrefix(name, dir) && strings.Contains(name, "/stream/") {
				return false
			}
		}
		return true
	})
}

// TestScanReplacesCorruptReplica corrupts the leader's file of a stream without consumers.
//
//tier:slow
func TestScanReplacesCorruptReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := transporttest.New(func() time.Duration { return time.Millisecond }).Host("127.0.0.1")
		testkit.UseNetwork(t, host)
		seeds := []string{"127.0.0.1:25672", "127.0.0.1:25673", "127.0.0.1:25674"}
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
		nodes, errs := make([]*server.Server, len(seeds)), make([]error, len(seeds))
		var starting sync.WaitGroup
		for i := range nodes {
			o := server.Options{DataDir: dirs[i], NodeName: fmt.Sprintf("n%d@127.0.0.1", i), Logger: quiet,
				HTTP: "127.0.0.1:0", Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")},
				Stream: server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}}}
			o.Trial.Network = host
			starting.Go(func() { nodes[i], errs[i] = server.Start(t.Context(), o) })
		}
		starting.Wait()
		testkit.Check(t, errors.Join(errs...))
		defer time.Sleep(time.Minute) // the last gossip probes outlive their nodes
		for _, s := range nodes {
			defer s.Shutdown(context.Background())
		}
		testkit.Eventually(t, "all nodes have joined", func() bool { return !isQuorumCritical(t, nodes[0]) })
		c := loginWith(t, nodes[0])
		c.create("s", "queue-leader-locator", "client-local").is(wire.OK)
		c.publishLarge()
		time.Sleep(time.Second)
		damageSegment(t, dirs[0], false)
		time.Sleep(2 * time.Minute)
		_, data := firstSegment(t, dirs[0])
		testkit.Equal(t, "the replica has the message again", bytes.Contains(data, []byte(largeBody(corruptOffset))), true)
	})
}
