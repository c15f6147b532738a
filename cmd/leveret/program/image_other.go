//go:build !linux

package program

// dropRootInImage does nothing, because the container image exists only for Linux.
func dropRootInImage([]string) error { return nil }

func isInImage() bool { return false }
