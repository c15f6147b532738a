package persistence

import (
	"errors"

	"github.com/leveretmq/leveret/internal/stream"
)

// ScanFile is the file of ScanBookmark.
const ScanFile = "stream-scan"

// ScanBookmark implements stream.Bookmark. Its file is neither fsynced nor included in backups.
type ScanBookmark struct{ FS FS }

// Load returns what it can read of the file.
func (b ScanBookmark) Load() []byte {
	f, err := b.FS.OpenFile(ScanFile, false)
	if err != nil {
		return nil
	}
	defer f.Close()
	data := make([]byte, stream.MaxBookmarkBytes)
	n, _ := f.ReadAt(data, 0)
	return data[:n]
}

// Save creates or overwrites the file.
func (b ScanBookmark) Save(data []byte) error {
	f, err := b.FS.OpenFile(ScanFile, true)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	return errors.Join(err, f.Truncate(int64(len(data))), f.Close())
}
