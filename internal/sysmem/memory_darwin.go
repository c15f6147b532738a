package sysmem

import (
	"encoding/binary"
	"syscall"
)

// physicalMemory returns the machine's memory in bytes, or 0 if it is unknown.
func physicalMemory() int64 {
	raw, err := syscall.Sysctl("hw.memsize")
	if err != nil {
		return 0
	}
	var n [8]byte // Sysctl treats the value as a string and strips a trailing zero byte
	copy(n[:], raw)
	return int64(binary.LittleEndian.Uint64(n[:]))
}
