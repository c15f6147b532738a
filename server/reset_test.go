package server_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testbubble"
	"github.com/leveretmq/leveret/server"
)

var errKilled = errors.New("killed")

// interruptReset runs a reset that ends in the middle of deleting name: only the first entry of a directory is gone.
func interruptReset(t *testing.T, dir, name string) {
	t.Helper()
	err := server.ResetWith(dir, func(path string) error {
		if match, _ := filepath.Match(name, filepath.Base(path)); !match {
			return os.RemoveAll(path)
		}
		if entries, _ := os.ReadDir(path); len(entries) > 1 {
			return errors.Join(errKilled, os.RemoveAll(filepath.Join(path, entries[0].Name())))
		}
		return errKilled
	})
	if !errors.Is(err, errKilled) {
		t.Fatalf("the reset was not interrupted at %s: %v", name, err)
	}
}

// nodeWithData returns a stopped node that has a queue and a stream. If it is a member, the other node still runs.
func nodeWithData(t *testing.T, member bool) (o server.Options) {
	t.Helper()
	var n *server.Server
	if member {
		_, o, _, n = startPair(t)
	} else {
		o, _ = clusterNodeOptions(t, "b")
		o.Cluster = server.Cluster{}
		n = start(t, o)
	}
	declareWith(t, n, "old", nil, 2)
	declareWith(t, n, "events", client.Table{"x-queue-type": "stream"}, 2)
	stop(t, n)
	return o
}

// expectFirstBoot checks that the node starts alone and empty, and that it keeps new data.
func expectFirstBoot(t *testing.T, o server.Options) {
	t.Helper()
	if _, err := server.Inspect(o.DataDir); err != nil {
		t.Error("Inspect claims that the node cannot start:", err)
	}
	n := start(t, o)
	if got := members(t, o); len(got) != 1 {
		t.Error("the node has rejoined:", got)
	}
	for _, name := range []string{"old", "events"} {
		if got := messagesIn(t, n, name); got != -1 {
			t.Errorf("the queue %s still exists, with %d messages", name, got)
		}
	}
	declareWith(t, n, "new", nil, 3)
	stop(t, n)
	if got := messagesIn(t, start(t, o), "new"); got != 3 {
		t.Errorf("after a restart, the new queue has %d of 3 messages", got)
	}
}

func TestInterruptedResetIsFinished(t *testing.T) {
	for _, member := range []bool{false, true} {
		for _, at := range []string{"history-index", "log", "stream", "cluster", "restored", "reset-incomplete*"} {
			for _, again := range []bool{false, true} {
				t.Run(fmt.Sprintf("member=%v,at=%s,again=%v", member, at, again), func(t *testing.T) {
					testbubble.Run(t, func(t *testing.T) {
						o := nodeWithData(t, member)
						interruptReset(t, o.DataDir, at)
						if again {
							if err := server.Reset(o.DataDir); err != nil {
								t.Fatal(err)
							}
						}
						expectFirstBoot(t, o)
					})
				})
			}
		}
	}
}

// TestStaleResetMarker checks that a marker deletes nothing in a directory that got new data after the reset, as it
// does from a release that ignores the marker.
func TestStaleResetMarker(t *testing.T) { testbubble.Run(t, testStaleResetMarker) }

func testStaleResetMarker(t *testing.T) {
	o := nodeWithData(t, false)
	marker := filepath.Join(o.DataDir, "reset-incomplete")
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := messagesIn(t, start(t, o), "old"); got != 2 {
		t.Errorf("the queue has %d of 2 messages", got)
	}
	if _, err := os.Stat(marker); err == nil {
		t.Error("the marker remains, and would delete the messages if the metadata were lost")
	}
}

// TestResetEmptiesMountPoint checks that a directory that cannot be removed does not prevent every later start.
func TestResetEmptiesMountPoint(t *testing.T) { testbubble.Run(t, testResetEmptiesMountPoint) }

func testResetEmptiesMountPoint(t *testing.T) {
	o := nodeWithData(t, false)
	err := server.ResetWith(o.DataDir, func(path string) error {
		if filepath.Base(path) == "log" {
			return errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700), errors.New("device or resource busy"))
		}
		return os.RemoveAll(path)
	})
	if err != nil {
		t.Fatal(err)
	}
	expectFirstBoot(t, o)
}
