package program

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// rabbitHome is the home directory of RabbitMQ's user.
const rabbitHome = "/var/lib/rabbitmq"

// asRabbitMQ sets the paths and the node name that RabbitMQ uses.
func asRabbitMQ(src *config.Sources) {
	src.Root = "/etc/rabbitmq"
	src.Default.DataDir = defaultDataDir(rabbitHome)
	src.Default.NodeName = "rabbit"
}

// dataDirs returns the two default data directories below home. The current one is inside mnesia, the
// only directory that RabbitMQ's Kubernetes operator puts on a persistent volume. It is not named after
// the node: RabbitMQ's own data may be there, and the node name changes with a container's host name.
// Earlier builds used the legacy one, and the Linux packages link it to the service's directory.
func dataDirs(home string) (current, legacy string) {
	return home + "/mnesia/leveret", home + "/leveret"
}

// defaultDataDir returns the legacy directory if only that one exists or only that one holds data, and
// otherwise the current one.
func defaultDataDir(home string) string {
	current, legacy := dataDirs(home)
	if !exists(current) && exists(legacy) || !holdsData(current) && holdsData(legacy) {
		return legacy
	}
	return current
}

// holdsData reports whether a node has stored data in dir. A directory that this user cannot read counts
// too, so that the node fails to start instead of starting empty somewhere else.
func holdsData(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, "meta.db"))
	return err == nil || errors.Is(err, fs.ErrPermission)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// dataDirWarnings reports data that is in the wrong one of the two default directories.
func dataDirWarnings(home, dir string) []string {
	current, legacy := dataDirs(home)
	switch {
	case dir == current && holdsData(legacy):
		return []string{fmt.Sprintf("this node uses %s and ignores the data in %s; to use that data "+
			"instead, stop the node and set RABBITMQ_MNESIA_DIR=%[2]s", current, legacy)}
	case dir == legacy && isMountPoint(filepath.Dir(current)):
		return []string{fmt.Sprintf("the data directory %s is outside the volume at %s and may be lost with "+
			"the container; stop the node and move it to %s", legacy, filepath.Dir(current), current)}
	}
	return nil
}

// defaultPIDFile returns the path where scripts expect the PID file of RabbitMQ.
func defaultPIDFile(o config.Options) string {
	if current, legacy := dataDirs(rabbitHome); o.DataDir == current || o.DataDir == legacy {
		return rabbitHome + "/mnesia/" + o.NodeName + ".pid"
	}
	return o.DataDir + ".pid"
}

// isMountPoint reports whether Linux lists dir as a mount point. It returns false on other systems.
func isMountPoint(dir string) bool {
	mounts, _ := os.ReadFile("/proc/self/mounts")
	return bytes.Contains(mounts, []byte(" "+dir+" "))
}
