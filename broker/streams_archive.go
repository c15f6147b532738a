package broker

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
)

// The archive keeps global parameters, which users can neither see nor change. Each stream
// that has objects has an archiveRecord, which becomes its tombstone in the change that deletes it. A
// stream that is merely missing, for example after a salvage, keeps its objects.
const (
	archiveParameterPrefix   = "internal_archive_"
	archiveRecordPrefix      = archiveParameterPrefix + "stream_" // followed by the queue ID
	archiveReadOnlyParameter = archiveParameterPrefix + "read_only"
	archiveResumedParameter  = archiveParameterPrefix + "resumed"   // an archive.Resumption
	archiveAttachedPrefix    = archiveParameterPrefix + "attached_" // followed by an archive ID; see Protect
)

// Archives keeps the metadata of archived streams, and owns this node's archive.
type Archives struct {
	*topology
	opt     *Options
	updates *updater
	nodes   *Nodes

	node     *archive.Node
	restored atomic.Bool // Options.Restored, until Suspend has stored it
}

// archiveRecord says where a stream has objects.
type archiveRecord struct {
	Locations []archive.Location `json:"locations"`
	Deleted   bool               `json:"deleted,omitempty"`
}

func archiveRecordName(id uint64) string { return archiveRecordPrefix + strconv.FormatUint(id, 10) }

// record returns the record of a stream, or the zero value. mu must be held.
func (ar *Archives) record(id uint64) (r archiveRecord) {
	if p := ar.meta.GlobalParameters[archiveRecordName(id)]; p == nil || json.Unmarshal(p.Value, &r) != nil {
		return archiveRecord{}
	}
	return r
}

func (ar *Archives) putRecord(id uint64, r archiveRecord) []meta.Change {
	return ar.meta.PutGlobalParameter(&meta.GlobalParameter{Name: archiveRecordName(id), Value: mustJSON(r)})
}

// leaveTombstone marks the record of a queue that is being deleted, if it has one. mu must be held.
func (ar *Archives) leaveTombstone(q *queueRef) []meta.Change {
	if q.stream == nil {
		return nil
	}
	r := ar.record(q.def.ID)
	if r.Deleted = true; len(r.Locations) == 0 {
		return nil
	}
	r.Locations = slices.DeleteFunc(r.Locations, func(l archive.Location) bool {
		attached := ar.meta.GlobalParameters[archiveAttachedPrefix+l.ID] != nil
		if attached {
			ar.opt.Logger.Warn("the objects of a deleted stream stay, because its archive was attached; delete them "+
				"in the object store when no stream uses them", "store", l.Store, "prefix", l.Prefix())
		}
		return attached
	})
	if len(r.Locations) == 0 {
		return ar.meta.DeleteGlobalParameter(archiveRecordName(q.def.ID))
	}
	return ar.putRecord(q.def.ID, r)
}

// abandon makes the objects of streams outlast their deletion. The disk of a removed node may
// still be recovered, and its streams then need their objects.
func (ar *Archives) abandon(ctx context.Context, qs []*queueRef) error {
	return ar.updates.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, q := range qs {
			if r := ar.record(q.def.ID); len(r.Locations) > 0 && !r.Deleted {
				cs = append(cs, ar.meta.DeleteGlobalParameter(archiveRecordName(q.def.ID))...)
				for _, l := range r.Locations {
					ar.opt.Logger.Warn("the archived objects of a stream on a removed node stay in the object store; "+
						"delete them there unless you recover the node's data",
						"vhost", q.def.VHost, "stream", q.def.Name, "store", l.Store, "prefix", l.Prefix())
				}
			}
		}
		return cs, nil
	})
}

// Node returns this node's archive. It is never nil.
func (ar *Archives) Node() *archive.Node { return ar.node }

// Suspend makes the archive read-only for the whole cluster, if the cluster may use it, until
// Archives.Resume. A node calls it if it has started with Options.Restored. It reports whether the archive
// is now read-only.
func (ar *Archives) Suspend(ctx context.Context) (suspended bool, err error) {
	suspended, err = administerResult(ctx, ar.updates, func() ([]meta.Change, bool, error) {
		inUse := len(ar.opt.Archive.Stores) > 0
		for name := range ar.meta.GlobalParameters {
			inUse = inUse || strings.HasPrefix(name, archiveParameterPrefix)
		}
		if !inUse {
			return nil, false, nil
		}
		return ar.putReadOnly(), true, nil
	})
	if err == nil {
		ar.restored.Store(false)
	}
	return suspended, err
}

