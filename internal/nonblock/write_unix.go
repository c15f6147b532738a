//go:build unix

package nonblock

import "syscall"

const supported = true

// write writes as much of b as the non-blocking fd accepts. It returns 0 after an error.
func write(fd uintptr, b []byte) int {
	for {
		n, err := syscall.Write(int(fd), b)
		if err != syscall.EINTR {
			return max(n, 0)
		}
	}
}
