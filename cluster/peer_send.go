package cluster

import "github.com/leveretmq/leveret/cluster/transport"

// SendUrgent sends a frame ahead of bulk traffic. The frame may be lost. See framing.SendUrgent.
func (p *peer) SendUrgent(kind byte, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.SendUrgent(kind, encode)
	}
	return transport.ErrNoSession
}

// SendLazy sends a frame that may wait for others to share its write. See framing.SendLazy.
func (p *peer) SendLazy(kind byte, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.SendLazy(kind, encode)
	}
	return transport.ErrNoSession
}

// SendNow sends a frame that is unlikely to be followed by another. See framing.SendNow.
func (p *peer) SendNow(kind byte, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.SendNow(kind, encode)
	}
	return transport.ErrNoSession
}
