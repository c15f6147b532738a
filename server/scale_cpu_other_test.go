//go:build !unix

package server_test

import "time"

// processCPU returns 0, because CPU time is measured only on Unix. No assertion depends on it.
func processCPU() time.Duration { return 0 }
