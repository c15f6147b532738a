package persistence

import (
	"errors"
	"io/fs"
)

// IndexDir is the subdirectory of IndexFiles.
const IndexDir = "history-index"

// IndexFiles holds the ID indexes of history streams, and implements history.Directory. The node can
// rebuild the files, so they are neither fsynced nor included in backups.
type IndexFiles struct{ FS FS }

// List returns the names of the files in ascending order.
func (d IndexFiles) List() ([]string, error) { return d.FS.ReadDir(IndexDir) }

// Write creates or replaces a file.
func (d IndexFiles) Write(name string, data []byte) error {
	f, err := d.FS.OpenFile(IndexDir+"/"+name, true)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	return errors.Join(err, f.Truncate(int64(len(data))), f.Close())
}

// ReadAt fills buf from a file, or fails.
func (d IndexFiles) ReadAt(name string, buf []byte, at int64) error {
	f, err := d.FS.OpenFile(IndexDir+"/"+name, false)
	if err != nil {
		return err
	}
	defer f.Close()
	if n, err := f.ReadAt(buf, at); n < len(buf) {
		return err
	}
	return nil
}

// Remove deletes a file, if it exists.
func (d IndexFiles) Remove(name string) error {
	if err := d.FS.Remove(IndexDir + "/" + name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
