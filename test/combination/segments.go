package combination

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/persistence"
)

// This file has the rows that read segment files directly: sendfile and the background scan.

const (
	scanDelay  = time.Minute // from the start of a node
	refillTime = 12 * time.Second
	maxRescans = 3
)

// streamCounter returns the sum of rabbitmq_stream_NAME_total on all nodes.
func (r *run) streamCounter(name string) (sum float64) {
	for _, n := range r.nodes {
		r.await("count", func() error {
			value, err := n.Metric("rabbitmq_stream_" + name + "_total")
			sum += value
			return err
		})
	}
	r.note("the nodes count %.0f %s", sum, name)
	return sum
}

// sendfile lets a reader on each node replay the stream during faults and commands. A virtual socket accepts nothing
// from the system call, so the node reads all file ranges as it does for a full socket.
func sendfile(p *plan) {
	p.bodySize, p.plugins = 50_000, append(p.plugins, "rabbitmq_prometheus")
	for _, key := range []string{segmentKey, "max-length-bytes", "local-max-length-bytes"} {
		if bytes := p.number(key); bytes > 0 {
			p.settings[key] = 100 * bytes
		}
	}
	readers := &replayers{dial: streamtest.DialVerifying, pause: slack / 4, ids: map[uint64]int{}}
	if pick(p, true, false) {
		configured("stream.sendfile = always")(p)
		readers.dial = streamtest.Dial
	}
	p.besideRounds("rabbitmq_stream", func(int) bystander {
		return func(r *run) (begin, judge, stop func()) {
			return func() {}, func() { r.streamCounter("sendfile_bytes") },
				sync.OnceFunc(r.startWorkers(len(r.nodes), readers.consume))
		}
	})
	p.verify = append(p.verify, func(r *run) {
		readers.pause = 0 // the local files can follow a long archive
		r.await("sendfile", func() error {
			r.refill()
			r.startWorkers(len(r.nodes), readers.consume)()
			if r.streamCounter("sendfile_bytes") == 0 && runtime.GOOS == "linux" {
				return errors.New("no node has sent from its files")
			}
			return nil
		})
	})
}

// refill publishes a few batches, because retention may have emptied the stream.
func (r *run) refill() {
	defer r.startRelay()()
	r.setWorking(true)
	for end := r.now() + refillTime; r.now() < end; {
		r.await("flow", r.probe)
	}
	r.setWorking(false)
}

// replayers read the work stream from its start.
type replayers struct {
	dial  func(context.Context, string) (*streamtest.Conn, error)
	pause time.Duration  // after each chunk, so that faults strike while the node has a file open
	ids   map[uint64]int // the message at each offset; the ledger's mutex guards it
}

// consume checks CRCs, bodies and offsets.
func (s *replayers) consume(ctx context.Context, w *worker, n *node) error {
	c, err := s.dial(ctx, n.ClientIP()+":5552")
	if err != nil {
		return err
	}
	maySkip, next := w.has(gaps) || w.has("max-age") || w.has("stream-bytes"), uint64(0)
	for err = c.Subscribe(0, w.queue, 0); err == nil; time.Sleep(s.pause) {
		var chunk streamtest.Chunk
		chunk, err = c.Next()
		for i, body := range chunk.Bodies {
			offset, id := chunk.Offset+uint64(i), w.identify(string(body), w.bodySize).id
			jumps := w.has("restore") && offset >= next+stream.MinJump
			if offset < next || offset > next && !maySkip && !jumps {
				w.violate("sendfile", "%s sends offset %d instead of %d", n.name, offset, next)
			}
			earlier, known := 0, false
			w.locked(func() { earlier, known = s.ids[offset]; s.ids[offset] = id })
			if next = offset + 1; known && earlier != id {
				w.violate("sendfile", "%s sends #%d at offset %d, which had #%d", n.name, id, offset, earlier)
			}
		}
	}
	if errors.Is(err, streamtest.ErrMalformed) {
		w.violate("corrupt", "%s: %v", n.name, err)
	}
	return err
}

// scan begins a pass just before some rounds with faults or commands. It must find nothing, since no fault corrupts
// a file. At the lowest rate, each chunk takes a second.
func scan(p *plan) {
	configured("stream.scan_rate = 64KiB")(p)
	p.plugins = append(p.plugins, "rabbitmq_prometheus")
	for i, left := len(p.rounds)-1, maxRescans; i > 0 && left > 0; i-- {
		if round := &p.rounds[i]; round.fault != nil || len(round.commands) > 0 || i == len(p.rounds)-1 {
			left--
			p.rounds[i-1].after = append(p.rounds[i-1].after, func(r *run) { r.rescan(scanDelay) })
		}
	}
	p.verify = append(p.verify, func(r *run) {
		r.rescan(scanDelay - refillTime)
		r.refill()
		r.await("scan", func() error {
			passes, bytes := r.streamCounter("scan_passes"), r.streamCounter("scan_bytes")
			if int(passes) < len(r.nodes) || bytes == 0 {
				return fmt.Errorf("%.0f passes have verified %.0f bytes", passes, bytes)
			}
			return nil
		})
		r.checkNoCorruption()
	})
}

// rescan restarts the nodes without their bookmarks, because the next pass would otherwise begin after a day.
func (r *run) rescan(wait time.Duration) {
	r.checkNoCorruption()
	defer time.Sleep(wait)
	defer r.begin(faulty)()
	defer r.begin(nodeDown)()
	for _, n := range r.nodes {
		n.Stop()
		if err := os.RemoveAll(filepath.Join(n.Dir(), persistence.ScanFile)); err != nil {
			r.abort("setup", "%v", err)
		}
	}
	start(r.nodes...)
}

// checkNoCorruption also reads the logs, because a restart resets the counters.
func (r *run) checkNoCorruption() {
	if bytes, found := r.streamCounter("scan_bytes"), r.streamCounter("scan_errors"); found > 0 {
		r.violate("scan", "the scan reports %.0f errors in %.0f bytes", found, bytes)
	}
	for _, n := range r.nodes {
		if strings.Contains(n.Output(), "has corrupt or missing messages") {
			r.violate("scan", "%s has logged a corruption", n.name)
		}
	}
}
