//go:build !unix

package program

import "os/exec"

// startInNewSession does nothing: only Unix has sessions.
func startInNewSession(*exec.Cmd) {}
