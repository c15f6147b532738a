package server

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/persistence"
)

// blockingWriter blocks in its first Write until resume is closed.
type blockingWriter struct {
	once            sync.Once
	reached, resume chan struct{}
}

func (s *blockingWriter) Write(p []byte) (int, error) {
	s.once.Do(func() {
		close(s.reached)
		<-s.resume
	})
	return len(p), nil
}

// TestShutdownCancelsBackup checks that only one backup runs at a time, and that Shutdown cancels
// it and waits for it.
func TestShutdownCancelsBackup(t *testing.T) {
	dir := t.TempDir()
	s, err := Start(t.Context(), Options{DataDir: filepath.Join(dir, "a")})
	if err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := s.Backup(t.Context(), &archive); err != nil {
		t.Fatal(err)
	}
	w := &blockingWriter{reached: make(chan struct{}), resume: make(chan struct{})}
	ended, stopped := make(chan error, 1), make(chan error, 1)
	go func() { ended <- s.Backup(t.Context(), w) }()
	<-w.reached
	if err := s.Backup(t.Context(), &archive); !errors.Is(err, persistence.ErrBackupInProgress) {
		t.Errorf("concurrent backup: %v, want ErrBackupInProgress", err)
	}
	go func() { stopped <- s.Shutdown(t.Context()) }()
	<-s.ctx.Done()
	select {
	case <-stopped:
		t.Error("Shutdown did not wait for the backup")
	default:
	}
	close(w.resume)
	// The backup may finish before it notices the cancellation.
	if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled backup: %v", err)
	}
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	if err := s.Backup(t.Context(), &archive); err == nil {
		t.Error("a node that has stopped was backed up")
	}
	if err := persistence.Restore(filepath.Join(dir, "b"), &archive); err != nil {
		t.Fatal(err)
	}
	if held, err := datadir.Inspect(filepath.Join(dir, "b")); held || err != nil {
		t.Errorf("the restored directory: %v, %v", held, err)
	}
	s, err = Start(t.Context(), Options{DataDir: filepath.Join(dir, "b")})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestBackupOfInMemoryNodeFails(t *testing.T) {
	s, err := Start(t.Context(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(t.Context())
	if err := s.Backup(t.Context(), &bytes.Buffer{}); err == nil {
		t.Error("Backup of an in-memory node succeeded")
	}
}