func (ar *Archives) putReadOnly() []meta.Change {
	return ar.meta.PutGlobalParameter(&meta.GlobalParameter{Name: archiveReadOnlyParameter, Value: mustJSON(true)})
}

// resumed implements archive.Metadata.Resumed. mu must be held.
func (ar *Archives) resumed() (token archive.Resumption) {
	if p := ar.meta.GlobalParameters[archiveResumedParameter]; p != nil {
		_ = json.Unmarshal(p.Value, &token) // only Archives.Resume writes it
	}
	return token
}

// Resume ends the read-only mode of the archive for the whole cluster. Objects that only a copy of
// the cluster knows stay unless deleteUnknown is set. It reports whether the archive was read-only.
func (ar *Archives) Resume(ctx context.Context, deleteUnknown bool) (resumed bool, err error) {
	resumed, err = administerResult(ctx, ar.updates, func() ([]meta.Change, bool, error) {
		if ar.meta.GlobalParameters[archiveReadOnlyParameter] == nil && !ar.restored.Load() {
			return nil, false, nil
		}
		var cs []meta.Change
		if !deleteUnknown {
			cs = archiveMetadata{ar}.dropRecords()
		}
		token := &meta.GlobalParameter{Name: archiveResumedParameter,
			Value: mustJSON(archive.NewResumption(deleteUnknown))}
		cs = append(cs, ar.meta.PutGlobalParameter(token)...)
		return append(cs, ar.meta.DeleteGlobalParameter(archiveReadOnlyParameter)...), true, nil
	})
	if err == nil {
		ar.restored.Store(false)
	}
	return resumed, err
}

// AttachArchive starts to attach an archive, if this node hosts or leads the stream; see archive.Node.Attach.
func (st *Stream) AttachArchive(ctx context.Context, r archive.AttachRequest) (status archive.AttachStatus, _ error) {
	session, err := st.ConnectLocal(ctx, noEvents{})
	if err != nil {
		return status, err
	}
	defer session.Close()
	if err := session.OpenArchive(); err != nil {
		return status, err
	}
	return st.b.Archives.node.Attach(st.id, stream.Name{VHost: st.session.vhost.name, Stream: st.name}, r)
}

// archiveMetadata implements archive.Metadata.
type archiveMetadata struct{ ar *Archives }

