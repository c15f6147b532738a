package logs

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestJournald(t *testing.T) {
	o := configure(t, "log.journald = true\nlog.journald.fields = APP=\"a b\" priority QUEUE=queue CODE_FILE=file")
	o.Journald.Socket = filepath.Join(testkit.SocketDir(t), "socket")
	if _, l, _ := openConfigured(t, o); len(l.Problems()) != 1 {
		t.Errorf("without a journal: %v", l.Problems())
	}
	c, err := net.ListenPacket("unixgram", o.Journald.Socket)
	testkit.Check(t, err)
	defer c.Close()
	log, _, _ := openConfigured(t, o)
	log.Warn("full", "queue", "q\rPRIORITY=0")
	expectMatch(t, readDatagram(t, c), `APP=a b\nPRIORITY=4\nQUEUE=q\?PRIORITY=0\nMESSAGE=full queue="q\?PRIORITY=0"\n`)
}
