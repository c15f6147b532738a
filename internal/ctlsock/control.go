// Package ctlsock opens the control socket, through which the CLI tools reach a node without a login.
package ctlsock

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
)

// controlSocket is the Unix socket listener for the CLI tools. It accepts connections only from
// root and from the user that runs this process. The socket file's mode enforces the same rule, but
// the mode could be changed.
type controlSocket struct {
	*net.UnixListener
	path    string
	peerUID func(*net.UnixConn) (uid int, err error) // returns the client's user ID
	logger  *slog.Logger
}

// Accept returns the next connection from a permitted user. It closes connections from other users.
func (c *controlSocket) Accept() (net.Conn, error) {
	for {
		conn, err := c.AcceptUnix()
		if err != nil {
			return nil, err
		}
		uid, err := c.peerUID(conn)
		if err == nil && (uid == 0 || uid == os.Geteuid()) {
			return conn, nil
		}
		c.logger.Warn("control socket connection refused: only root and the node's user may connect",
			"uid", uid, "err", err)
		_ = conn.Close() // nothing was sent
	}
}

// Listen opens the socket. It replaces any file that an earlier node left at path. It cannot take the socket from a
// running node, because that node holds the lock on the data directory.
func Listen(path string, logger *slog.Logger) (net.Listener, error) {
	l, err := listenPrivately(path)
	if err != nil {
		return nil, fmt.Errorf("control socket: %w", err)
	}
	return &controlSocket{l, path, peerUID, logger}, nil
}

// Close closes the listener and removes its file.
func (c *controlSocket) Close() error {
	err := c.UnixListener.Close()
	if removeErr := os.Remove(c.path); removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
		err = errors.Join(err, removeErr)
	}
	return err
}
