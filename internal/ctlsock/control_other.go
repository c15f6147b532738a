//go:build !unix

package ctlsock

import (
	"errors"
	"io/fs"
	"net"
	"os"
)

// listenPrivately listens on a Unix socket whose permissions are inherited from its directory.
// Windows lets a user connect if that user may write to the file.
func listenPrivately(path string) (*net.UnixListener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false) // controlSocket.Close removes the file
	return l, nil
}
