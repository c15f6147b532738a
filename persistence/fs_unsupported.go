//go:build !linux && !darwin && !freebsd && !windows

package persistence

import (
	"errors"
	"os"
)

func copiesOnWrite(*os.File) bool { return false }

// DiskFree returns errors.ErrUnsupported. Leveret is released for Linux, macOS and Windows. On
// other systems it builds, but runs without the disk alarm.
func DiskFree(string) (int64, error) { return 0, errors.ErrUnsupported }