// recordIDs returns the queue IDs that have an archiveRecord, in ascending order. mu must be held.
func (m archiveMetadata) recordIDs() (ids []uint64) {
	for name := range m.ar.meta.GlobalParameters {
		if text, isRecord := strings.CutPrefix(name, archiveRecordPrefix); isRecord {
			if id, err := strconv.ParseUint(text, 10, 64); err == nil {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// dropRecords deletes all records and tombstones; see archive.NewResumption. mu must be held.
func (m archiveMetadata) dropRecords() (cs []meta.Change) {
	for _, id := range m.recordIDs() {
		if r := m.ar.record(id); r.Deleted {
			for _, l := range r.Locations {
				m.ar.opt.Logger.Warn("the objects of a deleted stream stay, because a copy may have added to them; "+
					"delete them in the object store unless you need them", "store", l.Store, "prefix", l.Prefix())
			}
		}
		cs = append(cs, m.ar.meta.DeleteGlobalParameter(archiveRecordName(id))...)
	}
	return cs
}

// exists implements Exists. mu must be held.
func (m archiveMetadata) exists(id uint64) bool {
	identity := m.ar.streams[id]
	if identity == nil {
		return false
	}
	q := identity.ref.Load()
	return q.vhost.queues[q.def.Name] == q
}

func (m archiveMetadata) Exists(id uint64) bool {
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	return m.exists(id)
}

func (m archiveMetadata) OperatorLimit(id uint64) *int64 {
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	if !m.exists(id) {
		return nil
	}
	if applied := m.ar.streams[id].ref.Load().applied; applied != nil && applied.operator != nil {
		if limit, ok := applied.operator.values["max-length-bytes"].(int64); ok && limit >= 0 {
			return &limit
		}
	}
	return nil
}

func (m archiveMetadata) Describe(id uint64) (archive.Manifest, bool) {
	d := archive.Manifest{Cluster: m.ar.nodes.ClusterName()}
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	if !m.exists(id) {
		return d, false
	}
	q := m.ar.streams[id].ref.Load()
	d.VHost, d.Stream, d.Arguments = q.def.VHost, q.def.Name, message.AppendJSON(nil, q.def.Arguments)
	for _, bd := range m.ar.meta.BindingsTo(meta.Name{VHost: d.VHost, Name: d.Stream}, false) {
		x, n := q.vhost.exchanges[bd.Source], partitionOrder(bd)
		if x != nil && isSuperStream(x) && n < MaxPartitions && (d.Partition == nil || bd.Source < d.SuperStream) {
			d.SuperStream, d.Partition = bd.Source, &n
		}
	}
	return d, true
}

func (m archiveMetadata) ReadOnly() bool {
	if m.ar.restored.Load() { // first, because Archives.Suspend clears it last
		return true
	}
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	return m.ar.meta.GlobalParameters[archiveReadOnlyParameter] != nil
}

func (m archiveMetadata) Suspend(ctx context.Context, resumed archive.Resumption) error {
	return m.ar.updates.administer(ctx, func() ([]meta.Change, error) {
		if m.ar.resumed() != resumed {
			return nil, nil
		}
		return m.ar.putReadOnly(), nil
	})
}

func (m archiveMetadata) Resumed() archive.Resumption {
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	return m.ar.resumed()
}

func (m archiveMetadata) Identity() string {
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	cluster, node := originOf(m.ar.meta).names(m.ar.opt.NodeName)
	return cluster + "\x00" + node
}

func (m archiveMetadata) UsesStore(name string) bool {
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	return slices.ContainsFunc(m.recordIDs(), func(id uint64) bool {
		return slices.ContainsFunc(m.ar.record(id).Locations, func(l archive.Location) bool { return l.Store == name })
	})
}

// Register commits a change even if the record has the location, because that may not be committed.
func (m archiveMetadata) Register(ctx context.Context, id uint64, l archive.Location) error {
	return m.ar.updates.administer(ctx, func() ([]meta.Change, error) {
		if !m.exists(id) {
			return nil, stream.ErrDeleted
		}
		r := m.ar.record(id)
		if !slices.Contains(r.Locations, l) {
			r.Locations = append(r.Locations, l)
		}
		return m.ar.putRecord(id, r), nil
	})
}

// Protect ignores stores, because two names may refer to one bucket.
func (m archiveMetadata) Protect(ctx context.Context, source string) error {
	isSource := func(l archive.Location) bool { return l.ID == source }
	return m.ar.updates.administer(ctx, func() ([]meta.Change, error) {
		for _, id := range m.recordIDs() {
			if r := m.ar.record(id); r.Deleted && slices.ContainsFunc(r.Locations, isSource) {
				return nil, errors.New("the archive's stream was deleted, so this cluster is deleting its objects; " +
					"to keep them, copy them below another ID, and attach that ID")
			}
		}
		mark := &meta.GlobalParameter{Name: archiveAttachedPrefix + source, Value: mustJSON(true)}
		return m.ar.meta.PutGlobalParameter(mark), nil
	})
}

func (m archiveMetadata) Tombstones() (ids []uint64, responsible bool) {
	responsible, _ = m.ar.nodes.MetadataRole()
	m.ar.mu.RLock()
	defer m.ar.mu.RUnlock()
	return slices.DeleteFunc(m.recordIDs(), func(id uint64) bool { return !m.ar.record(id).Deleted }), responsible
}

// ConfirmTombstone commits the tombstone again. Until then, the deletion could be rolled back.
func (m archiveMetadata) ConfirmTombstone(ctx context.Context, id uint64) ([]archive.Location, error) {
	return administerResult(ctx, m.ar.updates, func() ([]meta.Change, []archive.Location, error) {
		r := m.ar.record(id)
		if !r.Deleted {
			return nil, nil, errors.New("the deletion of the stream was rolled back")
		}
		return m.ar.putRecord(id, r), r.Locations, nil
	})
}

func (m archiveMetadata) DropTombstone(ctx context.Context, id uint64) error {
	return m.ar.updates.administer(ctx, func() ([]meta.Change, error) {
		return m.ar.meta.DeleteGlobalParameter(archiveRecordName(id)), nil
	})
}
