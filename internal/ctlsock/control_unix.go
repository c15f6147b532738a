//go:build unix

package ctlsock

import (
	"net"
	"os"
	"path/filepath"
)

// listenPrivately listens on a Unix socket that only this user can open. It creates the socket in a
// private directory, sets its mode and only then moves it to path, so there is no window in which
// other users can connect.
func listenPrivately(path string) (*net.UnixListener, error) {
	dir, err := os.MkdirTemp(filepath.Dir(path), ".c")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "s"), Net: "unix"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false) // the file is renamed below; Close removes it
	err = os.Chmod(filepath.Join(dir, "s"), 0o600)
	if err == nil {
		err = os.Rename(filepath.Join(dir, "s"), path)
	}
	if err != nil {
		_ = l.Close()
		return nil, err
	}
	return l, nil
}
