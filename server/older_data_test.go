package server_test

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
)

// TestOpensDataOfFirstRelease opens data directories that the first release wrote (data format 1,
// metadata values up to 4), one stopped cleanly and one killed. Each start changes the metadata and
// then reads every message back.
func TestOpensDataOfFirstRelease(t *testing.T) {
	for _, how := range []string{"stopped", "killed"} {
		t.Run(how, func(t *testing.T) {
			dir := t.TempDir()
			unpack(t, filepath.Join("testdata", "data-1", how+".tar.gz"), dir)
			for start := range 3 {
				checkOlderData(t, dir, start)
			}
		})
	}
}

// declareDurable makes a durable metadata change through the default user.
func declareDurable(t *testing.T, url, name string) {
	t.Helper()
	ch := client.Open(t, url)
	defer ch.Close()
	ch.Declare(name, true, nil)
}

// checkOlderData starts a node, declares a queue, checks all old queues, and stops the node.
func checkOlderData(t *testing.T, dir string, start int) {
	s, err := server.Start(t.Context(), server.Options{DataDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	declareDurable(t, s.URL(), fmt.Sprint("declared at start ", start))
	ch := client.Open(t, strings.TrimSuffix(strings.Replace(s.URL(), "guest:guest", "api:s3cret", 1), "/")+"/shop")
	for _, q := range []struct {
		name, first, last string
		messages          int
	}{
		{"orders", "order 49", "order 199", 151},
		{"orders.quorum", "order 30", "order 29", 171}, // one was requeued at the tail
		{"mail", "mail 9", "mail 15", 19},              // "mail 4" was rejected; priorities run from 4 to 0
		{"dead", "mail 4", "mail 4", 1},
		{"once", "once 0", "once 0", 1},
		{"soon", "", "", 0}, // its message is delayed until 2035
	} {
		var bodies []string
		for {
			m, ok, err := ch.Get(q.name, false)
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				break
			}
			bodies = append(bodies, string(m.Body))
		}
		if len(bodies) != q.messages || q.messages > 0 && (bodies[0] != q.first || bodies[q.messages-1] != q.last) {
			t.Errorf("%s: %d messages: %q", q.name, len(bodies), bodies)
		}
	}
	if state, err := ch.QueueDeclarePassive("log", true, false, false, false, nil); err != nil ||
		state.Messages != 221 {
		t.Errorf("stream: %+v, %v", state, err)
	}
	if _, err := ch.QueueDeclare("new", true, false, false, false, nil); err == nil {
		t.Error("the user declared a queue without the configure permission")
	}
}

// unpack writes the files of an archive to dir.
func unpack(t *testing.T, archive, dir string) {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		name := filepath.Join(dir, filepath.Clean("/"+h.Name))
		if h.FileInfo().IsDir() {
			err = os.MkdirAll(name, 0o700)
		} else {
			b, failed := io.ReadAll(r)
			err = errors.Join(failed, os.WriteFile(name, b, 0o600))
		}
		if err != nil {
			t.Fatal(fmt.Errorf("unpack %s: %w", h.Name, err))
		}
	}
}
