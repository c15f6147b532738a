package sysmem

import (
	"syscall"
	"unsafe"
)

// memoryStatus is the MEMORYSTATUSEX structure that GlobalMemoryStatusEx fills in.
type memoryStatus struct {
	length, load uint32
	physical     uint64
	_            [6]uint64
}

// physicalMemory returns the machine's memory in bytes, or 0 if it is unknown.
func physicalMemory() int64 {
	var m memoryStatus
	m.length = uint32(unsafe.Sizeof(m))
	proc := syscall.NewLazyDLL("kernel32.dll").NewProc("GlobalMemoryStatusEx")
	if ok, _, _ := proc.Call(uintptr(unsafe.Pointer(&m))); ok == 0 {
		return 0
	}
	return int64(m.physical)
}
