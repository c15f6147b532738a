package backup

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/upgrade"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// CorruptError means that a backup is complete, but has data that was corrupt or missing on a node's disk.
type CorruptError struct{ Findings []string }

// maxFindings keeps the error within the last bytes of a download.
const maxFindings = 5

// Error names the first findings and the next step.
func (e *CorruptError) Error() string {
	text := strings.Join(e.Findings[:min(len(e.Findings), maxFindings)], "; ")
	if more := len(e.Findings) - maxFindings; more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return "the backup has corrupt data: " + text + ". Keep the earlier backups, and check the node's disk"
}

// Verify checks one node's backup as a restore does, and also the checksums of all its records. It writes nothing.
func Verify(backup io.Reader) error {
	c := newCheck()
	if err := persistence.Verify(backup, &c.Checker); err != nil {
		return err
	}
	return c.result(nil)
}

// check adds the definitions and the state of streams to the findings of a persistence.Checker.
type check struct {
	persistence.Checker
	files map[uint64]*queue.StreamFiles // by stream ID
}

// flagDetached marks a record of a replica whose attribute begins with the queue's own, as a string.
const flagDetached = 1 << 7

func newCheck() *check {
	c := &check{files: map[uint64]*queue.StreamFiles{}}
	c.OnAttribute = func(id uint64, flags uint8, attr []byte) {
		if size, n := binary.Uvarint(attr); flags&flagDetached != 0 && n > 0 && size <= uint64(len(attr)-n) {
			attr = attr[n:][:size]
		}
		if f := *cmp.Or(c.files[id], &queue.StreamFiles{}); f.Add(attr) {
			c.files[id] = new(f)
		}
	}
	return c
}

// result returns a *CorruptError or nil. running, unless nil, has the streams of the node that the backup is of. They
// are shown their damage, so that a replica is rebuilt, or an operator can accept the loss.
func (c *check) result(running *stream.Stores) error {
	var findings []string
	corruptions, state := c.Corruptions(), meta.New()
	state.Clustered = true // a cluster also stores the bindings of transient and exclusive queues
	for _, entry := range c.Meta {
		if entry.Key[0] == 0 { // the node's own keys
			continue
		}
		err := state.Load(entry.Key, upgrade.Value(entry.Key, entry.Value))
		if err != nil && len(findings)+len(corruptions) == 0 {
			findings = append(findings, fmt.Sprintf("%.300s", err))
		}
	}
	queues := map[uint64]*meta.Queue{}
	for _, q := range state.Queues {
		queues[q.ID] = q
	}
	report := func(id uint64, text string) {
		if q := queues[id]; q != nil {
			text = fmt.Sprintf("queue %.100q in virtual host %.100q (%s)", q.Name, q.VHost, text)
		}
		findings = append(findings, text)
	}
	for _, found := range corruptions {
		report(found.Group, fmt.Sprintf("%s at offset %d: %.200s", found.File, found.Offset, found.Reason))
	}
	for _, id := range slices.Sorted(maps.Keys(queues)) {
		var store *stream.Store
		if running != nil {
			store = running.Find(id)
		}
		lost := c.lost(queues[id], store)
		if len(lost) > 0 {
			report(id, fmt.Sprintf("the stream's files lack the offsets %d to %d", lost[0].First, lost[0].End-1))
		}
		for i := 0; store != nil && i < len(lost); i++ {
			_, _, _ = store.Verify(lost[i].First, lost[i].End, false, new([]byte)) // it reports to its owner
		}
	}
	if len(findings) > 0 {
		return &CorruptError{findings}
	}
	return nil
}

// lost returns the retained offsets of a stream that its files should have, unless an operator has accepted their loss.
// running may be nil.
func (c *check) lost(q *meta.Queue, running *stream.Store) stream.Ranges {
	found, logged := cmp.Or(c.Streams[q.ID], &persistence.CheckedStream{}), cmp.Or(c.files[q.ID], &queue.StreamFiles{})
	expected := found.Claimed
	if len(q.Replicas) == 0 && logged.End > logged.Start { // a replica that is catching up lacks files
		expected = expected.With(stream.Range{First: logged.Start, End: logged.End})
	}
	if running != nil { // only its Raft state tells which files a replica should have
		for _, d := range running.Damage() {
			expected = expected.With(d)
		}
	}
	return expected.Without(found.Intact...).Without(logged.Unneeded...).Without(stream.Range{End: logged.Start})
}
