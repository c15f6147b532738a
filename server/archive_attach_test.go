package server

import (
	"bytes"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/export"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
)

func (n *archivedNode) listArchives() []*archive.Summary {
	all, err := n.b.Archives.Node().List(n.t.Context(), "cold", export.Sample)
	n.must(err)
	return all
}

// successor archives 40 messages, and replaces the node by an empty one. It returns the ID of the archive.
func (n *archivedNode) successor() (*archivedNode, string) {
	for range 4 {
		n.write(10)
	}
	n.wait(2 * time.Hour)
	n.must(n.stop())
	c := &archivedNode{node: newNode(n.t), store: n.store, published: n.published}
	c.archive = n.archive
	c.restartNode()
	c.declare(c.session(), "s", message.Field{Name: "x-queue-type", Value: "stream"})
	return c, c.listArchives()[0].ID
}

// attach starts a job. The result lets a minute pass, and returns the job's status.
func (n *archivedNode) attach(name, id string, from uint64) (result func() archive.AttachStatus) {
	st, err := n.session().Stream(name, broker.Write)
	n.must(err)
	_, err = st.AttachArchive(n.t.Context(), archive.AttachRequest{Location: archive.Location{Store: "cold", ID: id},
		From: from, To: archive.MaxOffset, UntilEpoch: archive.MaxOffset})
	n.must(err)
	return func() archive.AttachStatus {
		n.wait(time.Minute)
		return n.b.Archives.Node().Attachment(n.t.Context(), st.ID(), stream.Name{}, false)
	}
}

func TestAttachedArchiveIsNeverChanged(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		c, id := n.successor()
		source := c.store.Objects("streams/")
		c.setPolicy(`{"archive":"cold","export":"cold","max-length-bytes":300000}`)
		c.expect("retention refuses", strings.Contains(c.attach("s", id, 0)().Error, "pass --from-offset"))
		c.setPolicy(archivePolicy)
		waiting := c.startReader(c.session(), "s", "")
		c.expect("the job succeeds", c.attach("s", id, 3)().End == 40)
		_, seen, _ := waiting.state()
		c.expect("a waiting consumer gets the messages", seen == 37)
		crashed := c.clone()
		c.must(c.stop())
		c = crashed
		c.start()
		c.restartNode()
		c.expectReadable(37)
		c.write(150)
		c.wait(2 * time.Hour)
		c.restartNode()
		c.expectReadable(187)
		c.expectExportedOnce()
		c.expect("the stream uploads under its own ID", len(c.listArchives()) == 2 && c.status().ExportMissed == 0)
		for _, a := range c.listArchives() {
			c.expect("its manifest names the source", a.ID == id || a.First == 40 && a.Manifest.Attached[0].ID == id)
		}
		c.expect("a restart writes no manifest", len(c.store.Objects("manifests/")) == 2)

		c.setPolicy(`{"archive":"cold","max-length-bytes":100000}`)
		c.wait(2 * time.Hour)
		c.expect("retention forgets the source", c.status().Start > 40 && c.b.Archives.Node().Users()[id] == nil)
		c.must(c.b.VHosts.Delete(c.t.Context(), "/"))
		c.wait(time.Hour)
		c.expect("exactly the source is left", maps.EqualFunc(source, c.store.Objects("streams/"), bytes.Equal) &&
			len(c.store.Objects("manifests/")) == 1)
	})
}

