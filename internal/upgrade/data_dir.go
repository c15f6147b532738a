package upgrade

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// dataDirs returns the two default data directories below RabbitMQ's home.
// The current one is inside mnesia, the
// only directory that RabbitMQ's Kubernetes operator puts on a persistent volume. It is not named after
// the node: RabbitMQ's own data may be there, and the node name changes with a container's host name.
// Earlier builds used the legacy one, and the Linux packages link it to the service's directory.
func dataDirs(home string) (current, legacy string) {
	return home + "/mnesia/leveret", home + "/leveret"
}

// DefaultDataDir returns the legacy directory if only that one exists or only that one holds data, and
// otherwise the current one.
func DefaultDataDir(home string) string {
	current, legacy := dataDirs(home)
	if !exists(current) && exists(legacy) || !HoldsData(current) && HoldsData(legacy) {
		return legacy
	}
	return current
}

// HoldsData reports whether a node has stored data in dir. A directory that this user cannot read counts
// too, so that the node fails to start instead of starting empty somewhere else.
func HoldsData(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, "meta.db"))
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// DataDirWarnings reports data that is in the wrong one of the two default directories.
func DataDirWarnings(home, dir string) []string {
	current, legacy := dataDirs(home)
	switch {
	case dir == current && HoldsData(legacy):
		return []string{fmt.Sprintf("this node uses %s and ignores the data in %s; to use that data "+
			"instead, stop the node and set RABBITMQ_MNESIA_DIR=%[2]s", current, legacy)}
	case dir == legacy && isMountPoint(filepath.Dir(current)):
		return []string{fmt.Sprintf("the data directory %s is outside the volume at %s and may be lost with "+
			"the container; stop the node and move it to %s", legacy, filepath.Dir(current), current)}
	}
	return nil
}

// isMountPoint reports whether Linux lists dir as a mount point. It returns false on other systems.
func isMountPoint(dir string) bool {
	mounts, _ := os.ReadFile("/proc/self/mounts")
	return bytes.Contains(mounts, []byte(" "+dir+" "))
}

// IsDefaultDataDir reports whether dir is one of the default directories.
func IsDefaultDataDir(home, dir string) bool {
	current, legacy := dataDirs(home)
	return dir == current || dir == legacy
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
