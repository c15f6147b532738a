//go:build !linux

package main

// dropRootInImage does nothing, because the container image exists only for Linux.
func dropRootInImage([]string) error { return nil }
