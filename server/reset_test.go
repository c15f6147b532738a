package server_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

var errKilled = errors.New("killed")

// interruptReset runs a reset that ends in the middle of deleting name: only the first entry of a directory is gone.
func interruptReset(t *testing.T, dir, name string) {
	t.Helper()
	// The stream is too small to have files. A node refuses to start if one of these outlives the metadata.
	for first := range 2 {
		file := filepath.Join(dir, "stream", fmt.Sprintf("%016x-%016x.seg", 999, first))
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	err := datadir.ResetWith(dir, func(path string) error {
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
	declareWith(t, n, "events", amqp091.Table{"x-queue-type": "stream"}, 2)
	stop(t, n)
	return o
}

// expectFirstBoot checks that the node starts alone and empty, and that it keeps new data.
func expectFirstBoot(t *testing.T, o server.Options) {
	t.Helper()
	if _, err := datadir.Inspect(o.DataDir); err != nil {
		t.Error("Inspect claims that the node cannot start:", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // a node that its cluster claims would wait forever
	defer cancel()
	n, err := server.Start(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Shutdown(context.Background()) }) // only after a failure is it still running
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
					testkit.RunVirtual(t, func(t *testing.T) {
						o := nodeWithData(t, member)
						interruptReset(t, o.DataDir, at)
						if again {
							if err := datadir.Reset(o.DataDir); err != nil {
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
// does from a build that ignores the marker.
func TestStaleResetMarker(t *testing.T) { testkit.RunVirtual(t, testStaleResetMarker) }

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

// TestSalvageDoesNotFinishReset checks that --salvage deletes nothing, and that the advice of its error works.
func TestSalvageDoesNotFinishReset(t *testing.T) {
	testkit.RunVirtual(t, testSalvageDoesNotFinishReset)
}

func testSalvageDoesNotFinishReset(t *testing.T) {
	o := nodeWithData(t, false)
	interruptReset(t, o.DataDir, "history-index")
	o.Salvage = true
	if n, err := server.Start(t.Context(), o); err == nil {
		stop(t, n)
		t.Fatal("the node has started")
	} else if !strings.Contains(err.Error(), "rename reset-incomplete to meta.db") {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(o.DataDir, "reset-incomplete"), filepath.Join(o.DataDir, "meta.db")); err != nil {
		t.Fatal(err)
	}
	if got := messagesIn(t, start(t, o), "old"); got != 2 {
		t.Errorf("the queue has %d of 2 messages", got)
	}
}

// TestResetEmptiesMountPoint checks that a directory that cannot be removed does not prevent every later start.
func TestResetEmptiesMountPoint(t *testing.T) { testkit.RunVirtual(t, testResetEmptiesMountPoint) }

func testResetEmptiesMountPoint(t *testing.T) {
	o := nodeWithData(t, false)
	err := datadir.ResetWith(o.DataDir, func(path string) error {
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

// TestFailedForceStartLeavesNoInstruction checks that the instruction gets its name only once it is complete. An empty
// file would make the next start accept stale data.
func TestFailedForceStartLeavesNoInstruction(t *testing.T) {
	testkit.RunVirtual(t, testFailedForceStartLeavesNoInstruction)
}

func testFailedForceStartLeavesNoInstruction(t *testing.T) {
	dir := nodeWithData(t, true).DataDir
	instruction := filepath.Join(dir, "cluster", "force")
	if err := os.MkdirAll(filepath.Join(instruction+".new", "obstacle"), 0o700); err != nil { // makes the write fail
		t.Fatal(err)
	}
	if err := datadir.ForceStartAlone(dir); err == nil {
		t.Error("the instruction was written in place")
	}
	if text, err := os.ReadFile(instruction); err == nil {
		t.Errorf("the failed command has left the instruction %q", text)
	}
}
