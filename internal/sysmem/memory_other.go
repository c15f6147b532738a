//go:build !darwin && !windows

package sysmem

// physicalMemory returns 0. On Linux, memoryTotal reads the amount from /proc.
func physicalMemory() int64 { return 0 }
