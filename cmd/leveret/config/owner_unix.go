//go:build unix

package config

import (
	"os"
	"syscall"
)

// inheritOwner gives a file that root has created in dir to the owner of dir, who runs the node.
func inheritOwner(dir string, chown func(uid, gid int) error) {
	var stat syscall.Stat_t
	if os.Geteuid() == 0 && syscall.Stat(dir, &stat) == nil {
		_ = chown(int(stat.Uid), int(stat.Gid)) // some network file systems refuse, but are still usable
	}
}
