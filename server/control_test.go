package server_test

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
)

// TestControlSocket checks that socket clients are administrators without a login, that credentials
// are checked if they are sent, that TCP listeners still require them, and that Shutdown removes
// the socket file.
func TestControlSocket(t *testing.T) {
	path := filepath.Join(testkit.SocketDir(t), "ctl.sock")
	if err := os.WriteFile(path, []byte("stale file"), 0o666); err != nil {
		t.Fatal(err)
	}
	s := start(t, server.Options{ControlSocket: path, HTTP: "127.0.0.1:0",
		Web: server.Web{API: mgmt.Settings{PathPrefix: "/p"}}})
	if info, err := os.Stat(path); err != nil || info.Mode() != os.ModeSocket|0o600 {
		t.Fatalf("the socket is %v, %v", info.Mode(), err)
	}
	c := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	}}}
	t.Cleanup(c.CloseIdleConnections)
	for _, k := range []struct {
		client *http.Client
		url    string
		login  bool
		header map[string]string
		want   int
	}{
		{c, "http://node/api/users", false, nil, 200},
		{c, "http://node/api/definitions", false, nil, 200},
		{c, "http://node/api/users", true, nil, 200}, // guest is allowed, as on loopback
		{c, "http://node/api/users", false, map[string]string{"Authorization": "Basic Z3Vlc3Q6eA=="}, 401},
		{http.DefaultClient, "http://" + s.HTTPAddr() + "/p/api/users", false, nil, 401},
		{http.DefaultClient, "http://" + s.HTTPAddr() + "/p/api/users", true, nil, 200},
	} {
		if resp, _ := fetch(t, k.client, "GET", k.url, k.login, k.header); resp.StatusCode != k.want {
			t.Errorf("%s, login %t, %v: status %d, want %d", k.url, k.login, k.header, resp.StatusCode, k.want)
		}
	}
	resp, body := fetch(t, c, "PUT", "http://node/api/queues/%2F/q", false, nil)
	if resp.StatusCode != 201 {
		t.Errorf("declaring a queue without a login: %d %s", resp.StatusCode, body)
	}
	if resp, body := fetch(t, c, "PUT", "http://node/api/vhosts/v", false, nil); resp.StatusCode != 201 {
		t.Errorf("creating a virtual host without a login: %d %s", resp.StatusCode, body)
	}
	if _, body := fetch(t, c, "GET", "http://node/api/vhosts/v/permissions", false, nil); body != "[]" {
		t.Errorf("the operator was given a permission: %s", body)
	}
	http.DefaultClient.CloseIdleConnections()
	c.CloseIdleConnections()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := os.Lstat(path); !os.IsNotExist(err) {
		t.Errorf("the socket file was not removed: %v", err)
	}
}

// TestControlSocketTooLong checks that the node starts without a control socket if the path is too
// long.
func TestControlSocketTooLong(t *testing.T) {
	dir := t.TempDir()
	for len(dir) < 120 {
		dir = filepath.Join(dir, "0123456789")
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	start(t, server.Options{ControlSocket: filepath.Join(dir, "ctl.sock")})
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("files left behind: %v, %v", left, err)
	}
}
