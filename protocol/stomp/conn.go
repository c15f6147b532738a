package stomp

import "github.com/leveretmq/leveret/frontend"

type conn struct {
	frontend.Handler
	srv      *Server
	acceptor *frontend.Acceptor
	web      bool
	base     *frontend.Conn
	in       *frontend.Socket
	out      *frontend.Writer
}
