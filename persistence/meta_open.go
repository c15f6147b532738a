package persistence

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"
)

// OpenMeta opens the metadata file in a data directory, and creates it if no node has used the
// directory yet. It bypasses FS because bbolt memory-maps the file. It returns a *CorruptionError
// if the file is corrupt, or is missing from a directory that has a message log.
func OpenMeta(file string) (Meta, error) {
	_, err := checkMeta(file)
	var m *boltMeta
	switch {
	case errors.Is(err, fs.ErrNotExist):
		m, err = replaceMeta(file, nil)
	case err == nil:
		m, err = openBolt(file, true)
	}
	if err != nil {
		return nil, fmt.Errorf("open metadata %s: %w", file, wrapNoSpace(err))
	}
	return m, nil
}

// checkMeta returns the readable entries of a metadata file. The error is a *CorruptionError if the
// file is corrupt, and fs.ErrNotExist if no node has used the directory yet. An empty file, which a
// full disk or a failed copy can leave, counts as missing.
func checkMeta(file string) ([]Change, error) {
	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	corruptErr := func(reason string) error { return &CorruptionError{File: filepath.Base(file), Reason: reason} }
	if len(b) == 0 {
		if has, failed := IsInitialized(OS(filepath.Dir(file))); has || failed != nil {
			return nil, cmp.Or(failed, corruptErr("the file is missing or empty, but a node has already used this data directory"))
		}
		return nil, fs.ErrNotExist
	}
	found, corruption := readMeta(b)
	if corruption != "" {
		return found, corruptErr(corruption)
	}
	return found, nil
}

// IsInitialized reports whether a node has used a data directory. If so, the directory has at least
// one log or stream file; these are created after the metadata file. Other files in the log
// directory, such as text logs, do not count.
func IsInitialized(fsys FS) (bool, error) {
	log, err := fsys.ReadDir(logDir)
	if err != nil {
		return false, err
	}
	streams, err := fsys.ReadDir(streamDir)
	return slices.ContainsFunc(log, func(name string) bool {
		_, _, ok := parseName(name)
		return ok || logDir+"/"+name == markerName
	}) || slices.ContainsFunc(streams, func(name string) bool {
		_, _, ok := parseStreamName(name)
		return ok
	}), err
}

// SalvageMeta rebuilds a corrupt metadata file. repair receives the readable entries in key order,
// and returns the entries to keep and whether it kept them all. If anything is lost, the old file
// is quarantined under a name that startup ignores.
func SalvageMeta(file string, logger *slog.Logger, repair func(found []Change) (keep []Change, all bool)) error {
	found, err := checkMeta(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	corrupt := errors.As(err, new(*CorruptionError))
	if err != nil && !corrupt {
		return err
	}
	keep, all := repair(found)
	if all && !corrupt {
		return nil
	}
	quarantined, failed := quarantineFile(file)
	if failed != nil {
		return fmt.Errorf("quarantine %s: %w", file, failed)
	}
	logger.Error("metadata file is corrupt; keeping the readable entries", "err", err, "moved_to", quarantined)
	m, err := replaceMeta(file, keep)
	if err != nil {
		return err
	}
	return m.Close()
}

// quarantineFile hard-links the file to a name that startup ignores, and returns that name. It
// returns "" if the file does not exist.
func quarantineFile(file string) (quarantined string, err error) {
	dir := filepath.Dir(file)
	if quarantined, err = quarantineName(OS(dir), filepath.Base(file)); err != nil {
		return "", err
	}
	err = os.Link(file, filepath.Join(dir, quarantined))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil { // the file system does not support hard links
		err = os.Rename(file, filepath.Join(dir, quarantined))
	}
	return quarantined, err
}

// quarantineName returns an unused name for a corrupt file.
func quarantineName(fsys FS, name string) (string, error) {
	names, err := fsys.ReadDir(path.Dir(name))
	n := 1
	for slices.Contains(names, path.Base(quarantinedName(name, n))) {
		n++
	}
	return quarantinedName(name, n), err
}

// quarantinedName returns the name of the nth corrupt file that has had the given name.
func quarantinedName(name string, n int) string {
	stem := strings.TrimSuffix(name, ".seg")
	if n == 1 {
		return stem + ".bad"
	}
	return fmt.Sprintf("%s.%d.bad", stem, n)
}

// replaceMeta atomically creates the file with the given contents, and opens it. A crash never
// leaves a partial file, so a partial file always indicates corruption.
func replaceMeta(file string, contents []Change) (*boltMeta, error) {
	fresh := file + ".new"
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	m, err := openBolt(fresh, false)
	if err != nil {
		return nil, err
	}
	if len(contents) > 0 {
		err = m.Commit(contents)
	}
	m.db.NoSync = false
	if err = errors.Join(err, m.db.Sync()); err != nil {
		return nil, errors.Join(err, m.Close(), os.Remove(fresh))
	}
	if err = rename(fresh, file); err == nil {
		err = OS(filepath.Dir(file)).SyncDir(".")
	}
	if err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// openBolt opens a file that is known to be valid, or creates it. Commits are durable only if
// synced is set.
func openBolt(file string, synced bool) (*boltMeta, error) {
	m := &boltMeta{}
	var err error
	m.db, err = bolt.Open(file, 0o600, &bolt.Options{
		Timeout:      lockTimeout,
		FreelistType: bolt.FreelistMapType,
		OpenFile: func(name string, flag int, mode os.FileMode) (*os.File, error) {
			f, err := openFile(name, flag, mode)
			m.file = f
			return f, err
		},
	})
	if err != nil {
		return nil, err
	}
	m.db.NoSync = !synced
	err = m.db.Update(func(tx *bolt.Tx) error {
		m.reserve(tx)
		if b, _ := entriesOf(tx); b != nil {
			return nil
		}
		_, err := tx.CreateBucket(checkedBucket())
		return err
	})
	if err != nil {
		return nil, errors.Join(err, m.db.Close())
	}
	return m, nil
}
