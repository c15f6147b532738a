package frontend

import "time"

// Listener is an address on which the node accepts the connections of a messaging protocol.
type Listener struct {
	Addr string // HOST:PORT; an empty host means all interfaces, and port 0 picks a free port
	TLS  bool   // use TLS with the certificate in server.Options.TLS, or in the protocol's own TLS field
}

// Sockets holds the TCP options of client connections. The zero value selects Go's defaults, except
// for Linger.
type Sockets struct {
	// Delay enables Nagle's algorithm by clearing TCP_NODELAY.
	Delay bool
	// NoKeepAlive disables TCP keepalive probes.
	NoKeepAlive bool
	// SendBuffer and ReceiveBuffer are the kernel's socket buffer sizes in bytes. 0 means the
	// kernel's default.
	SendBuffer, ReceiveBuffer int
	// Linger is the number of seconds for which a closed socket keeps sending buffered data, as in
	// [net.TCPConn.SetLinger]. With 0 the connection is reset, so that even a client that only
	// writes notices the close. With -1 the connection is closed normally, and the client's next
	// write is silently lost.
	Linger int
	// Proxy enables the PROXY protocol (versions 1 and 2), with which a load balancer passes on the
	// client's address at the start of each connection. The node trusts headers from the addresses
	// in server.Options.Proxies. If that is nil it trusts every sender, so only the load
	// balancer must be able to reach the listener.
	Proxy bool
	// SendTimeout closes a connection whose client accepts no data for this long. TOS, Priority and
	// DontRoute set IP_TOS, SO_PRIORITY and SO_DONTROUTE. These four work only on Linux.
	SendTimeout   time.Duration
	TOS, Priority int
	DontRoute     bool
}
