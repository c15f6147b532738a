//go:build !unix

package nonblock

const supported = false

func write(uintptr, []byte) int { return 0 }
