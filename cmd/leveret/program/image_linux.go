package program

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/leveretmq/leveret/internal/upgrade"
)

const (
	// imageMarker exists only in Leveret's container image; see deploy/rootfs.sh.
	imageMarker = "/etc/leveret-image"
	// imageUID is the user and group ID of the user rabbitmq, in this image and in RabbitMQ's.
	imageUID = 999
)

func isInImage() bool { return exists(imageMarker) }

// dropRootInImage switches from root to the broker's user if the process runs in the container image.
// The image starts as root so that it can take over a bind mount. The binary switches, not the
// entrypoint script, because wrappers, Kubernetes commands and `docker exec` bypass that script.
//
// A CLI tool becomes the owner of the data directory, who differs from imageUID if the container runs
// with --user. The files that the tool writes are then usable by the broker. It keeps root as its saved
// user ID, for package rootfile.
func dropRootInImage(args []string) error {
	if os.Geteuid() != 0 || !isInImage() {
		return nil
	}
	uid, gid, savedUID := imageUID, imageUID, 0
	if len(args) > 0 && args[0] == "server" {
		savedUID = imageUID
		chownHome(rabbitHome, func(owner int) bool { return owner != imageUID })
	} else if dir := statDataDir(); dir.Uid != 0 {
		uid, gid = int(dir.Uid), cmp.Or(int(dir.Gid), imageUID)
	} else { // a restore may be the first command on a new volume
		chownHome(rabbitHome, func(owner int) bool { return owner == 0 })
	}
	if err := setIDs(uid, gid, savedUID); err != nil {
		return fmt.Errorf("cannot switch from root to user %d: %w; run the container as that user "+
			"(--user %[1]d:%[3]d, or runAsUser in Kubernetes), or give it the capabilities CHOWN, SETGID and SETUID",
			uid, err, gid)
	}
	return nil
}

// statDataDir returns the status of the configured data directory, or zeros if it does not exist.
func statDataDir() (dir syscall.Stat_t) {
	o, _ := Process{Environ: os.Environ()}.loadWithoutFlags("", true) // the server and the doctor report errors
	_ = syscall.Stat(o.DataDir, &dir)
	return dir
}

// setIDs changes the user and group of all threads. It keeps the supplementary groups other
// than root's, because group_add and fsGroup use them to grant access to mounted files.
func setIDs(uid, gid, savedUID int) error {
	groups, err := syscall.Getgroups()
	if err != nil {
		return err
	}
	if err := syscall.Setgroups(slices.DeleteFunc(groups, func(g int) bool { return g == 0 })); err != nil {
		return err
	}
	if err := syscall.Setgid(gid); err != nil {
		return err
	}
	if err := syscall.Setresuid(uid, uid, savedUID); err != nil {
		return err
	}
	// Without this, the kernel leaves /proc/self to root, and the process cannot read its own statistics.
	return unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0)
}

// chownHome gives the files below home to imageUID if selected accepts their owner. It skips RabbitMQ's
// own data. It follows no symbolic link, and skips files with several hard links, because either could
// change a file outside home.
//
// It ignores errors: read-only mounts and some network file systems refuse chown but are still usable,
// and startup names any file that is not.
func chownHome(home string, selected func(owner int) bool) {
	root, err := os.OpenRoot(home)
	if err != nil {
		return
	}
	defer root.Close()
	_ = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		if dir := path.Join(home, name); entry.IsDir() && path.Dir(name) == "mnesia" &&
			hasRabbitMQData(dir) && !upgrade.HoldsData(dir) {
			return fs.SkipDir
		}
		info, err := root.Lstat(name)
		if err != nil {
			return nil
		}
		if stat := info.Sys().(*syscall.Stat_t); selected(int(stat.Uid)) && (info.IsDir() || stat.Nlink == 1) {
			_ = root.Lchown(name, imageUID, -1)
		}
		return nil
	})
}
