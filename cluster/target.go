package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/cluster/transport"
)

// Target is a node that an operator has named.
type Target struct {
	Name string // NAME@HOST, or "" for whichever node responds
	// Addresses are tried in order. There can be several, because a node's name has no port.
	Addresses []string
}

// wrongNodeError means that a node responded, but not the one that the operator named.
type wrongNodeError struct{ address, name, wanted string }

func (e wrongNodeError) Error() string {
	return fmt.Sprintf("the node at %s is named %s, not %s; check the name, or add the node's inter-node port as in NAME@HOST:PORT",
		e.address, e.name, e.wanted)
}

// dial returns a connection to the first address at which the target responds. An error from a node
// is more useful than a failure to connect, and takes precedence.
func (t Target) dial(dial func(address string) (*transport.Conn, error)) (*transport.Conn, error) {
	var failure error
	for _, address := range t.Addresses {
		c, err := dial(address)
		if err == nil && t.isNamed(c.Hello.Name) {
			return c, nil
		}
		if err == nil {
			_ = c.Close() // nothing was sent
			err = wrongNodeError{address, c.Hello.Name, t.Name}
		} else if transport.IsWrongSecret(err) {
			err = fmt.Errorf("%w; use the same Erlang cookie or cluster.secret on both sides", err)
		}
		if failure == nil || isDialError(failure) && !isDialError(err) {
			failure = err
		}
	}
	return nil, failure
}

// isNamed compares the names without their hosts, because a host can have several names. The two
// default names are interchangeable, so that scripts written for RabbitMQ work.
func (t Target) isNamed(name string) bool {
	defaults := []string{"rabbit", "leveret"}
	wanted, _, _ := strings.Cut(t.Name, "@")
	got, _, _ := strings.Cut(name, "@")
	return t.Name == "" || wanted == got || slices.Contains(defaults, wanted) && slices.Contains(defaults, got)
}

// isDialError reports whether no TCP connection was established.
func isDialError(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	return ok && e.Op == "dial"
}

// DialCLI connects a CLI tool to the control socket of a node, through that node's inter-node port.
func DialCLI(ctx context.Context, t Target, secret []byte, config *tls.Config) (net.Conn, error) {
	c, err := t.dial(func(address string) (*transport.Conn, error) {
		return transport.DialCLI(ctx, address, secret, config)
	})
	if err != nil {
		return nil, err // not a nil *Conn in a non-nil interface
	}
	return c, nil
}
