package testcluster

import "github.com/leveretmq/leveret/server"

// The methods in this file work only in virtual time.

// SetOptions lets change edit the options of the node's server at each later start.
func (n *Node) SetOptions(change func(*server.Options)) { n.Machine.(*virtualMachine).options = change }

// SetFreeSpace resizes the node's disk, so that it has the given number of bytes free.
func (n *Node) SetFreeSpace(bytes int64) { n.Machine.(*virtualMachine).setFree(bytes) }

// BytesRead returns how much the node's processes have read from its files, apart from the metadata store.
func (n *Node) BytesRead() int64 {
	d := &n.Machine.(*virtualMachine).disk
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.read
}
