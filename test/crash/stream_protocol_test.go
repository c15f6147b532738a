package crash

import (
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/streams"
)

// streamLoad writes about 8 MB per second, so that the broker soon moves messages to segment files.
var streamLoad = streams.Options{Stream: "events", BodyBytes: 4000, SegmentBytes: 1 << 20, Rate: 2000} // read-only

// streamBroker is a broker that serves the stream protocol.
type streamBroker struct {
	*harness.Broker
	address string
}

// startStreamBroker starts a broker with the stream protocol. It skips the test for an external broker.
func startStreamBroker(t *testing.T, o harness.Options, extraConfig string) streamBroker {
	t.Helper()
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	var b streamBroker
	o.Arguments, b.address = harness.StreamArguments(t, extraConfig)
	b.Broker = harness.StartWith(t, o)
	return b
}

func (b streamBroker) node() streams.Node {
	return streams.Node{Name: "the broker", URL: b.URL(), Address: b.address}
}

// startLoad declares a stream and starts its clients.
func startLoad(t *testing.T, o streams.Options, n streams.Node) *streams.Load {
	t.Helper()
	if err := o.Declare(client.Open(t, n.URL).Channel); err != nil {
		t.Fatal(err)
	}
	l := streams.NewLoad(t, o)
	l.Start(n)
	l.AwaitProgress()
	return l
}

// TestStreamProtocolKill kills the broker while both protocols write and read two streams, one of them with
// retention.
func TestStreamProtocolKill(t *testing.T) {
	t.Parallel()
	b := startStreamBroker(t, harness.Options{}, "")
	retained := streamLoad
	retained.Stream, retained.MaxBytes = "retained", 6<<20
	loads := []*streams.Load{startLoad(t, streamLoad, b.node()), startLoad(t, retained, b.node())}
	for round := range envInt(t, "LEVERET_STREAM_ROUNDS", 6) {
		loads[0].AwaitMessages(200 + round%5*200)
		b.Kill()
		b.Start()
		for _, l := range loads {
			l.AwaitProgress()
		}
	}
	for _, l := range loads {
		l.Verify()
		t.Log(l.Summary())
	}
}

// TestStreamBackup restores a backup that was taken under load. It must have the offsets, the stored offset and
// the publisher's sequence from before the backup, and a sequence that matches its messages.
func TestStreamBackup(t *testing.T) {
	t.Parallel()
	b := startStreamBroker(t, harness.Options{}, "")
	l := startLoad(t, streamLoad, b.node())
	l.AwaitMessages(1500)
	checkpoint := l.Checkpoint()
	l.AwaitProgress()
	file, dir := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "restored")
	if code, text := runCtl(t, "backup", file, "--data-dir", b.Dir()); code != 0 {
		t.Fatalf("backup: %d, %s", code, text)
	}
	l.AwaitProgress()
	l.Stop()
	b.Kill()
	if code, text := runCtl(t, "restore", file, "--data-dir", dir); code != 0 {
		t.Fatalf("restore: %d, %s", code, text)
	}
	l.Rewind(checkpoint)
	l.Start(startStreamBroker(t, harness.Options{Dir: dir}, "").node())
	l.AwaitProgress()
	l.Verify()
}
