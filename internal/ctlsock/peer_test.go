package ctlsock

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestControlSocketChecksPeerUID checks that only root and the node's user can connect, regardless
// of the file's mode, and that refusals are logged.
func TestControlSocketChecksPeerUID(t *testing.T) {
	var log bytes.Buffer // read only after the accept loop has exited
	l, err := Listen(filepath.Join(testkit.SocketDir(t), "s"), slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	c := l.(*controlSocket)
	if err := os.Chmod(c.path, 0o666); err != nil {
		t.Fatal(err)
	}
	own := os.Geteuid()
	users := []struct {
		uid int
		err error
	}{{own, nil}, {0, nil}, {own + 1, nil}, {own, errors.New("not known")}, {own + 1000, nil}, {-1, nil}, {own, nil}}
	real, next := c.peerUID, 0
	c.peerUID = func(conn *net.UnixConn) (int, error) {
		if uid, err := real(conn); err != nil || uid != own {
			t.Errorf("this process is user %d, %v", uid, err)
		}
		next++
		return users[next-1].uid, users[next-1].err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := c.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, "welcome\n") // a failure shows up at the client
			_ = conn.Close()
		}
	}()
	for n, u := range users {
		conn, err := net.Dial("unix", c.path)
		if err != nil {
			t.Fatal(err)
		}
		line, _ := bufio.NewReader(conn).ReadString('\n')
		if in := line != ""; in != (u.err == nil && (u.uid == 0 || u.uid == own)) {
			t.Errorf("%d: user %d, %v accepted: %t", n, u.uid, u.err, in)
		}
		_ = conn.Close()
	}
	_ = c.Close()
	<-done
	if n := strings.Count(log.String(), "connection refused"); n != 4 {
		t.Errorf("%d refusals logged, want 4: %s", n, &log)
	}
}
