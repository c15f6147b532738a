package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/leveretmq/leveret/internal/hostnet"
)

// cliName is the name in the Hello of a CLI tool. It has no @, so it is not the name of a node.
const cliName = "leveret-cli"

// ErrNoCLI means that a node has accepted the secret, but does not serve CLI tools.
var ErrNoCLI = errors.New("the node does not accept CLI tools on its inter-node port")

// DialCLI connects a CLI tool to the node at address. config is nil for a node without
// Options.TLS. The node passes the connection to its Options.ServeCLI, and records nothing about the tool.
func DialCLI(ctx context.Context, address string, secret []byte, config *tls.Config) (*Conn, error) {
	zero := func() uint64 { return 0 }
	t := newTransport(Options{Name: cliName, Secret: secret, TLS: config, DiskGeneration: zero, StorageEpoch: zero,
		Dial: dialTCP})
	c, err := t.dial(ctx, address, ForCLI)
	if r, ok := errors.AsType[*Refusal](err); ok && r.Reason == ReasonNotAllowed {
		return nil, fmt.Errorf("handshake with the node at %s: %w", address, ErrNoCLI)
	}
	return c, err
}

func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return hostnet.Dial(ctx, "tcp", address)
}

// IsWrongSecret reports whether a dial failed because the two sides have different secrets.
func IsWrongSecret(err error) bool { return errors.Is(err, errSecret) }
