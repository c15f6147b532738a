package transport

// IsDirect reports whether the node is responsive and this node reaches it without a relay.
func (p *Peer) IsDirect() bool { return p.directAddress() != "" }
