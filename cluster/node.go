package cluster

// Node is another node, with both directions of what travels between it and this one. Its methods are
// called by one goroutine at a time, as package link does it.
type Node struct {
	*Remote
	host *Host
}

// NewNode returns the node of that name, behind to, whose clients may use what home serves.
func NewNode(name string, home Home, to Sender) *Node {
	return &Node{NewRemote(name, to), NewHost(home, to)}
}

// Kinds is the highest kind of frame. All have to arrive once and in order, and none may be refused:
// publishers are held here before too much is under way.
const Kinds = kindRedirected

// Handle takes a frame. The error says that it was malformed.
func (n *Node) Handle(kind byte, body []byte) error {
	switch {
	case kind < kindLanded || kind == kindRedirected:
		return n.host.Handle(kind, body)
	case kind == kindRedirect:
		return n.redirect(body)
	}
	return n.Remote.Handle(kind, body)
}

// Over says that the node is gone, or knows nothing any more of what was before.
func (n *Node) Over() {
	n.host.Close()
	n.Remote.Over()
}
