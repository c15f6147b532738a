// Command leveret is the broker and its CLI tools in one binary. Its code is in package program,
// which tests can import.
package main

import (
	"os"

	"github.com/leveretmq/leveret/cmd/leveret/program"
)

//go:generate go test -run ^TestCLIReference$ ./program -update
//go:generate go test -run ^TestIgnoredSettingsPage$ ./program -update

func main() { os.Exit(program.Main()) }
