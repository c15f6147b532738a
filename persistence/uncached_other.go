//go:build !linux

package persistence

// readDirect bypasses the page cache only on Linux.
func readDirect(file File, from, to int64, buf *[]byte) ([]byte, error) {
	return readCached(file, from, to, buf)
}
