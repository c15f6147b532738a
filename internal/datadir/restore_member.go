package datadir

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/persistence"
)

// RestoreMemberOptions configures [RestoreMember]. Only nodes that were restored with equal options form a cluster.
type RestoreMemberOptions struct {
	// BackupID is the ID of the cluster backup. It is required.
	BackupID string
	// Renames maps the full names of members to their new names. No two members may end up with the same name.
	Renames map[string]string
}

// RestoreMember creates the data directory dir from one member's part of a cluster backup, like persistence.Restore
// and [ForceStart]. The restored cluster has a new ID, so it can run beside its original. Its members find each other
// through Cluster.Seeds or Cluster.Find, and their first start waits for all of them.
//
// RestoreMember reads backup to its end before it installs anything, and changes nothing if it fails. The warnings
// name the definitions that still have the old name of a node.
func RestoreMember(dir string, backup io.Reader, opt RestoreMemberOptions) (warnings []string, err error) {
	if opt.BackupID == "" {
		return nil, errors.New("cannot restore a cluster member without the ID of its backup")
	}
	opt.Renames = maps.Clone(opt.Renames)
	maps.DeleteFunc(opt.Renames, func(old, name string) bool { return old == name })
	err = persistence.RestoreEdited(dir, backup, func(staging string) error {
		store, err := persistence.OpenMeta(filepath.Join(staging, "meta.db"))
		if err != nil {
			return err
		}
		var isMember bool
		isMember, warnings, err = cluster.MakeCopy(store, opt.clusterID(), opt.Renames)
		if err = errors.Join(err, store.Close()); err != nil || !isMember {
			return err
		}
		return writeForceFile(staging, cluster.ForceFile, "")
	})
	if err != nil {
		return nil, err
	}
	return warnings, nil
}

// clusterID returns the ID of the restored cluster, in the form of a generated one.
func (o RestoreMemberOptions) clusterID() string {
	text := fmt.Appendf(nil, "%q", o.BackupID)
	for _, old := range slices.Sorted(maps.Keys(o.Renames)) {
		text = fmt.Appendf(text, "%q%q", old, o.Renames[old])
	}
	sum := sha256.Sum256(text)
	return "rabbitmq-cluster-id-" + base64.RawURLEncoding.EncodeToString(sum[:16])
}
