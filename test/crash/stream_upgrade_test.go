package crash

import (
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/streams"
)

// TestStreamUpgrade lets each release write streams with several segments, with retention, with messages that
// are still in the log, and with a tracked offset. The current version must open them with the same offsets,
// accept both protocols, and read everything back after further restarts.
//
//tier:full (91e9dbe|bb65c89|9b2fe6a0)/stopped
func TestStreamUpgrade(t *testing.T) {
	t.Parallel()
	ends := map[string]func(*harness.Broker){"stopped": (*harness.Broker).Stop, "killed": (*harness.Broker).Kill}
	for _, release := range harness.Releases {
		for name, end := range ends {
			t.Run(release+"/"+name, func(t *testing.T) {
				t.Parallel()
				upgradeStreams(t, harness.Released(t, release), end)
			})
		}
	}
}

func upgradeStreams(t *testing.T, release string, end func(*harness.Broker)) {
	old := harness.StartWith(t, harness.Options{Binary: release})
	c := client.Open(t, old.URL())
	prepareStream(t, c)
	c.Close()
	whole := streams.Options{Stream: "whole", BodyBytes: 20_000, SegmentBytes: 1 << 20, Rate: 2000}
	retained := whole
	retained.Stream, retained.MaxBytes = "retained", 6<<20
	amqpOnly := streams.Node{Name: "the release", URL: old.URL()}
	loads := []*streams.Load{startLoad(t, whole, amqpOnly), startLoad(t, retained, amqpOnly)}
	for segments := 0; segments < 6 || loads[1].End()*retained.BodyBytes < 2*retained.MaxBytes; {
		loads[1].AwaitMessages(50)
		files, err := filepath.Glob(filepath.Join(old.Dir(), "stream", "*.seg"))
		if err != nil {
			t.Fatal(err)
		}
		segments = len(files)
	}
	end(old)

	b := startStreamBroker(t, harness.Options{Dir: old.Dir()}, "")
	for _, l := range loads {
		l.Stop()
		l.Read(b.node(), 0, l.End())
		l.Start(b.node())
	}
	for _, end := range []func(*harness.Broker){(*harness.Broker).Kill, (*harness.Broker).Stop} {
		for _, l := range loads {
			l.AwaitProgress()
			l.AwaitMessages(100)
		}
		end(b.Broker)
		b.Start()
	}
	for _, l := range loads {
		l.AwaitProgress()
		l.Verify()
		l.Stop()
		l.Read(streams.Node{Name: "the broker", URL: b.URL()}, 0, l.End())
	}
	checkStreamAfterRestart(t, client.Open(t, b.URL()), false)
}
