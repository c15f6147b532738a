// Package streamproto is the server of the RabbitMQ stream protocol.
package streamproto

import (
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
)

// conn is one connection. So far, it is closed as soon as it is accepted.
type conn struct{ frontend.Handler }

func newConn(*Server, *frontend.Conn) *conn { return &conn{} }

// Serve implements frontend.Handler.
func (c *conn) Serve() {}

// ForceClose implements frontend.Handler.
func (c *conn) ForceClose(*message.Error) {}
