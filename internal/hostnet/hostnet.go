// Package hostnet opens sockets on the operating system's network, or on a simulated one that a
// test has put into the context.
package hostnet

import (
	"context"
	"net"
)

// Network is one process's access to a network. The argument network is "tcp" or "unix".
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

type system struct {
	net.ListenConfig
	net.Dialer
}

type key struct{}

// With returns a context for which Of returns n. If n is nil, it returns ctx.
func With(ctx context.Context, n Network) context.Context {
	if n == nil {
		return ctx
	}
	return context.WithValue(ctx, key{}, n)
}

// Of returns the network of ctx, which is the operating system's by default.
func Of(ctx context.Context) Network {
	if n, ok := ctx.Value(key{}).(Network); ok {
		return n
	}
	return new(system)
}

// IsSimulated reports whether ctx has a network from With.
func IsSimulated(ctx context.Context) bool { return ctx.Value(key{}) != nil }

// Dial connects through the network of ctx.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return Of(ctx).DialContext(ctx, network, address)
}
