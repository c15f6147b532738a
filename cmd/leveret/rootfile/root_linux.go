package rootfile

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func canBeRoot() bool {
	_, effective, saved := unix.Getresuid()
	return effective != 0 && saved == 0
}

func asRoot(f func() error) error {
	user := os.Geteuid()
	if err := syscall.Seteuid(0); err != nil {
		return err
	}
	return errors.Join(f(), syscall.Seteuid(user))
}

// Renounce gives up root permanently. A tool calls it before it writes to the data directory.
func Renounce() error {
	if !canBeRoot() {
		return nil
	}
	if err := syscall.Setresuid(-1, -1, os.Geteuid()); err != nil {
		return fmt.Errorf("cannot give up root: %w; run the command as the broker's user", err)
	}
	return nil
}
