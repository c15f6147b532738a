package transport

import (
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// expect checks that the lines logged above Debug level contain the strings in want, in order.
func (l *logBuffer) expect(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	var got []string
	for _, line := range l.take() {
		if !strings.Contains(line, "level=DEBUG") {
			got = append(got, line)
		}
	}
	ok := len(got) == len(want)
	for i := 0; ok && i < len(want); i++ {
		ok = strings.Contains(got[i], want[i])
	}
	if !ok {
		t.Errorf("logged\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// Dials that keep failing with the same error are logged only once.
func TestLongPartitionIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(logBuffer)
		p := newPair(t, nil, Options{Logger: log.logger()}, Options{})
		defer p.close()
		log.expect(t, "cluster node up")
		p.partition(true)
		time.Sleep(time.Hour)
		log.expect(t, `not responding" node=b reason="no data received for 2s"`, "cannot connect to cluster node",
			`cluster node down" node=b reason="no data received for 10s"`)
		p.partition(false)
		time.Sleep(time.Minute)
		log.expect(t, "cluster node up")
	})
}

// An error that included the connection's local port would differ for each dial and be logged each
// time.
func TestHandshakeErrorOmitsAddresses(t *testing.T) {
	timeoutText := func(port int) string {
		_, _, err := readHello(iotest.ErrReader(&net.OpError{Op: "read", Net: "tcp",
			Source: &net.TCPAddr{Port: port}, Err: os.ErrDeadlineExceeded}), MaxProtocol)
		return err.Error()
	}
	if first, second := timeoutText(1), timeoutText(2); first != second {
		t.Errorf("%q, then %q", first, second)
	}
	if _, _, err := readHello(strings.NewReader(""), MaxProtocol); !strings.Contains(err.Error(), io.EOF.Error()) {
		t.Errorf("a connection that ended: %v", err)
	}
}

// A starting node is dialed before it has joined. That is logged only if it persists.
func TestUnjoinedNodeIsLoggedAfterDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, log := transporttest.New(nil), new(logBuffer)
		a := open(t, network, "one", Options{Name: "a", Logger: log.logger()})
		defer a.Close()
		b := open(t, network, "", Options{Name: "b"})
		defer b.Close()
		a.Peer("b", "b")
		time.Sleep(500 * time.Millisecond)
		log.expect(t)
		time.Sleep(time.Hour)
		log.expect(t, "b has not joined the cluster yet")
	})
}
