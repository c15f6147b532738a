package server

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/export"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto"
)

// archivedNode is a standalone node with one stream, which is archived and exported to one store.
type archivedNode struct {
	*node
	store     *archivetest.Store
	published int
}

const archivePolicy = `{"archive":"cold","export":"cold","local-max-length-bytes":100000}`

func runArchivedNode(t *testing.T, f func(n *archivedNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &archivedNode{node: newNode(t), store: archivetest.New()}
		n.archive = archive.Options{Stores: map[string]archive.ObjectStore{"cold": n.store}, Export: export.JSONLines{}}
		n.restartNode()
		n.declare(n.session(), "s", message.Field{Name: "x-queue-type", Value: "stream"},
			message.Field{Name: "x-stream-max-segment-size-bytes", Value: int64(50_000)})
		n.setPolicy(archivePolicy)
		f(n)
	})
}

func (n *archivedNode) must(err error) {
	if n.t.Helper(); err != nil {
		n.t.Fatal(err)
	}
}

func (n *archivedNode) expect(what string, holds bool) {
	if n.t.Helper(); !holds {
		n.t.Fatalf("want: %s; got %+v", what, n.b.Archives.Node().Streams())
	}
}

// wait lets simulated time pass.
func (*archivedNode) wait(d time.Duration) { time.Sleep(d) }

func (n *archivedNode) restartNode() {
	n.must(n.stop())
	n.start()
	n.b.Archives.Node().Start()
}

func (n *archivedNode) setPolicy(definition string) {
	_, err := n.b.Policies.Put(n.t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
		Pattern: "^s$", ApplyTo: "queues", Definition: json.RawMessage(definition)})
	n.must(err)
}

// write publishes messages of 10 kB, and lets a minute pass.
func (n *archivedNode) write(count int) {
	p := n.session().NewPublisher(1, discardReturns{})
	for range count {
		n.publish(p, testMessage{key: "s", size: 10_000})
	}
	p.Flush()
	n.published += count
	n.wait(time.Minute)
}

func (n *archivedNode) status() archive.StreamStatus { return n.b.Archives.Node().Streams()[0] }

func (n *archivedNode) expectReadable(count int) {
	n.t.Helper()
	s := n.session()
	n.expect("the stream counts and delivers its messages", n.ready(s, "s") == count && n.readAll(s, "s", "") == count)
}

func (n *archivedNode) expectExportedOnce() {
	n.t.Helper()
	n.expectExportedExcept(0)
}

func (n *archivedNode) expectExportedExcept(missed uint64) {
	n.t.Helper()
	rows, offsets := 0, map[uint64]bool{}
	for _, data := range n.store.Objects("vhost=") {
		r, err := gzip.NewReader(bytes.NewReader(data))
		n.must(err)
		for d := json.NewDecoder(r); d.More(); rows++ {
			var row struct{ Offset uint64 }
			n.must(d.Decode(&row))
			offsets[row.Offset] = true
		}
	}
	n.expect("each offset is exported once", rows+int(missed) == n.published && len(offsets) == rows)
}

//tier:slow
func TestArchiveOutlivesRestartAndPolicy(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(2002) // more than one object
		n.expect("old messages have left the disk", n.status().LocalStart >= 1990 && n.status().Objects > 1)
		n.wait(time.Hour)
		n.expect("a quiet stream is archived", n.status().ArchivedEnd == 2002)
		n.expectExportedOnce()
		n.setPolicy(`{"max-age":"2h"}`)
		n.restartNode()
		n.expectReadable(2002)
		n.wait(23 * time.Hour)
		n.restartNode()
		n.expectReadable(2002) // retention pauses for a day without the key archive, however often the node restarts
		n.write(10)
		n.wait(time.Hour)
		n.expectReadable(12) // the last two old messages share a segment with new ones
		n.expect("expired objects are deleted", len(n.store.Objects("streams/")) == 1)
	})
}

//tier:slow
func TestFailedUploadsKeepLocalMessages(t *testing.T) {
	for _, fault := range []archivetest.Fault{archivetest.Down, archivetest.Hang, archivetest.LoseAnswer} {
		runArchivedNode(t, func(n *archivedNode) {
			n.store.SetFault(fault)
			n.setPolicy(`{"archive":"cold","local-max-length-bytes":100000}`) // an export would keep them too
			n.write(50)
			n.setPolicy(archivePolicy)
			n.write(50)
			n.expect("all is local, and the status says why", n.status().LocalStart == 0 && len(n.status().Failures) > 0)
			n.restartNode()
			n.store.SetFault(archivetest.None)
			n.wait(2 * time.Hour)
			s := n.status()
			n.expect("no orphan is left", s.LocalStart > 0 && len(n.store.Objects("streams/")) == s.Objects)
			n.expectReadable(100)
			n.expectExportedOnce()
		})
	}
}

