//go:build !linux

package rootfile

const noFollow = 0

func canBeRoot() bool { return false }

func asRoot(f func() error) error { return f() }

// Renounce does nothing, because the container image exists only for Linux.
func Renounce() error { return nil }