func TestArchiveWithoutAccessToManifests(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"archive":"cold"}`)
		n.store.SetFault(archivetest.OnlyStreams)
		n.write(10)
		n.wait(2 * time.Hour)
		stats := n.b.Archives.Node().Stats
		n.expect("the store works", len(n.store.Objects("streams/")) > 0 && stats().Stores[0].Failure == nil)
		n.must(n.b.VHosts.Delete(n.t.Context(), "/"))
		n.wait(time.Hour)
		n.expect("the deletion completes", len(n.store.Objects("")) == 0 && stats().DeletedStreams == 0)
	})
}

func TestPublishOvertakesAttach(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		c, id := n.successor()
		c.setPolicy(`{"max-age":"1h"}`)
		c.expect("a first job stages all objects", c.attach("s", id, 0)().State == archive.AttachFailed)
		c.setPolicy(`{"max-age":"1Y"}`)
		c.store.SetFault(archivetest.Hang)
		result := c.attach("s", id, 0)
		c.write(1)
		c.store.SetFault(archivetest.None)
		c.expect("the last entry is refused", result().Error == stream.ErrNotEmpty.Error())
		c.restartNode()
		c.expectReadable(1)
	})
}

func TestAttachUnknownObjectsOfAReadOnlyArchive(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		c, _ := n.outdatedCopy()
		before, source, from := c.store.Objects(""), c.listArchives()[0], c.status().ArchivedEnd
		c.declare(c.session(), "t", message.Field{Name: "x-queue-type", Value: "stream"})
		c.expect("the job succeeds", c.attach("t", source.ID, from)().End == source.End && source.End > 32)
		c.expect("the store is unchanged", maps.EqualFunc(before, c.store.Objects(""), bytes.Equal))
		_, err := c.b.Archives.Resume(n.t.Context(), false)
		c.must(err)
		c.write(20)
		c.expect("both streams use the old prefix", len(c.b.Archives.Node().Users()[source.ID]) == 2)
		c.setPolicy(`{"archive":"cold","max-age":"1s"}`)
		c.wait(2 * time.Hour)
		c.expect("the messages outlast the resumed stream's", c.readAll(c.session(), "t", "") == int(source.End-from))
	})
}

func TestAttachedArchiveOutlastsItsStream(t *testing.T) {
	for _, attachesFirst := range []bool{true, false} {
		runArchivedNode(t, func(n *archivedNode) {
			remove := func(name string) {
				done := make(chan error, 1)
				n.session().DeleteQueue(&broker.QueueDelete{Queue: name}, func(_ int, err error) { done <- err })
				n.must(<-done)
			}
			n.write(20)
			source := n.listArchives()[0]
			n.declare(n.session(), "t", message.Field{Name: "x-queue-type", Value: "stream"})
			_, err := n.b.Archives.Suspend(n.t.Context())
			if n.must(err); !attachesFirst {
				remove("s")
				n.expect("the job fails", strings.Contains(n.attach("t", source.ID, 0)().Error, "was deleted"))
				return
			}
			n.expect("the job succeeds", n.attach("t", source.ID, 0)().End == source.End)
			_, err = n.b.Archives.Resume(n.t.Context(), false)
			n.must(err)
			n.wait(time.Minute)
			remove("s")
			n.wait(time.Hour)
			n.expect("the objects stay", len(n.store.Objects("streams/")) == source.Objects)
			remove("t")
			n.wait(time.Hour)
			n.expect("only an operator deletes them", len(n.store.Objects("streams/")) == source.Objects)
		})
	}
}

func TestWaitingJobProtectsItsArchive(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(20)
		source := n.listArchives()[0]
		n.store.SetFault(archivetest.Hang)
		var result func() archive.AttachStatus
		other := strings.Repeat("0", len(source.ID))
		for i, id := range []string{other, other, other, other, source.ID} { // four jobs run at a time
			name := strings.Repeat("t", i+1)
			n.declare(n.session(), name, message.Field{Name: "x-queue-type", Value: "stream"})
			result = n.attach(name, id, 0)
			n.wait(time.Second)
		}
		deleted := make(chan error, 1)
		n.session().DeleteQueue(&broker.QueueDelete{Queue: "s"}, func(_ int, err error) { deleted <- err })
		n.must(<-deleted)
		n.store.SetFault(archivetest.None)
		n.expect("the job succeeds", result().End == source.End)
		n.expect("the objects stay", len(n.store.Objects("streams/")) == source.Objects)
	})
}
