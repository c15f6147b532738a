package program

import (
	"context"
	"crypto/sha256"
	"path/filepath"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// bootData tracks whether a node has only the definitions that it imported at its first start.
// join_cluster may discard those without a reset, because the next start imports them again. Nodes
// that share a configuration with load_definitions depend on that.
type bootData struct {
	digest    *[sha256.Size]byte // of the definitions after the first start; nil if not tracked
	unchanged bool               // at the last stop_app, the node had no other definitions
}

// importsFirst reports whether a start with o is the first one, imports definitions, and may be
// followed by join_cluster.
func importsFirst(o config.Options) bool {
	return len(o.Cluster.Secret) > 0 && (o.Definitions != "" || o.Web.Definitions.URL != "") &&
		!exists(filepath.Join(o.DataDir, "meta.db"))
}

// started is called after a start for which importsFirst was true.
func (d *bootData) started(s *server.Server) {
	if digest, err := s.DefinitionsDigest(); err == nil { // otherwise join_cluster requires a reset
		d.digest = &digest
	}
}

// sameDefinitions reports whether the running broker has the definitions of its first start.
func (d *bootData) sameDefinitions(s *server.Server) bool {
	if d.digest == nil {
		return false
	}
	digest, err := s.DefinitionsDigest()
	return err == nil && digest == *d.digest
}

// hasOnlyBootData reports whether the stopped node has the definitions of its first start, and no
// messages. A replicated queue that had no leader has an unknown length, and counts as data.
func (n *node) hasOnlyBootData(ctx context.Context) bool {
	if !n.bootData.unchanged {
		return false
	}
	losses, err := n.resetLosses(ctx)
	return err == nil && !slices.ContainsFunc(losses, func(l broker.QueueLoss) bool { return l.Messages != 0 })
}
