package config

import (
	"io/fs"
	"os"
	"path/filepath"
)

// archiveFile returns the path of the leveret.conf beside the binary, as in an unpacked release archive.
// It returns "" if that file does not exist, or if the environment names other configuration files.
func (l *loader) archiveFile() string {
	for _, variable := range []string{"CONFIG_FILES", "ADVANCED_CONFIG_FILE"} {
		if _, named := l.environ[variable]; named {
			return ""
		}
	}
	binary, err := os.Executable()
	if err != nil {
		return ""
	}
	if target, err := filepath.EvalSymlinks(binary); err == nil { // only Linux has resolved links already
		binary = target
	}
	dir := filepath.Dir(binary)
	name := filepath.Join(dir, "leveret.conf")
	if info, err := os.Stat(name); err != nil || info.IsDir() {
		return ""
	}
	// In a directory such as /tmp, a user who cannot replace the binary can still put a file beside it.
	if info, err := os.Stat(dir); err == nil && info.Mode()&fs.ModeSticky != 0 {
		l.warn("%s is ignored: other users can create files in its directory; to use it, pass --config %[1]s", name)
		return ""
	}
	return name
}
