// Package datadir inspects and changes the data directory of a stopped node, for the CLI tools.
package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/persistence"
)

// Damaged reports whether an error from server.Start or [Inspect] was caused by corrupt or missing data.
// A node starts on such data only with server.Options.Salvage.
func Damaged(err error) bool {
	return errors.As(err, new(*persistence.CorruptionError)) || errors.As(err, new(*meta.CorruptionError))
}

// Inspect checks a data directory without starting a node on it. If a running process has locked
// the directory, held is true and nothing is checked. Otherwise err is the reason why a node could
// not start there, or nil if it could.
func Inspect(dir string) (held bool, err error) {
	err = persistence.Inspect(dir)
	if errors.Is(err, persistence.ErrLocked) {
		return true, nil
	}
	if _, unfinished := findReset(dir); unfinished && Damaged(err) { // the next start deletes what is left
		return false, nil
	}
	return false, err
}

// WithMeta calls read with the metadata of a stopped node. It returns the zero value if the
// directory has no metadata.
func WithMeta[T any](dir string, read func(persistence.Meta) (T, error)) (result T, err error) {
	name := filepath.Join(dir, "meta.db")
	if _, err := os.Stat(name); errors.Is(err, fs.ErrNotExist) {
		return result, nil
	}
	lock, err := persistence.LockDir(dir)
	if err != nil {
		return result, err
	}
	store, err := persistence.OpenMeta(name)
	if err != nil {
		return result, errors.Join(err, lock.Close())
	}
	result, err = read(store)
	return result, errors.Join(err, store.Close(), lock.Close())
}
