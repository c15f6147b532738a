package server_test

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/server"
)

// A node whose disk fails while it waits for redundancy must not open its ports.
func TestDiskFailsDuringWaitForRedundancy(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		options := seededOptions(t, 3, server.Balancing{DisableLeaderRebalancing: true})
		startTogether(t, options[:2])
		var broken atomic.Bool
		fs := memfs.New()
		fs.SetFault(func(int, string, string) error {
			if broken.Load() {
				return syscall.EIO
			}
			return nil
		})
		options[2].Trial.FS = fs
		options[2].Cluster.Waiting = func(why string) {
			if strings.Contains(why, "three nodes to vote") { // the node has yet to store its promotion
				broken.Store(true)
			}
		}
		s, err := server.Start(t.Context(), options[2])
		if err == nil {
			_ = s.Shutdown(t.Context()) // fails on this disk
			t.Fatalf("the node has started (disk failed: %v)", broken.Load())
		}
		if !strings.Contains(err.Error(), syscall.EIO.Error()) {
			t.Errorf("got %v, want the disk's error", err)
		}
	})
}
