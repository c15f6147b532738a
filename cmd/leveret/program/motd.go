package program

import (
	"io"
	"os"
	"strings"
)

// maxMOTDBytes limits how much of motd_file the node reads.
const maxMOTDBytes = 64 << 10

// logMOTD logs the message of the day, if a file is configured.
func (n *node) logMOTD(name string) {
	if name == "" {
		return
	}
	f, err := os.Open(name)
	var text []byte
	if err == nil {
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, maxMOTDBytes))
	}
	if err != nil {
		n.logger.Warn("motd_file is ignored", "err", err)
		return
	}
	n.logger.Info(strings.TrimRight(strings.ReplaceAll(string(text), "\r\n", "\n"), "\n"))
}
