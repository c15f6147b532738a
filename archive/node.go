// Package archive moves the old messages of streams to object stores, and exports them.
//
// This package is not part of Leveret's Go API, except for ObjectStore; see package server.
package archive

import (
	"log/slog"
	"maps"
	"slices"
)

// Options configures a Node.
type Options struct {
	Stores map[string]ObjectStore // by the name that policies use
	Export ExportFormat
	Logger *slog.Logger
}

// Node archives and exports the streams that this node hosts or leads.
type Node struct{ opt Options }

// New returns a Node.
func New(o Options) *Node { return &Node{opt: o} }

// Streams returns the status of the streams that this node hosts or leads and that have a policy or
// objects, sorted by virtual host and name.
func (n *Node) Streams() []StreamStatus { return nil }

// Stream returns the status of the stream with the given queue ID, or false if Streams does not list it.
func (n *Node) Stream(id uint64) (StreamStatus, bool) { return StreamStatus{}, false }

// Stats returns the node's statistics.
func (n *Node) Stats() (s Stats) {
	for _, name := range slices.Sorted(maps.Keys(n.opt.Stores)) {
		s.Stores = append(s.Stores, StoreStats{Name: name})
	}
	return s
}
