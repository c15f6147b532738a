//go:build !linux

package persistence

// readUncached bypasses the page cache only on Linux.
func readUncached(file File, from, to int64, buf *[]byte) ([]byte, error) {
	return readCached(file, from, to, buf)
}