func TestReadersWaitForTheArchive(t *testing.T) {
	for _, fault := range []archivetest.Fault{archivetest.Down, archivetest.Hang, archivetest.FlipBit} {
		runArchivedNode(t, func(n *archivedNode) {
			n.write(100)
			n.store.SetFault(fault)
			k := n.startReader(n.session(), "s", "")
			n.wait(time.Minute)
			_, seen, _ := k.state()
			n.expect("the reader waits", seen == 0 && len(n.status().Failures) > 0)
			n.store.SetFault(archivetest.None)
			n.wait(time.Minute)
			_, seen, _ = k.state()
			n.expect("the reader gets everything", seen == 100)
		})
	}
}

func TestStreamConnectionDoesNotWaitForTheArchive(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(2)
		since := uint64(time.Now().UnixMilli())
		n.write(30)
		n.store.SetFault(archivetest.Hang)
		srv := streamproto.New(streamproto.Options{Broker: n.b, Logger: slog.New(slog.DiscardHandler)})
		ours, theirs := net.Pipe()
		srv.ServeConn(theirs)
		defer func() { n.must(errors.Join(ours.Close(), srv.Shutdown(n.t.Context()))) }()
		const subscribe, resolveOffsetSpec, byTime = 0x07, 0x1f, uint16(5)
		c, start := &streamtest.Client{Conn: ours}, time.Now()
		n.must(c.Open("guest", "guest", "/"))
		n.must(c.Call(subscribe, uint8(0), "s", byTime, since, uint16(1)))
		n.must(c.Send(resolveOffsetSpec, uint32(1000), "s", byTime, since))
		n.must(c.Call(streamtest.DeclarePublisher, uint8(0), "", "s"))
		n.must(c.Publish("m"))
		n.expect("the publisher has not waited", time.Since(start) < time.Second)
		n.wait(time.Minute)
		n.store.SetFault(archivetest.None)
		n.wait(2 * time.Minute)
		var clients frontend.Registry
		clients.Add(srv.Acceptor)
		k := clients.Connections()[0].Stream.Consumers[0]
		n.expect("the consumer starts at its timestamp", k.Consumed > 0 && k.Offset+1-k.Consumed == 2)
	})
}

func TestReadFailureEndsWithItsCause(t *testing.T) {
	for _, fault := range []archivetest.Fault{archivetest.Down, archivetest.FlipBit} {
		runArchivedNode(t, func(n *archivedNode) {
			n.write(30)
			n.store.SetFault(fault)
			q, err := n.session().Queue("s", broker.Read)
			n.must(err)
			_, err = q.StreamStore().Read(0, new([]byte))
			n.wait(15 * time.Minute)
			n.expect("the failure outlasts its reader", err != nil && len(n.status().Failures) == 1)
			n.store.SetFault(archivetest.None)
			n.wait(10 * time.Minute)
			n.expect("the failure ends", len(n.status().Failures) == 0 &&
				n.b.Archives.Node().Stats().Stores[0].Failure == nil)
		})
	}
}

func TestExportToAWriteOnceBucket(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.store.SetFault(archivetest.LoseAnswer)
		n.write(20)
		n.store.SetFault(archivetest.WriteOnce)
		n.wait(time.Hour)
		n.expectExportedOnce()
	})
}

func TestDeletedStreamLeavesTombstone(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(100)
		n.store.SetFault(archivetest.Down)
		n.must(n.b.VHosts.Delete(n.t.Context(), "/"))
		n.restartNode()
		n.wait(time.Hour)
		n.expect("the tombstone stays", n.b.Archives.Node().Stats().DeletedStreams == 1)
		n.store.SetFault(archivetest.None)
		n.wait(time.Hour)
		n.expect("only exported files are left", n.b.Archives.Node().Stats().DeletedStreams == 0 &&
			len(n.store.Objects("streams/")) == 0 && len(n.store.Objects("vhost=")) > 0)
	})
}

func TestSuspendedArchiveChangesNothing(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"archive":"cold"}`)
		n.write(100)
		_, err := n.b.Archives.Suspend(n.t.Context())
		n.must(err)
		for key := range n.store.Objects("") { // the original cluster has deleted the stream
			n.must(n.store.Delete(n.t.Context(), key))
		}
		n.restartNode()
		n.setPolicy(archivePolicy)
		n.write(100)
		n.expect("nothing is written or removed", len(n.store.Objects("")) == 0 && n.status().LocalStart == 0)
		_, err = n.b.Archives.Resume(n.t.Context(), false)
		n.must(err)
		n.wait(time.Minute)
		n.expect("local retention continues", n.status().LocalStart > 100)
		n.expectReadable(200)
	})
}

func TestArchiveKeepsEnvelope(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		newNativeClient(n.node).Publish("", "s", EncodeNative())
		newNativeClient(n.node).PublishMQTT("", "s")
		n.published += 2
		n.write(50)
		n.wait(time.Hour)
		n.restartNode()
		n.wait(time.Minute)
		n.expect("the messages have left the disk", n.status().LocalStart > 1)
		newNativeClient(n.node).ExpectOriginal("s", FromFirst)
		newNativeClient(n.node).ExpectMQTT("s", message.Field{Name: "x-stream-offset", Value: int64(1)})
		n.expectExportedOnce()
	})
}
