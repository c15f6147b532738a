package kafka

import (
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// offsetTopics looks up the topics of one request to a coordinator, each of them once.
type offsetTopics struct {
	c       *conn
	known   map[string]offsetTopic
	writes  bool           // the partitions need the write permission instead of the read permission
	offsets []group.Offset // see add
	// err fails the whole request, because a lookup could not tell whether its topic exists.
	err error
}

type offsetTopic struct {
	partitions []*broker.Stream
	code       int16
}

func (t *offsetTopics) find(name string) offsetTopic {
	found, ok := t.known[name]
	if ok || t.err != nil {
		return found
	}
	topic, err := t.c.findTopic(name, anyAccess)
	switch found.code = codeOf(err); found.code {
	case codeNone:
		found.partitions = topic.Partitions
	case codeInvalidTopicException:
		found.code = codeUnknownTopicOrPartition
	case codeUnknownTopicOrPartition, codeTopicAuthorizationFailed:
	default:
		t.err = errorf(codeCoordinatorLoadInProgress, "%v", err)
	}
	if t.known == nil {
		t.known = map[string]offsetTopic{}
	}
	t.known[name] = found
	return found
}

// streamID returns the ID of a partition that the user may use.
func (t *offsetTopics) streamID(topic string, partition int32) (id uint64, code int16) {
	found := t.find(topic)
	st := streamAt(found.partitions, partition)
	if st == nil && found.partitions != nil && t.err == nil { // this node may not know a new partition yet
		if again, err := t.c.catchUp(); err != nil {
			t.err = errorf(codeCoordinatorLoadInProgress, "%v", err)
		} else if again {
			clear(t.known)
			return t.streamID(topic, partition)
		}
	}
	if st == nil {
		return 0, cmp.Or(found.code, codeUnknownTopicOrPartition)
	}
	access := broker.Read
	if t.writes {
		access = broker.Write
	}
	if t.err = cmp.Or(t.err, t.c.ctx.Err()); t.err != nil || st.CheckAccess(access) != nil {
		return 0, codeTopicAuthorizationFailed
	}
	return st.ID(), codeNone
}

// add adds an offset to those that the request commits, or returns the code that refuses it.
func (t *offsetTopics) add(topic string, partition int32, offset int64, metadata *string) int16 {
	id, code := t.streamID(topic, partition)
	if code == codeNone && len(stringOf(metadata)) > group.MaxMetadataBytes {
		return codeOffsetMetadataTooLarge
	}
	if code == codeNone {
		t.offsets = append(t.offsets, group.Offset{Stream: id, Topic: topic, Partition: partition, Offset: offset,
			Metadata: stringOf(metadata)})
	}
	return code
}

// offsetCommit ignores the retention time of versions 2 to 4, which Kafka has deprecated.
func (c *conn) offsetCommit(r *kmsg.OffsetCommitRequest) *kmsg.OffsetCommitResponse {
	coordinator, err := c.coordinator(r.Group)
	topics, resp := offsetTopics{c: c, err: err}, kmsg.NewPtrOffsetCommitResponse()
	for _, t := range r.Topics {
		results := make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
		for i, p := range t.Partitions {
			results[i].Partition = p.Partition
			results[i].ErrorCode = topics.add(t.Topic, p.Partition, p.Offset, p.Metadata)
		}
		resp.Topics = append(resp.Topics, kmsg.OffsetCommitResponseTopic{Topic: t.Topic, Partitions: results})
	}
	if err = topics.err; err == nil {
		err = coordinator.Commit(c.ctx, identity(r.Group, r.MemberID, r.InstanceID, r.Generation), topics.offsets)
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; p.ErrorCode == codeNone || topics.err != nil {
				p.ErrorCode = groupCode(err)
			}
		}
	}
	return resp
}

// offsetDelete needs the same permissions as a commit.
func (c *conn) offsetDelete(r *kmsg.OffsetDeleteRequest) *kmsg.OffsetDeleteResponse {
	coordinator, err := c.coordinator(r.Group)
	topics, resp := offsetTopics{c: c, err: err}, kmsg.NewPtrOffsetDeleteResponse()
	var codes []*int16 // one for each of topics.offsets
	for _, t := range r.Topics {
		results := make([]kmsg.OffsetDeleteResponseTopicPartition, len(t.Partitions))
		for i, p := range t.Partitions {
			results[i].Partition, results[i].ErrorCode = p.Partition, topics.add(t.Topic, p.Partition, -1, nil)
			if results[i].ErrorCode == codeNone {
				codes = append(codes, &results[i].ErrorCode)
			}
		}
		resp.Topics = append(resp.Topics, kmsg.OffsetDeleteResponseTopic{Topic: t.Topic, Partitions: results})
	}
	var inUse map[uint64]bool
	if err = topics.err; err == nil {
		inUse, err = coordinator.DeleteOffsets(c.ctx, r.Group, topics.offsets)
	}
	if err != nil {
		return &kmsg.OffsetDeleteResponse{ErrorCode: groupCode(err)}
	}
	deleted := map[string]int{} // partitions by topic
	for i, o := range topics.offsets {
		if inUse[o.Stream] {
			*codes[i] = codeGroupSubscribedToTopic
		} else {
			deleted[o.Topic]++
		}
	}
	for topic, n := range deleted {
		c.session.Audit(broker.OffsetsDeleted, topic, broker.Uncounted, "group", r.Group, "partitions", n)
	}
	return resp
}

// offsetFetch ignores the member of version 9, which only the groups of KIP-848 check.
func (c *conn) offsetFetch(r *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchResponse {
	if r.Version >= 8 {
		return &kmsg.OffsetFetchResponse{Groups: c.fetchOffsets(r.Groups, r.RequireStable)}
	}
	asked := kmsg.OffsetFetchRequestGroup{Group: r.Group}
	if r.Topics != nil || r.Version < 2 { // nil asks for all offsets
		asked.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(r.Topics))
	}
	for i, t := range r.Topics {
		asked.Topics[i].Topic, asked.Topics[i].Partitions = t.Topic, t.Partitions
	}
	g := c.fetchOffsets([]kmsg.OffsetFetchRequestGroup{asked}, r.RequireStable)[0]
	resp := &kmsg.OffsetFetchResponse{ErrorCode: g.ErrorCode}
	for _, t := range g.Topics {
		results := make([]kmsg.OffsetFetchResponseTopicPartition, len(t.Partitions))
		for i, p := range t.Partitions {
			results[i] = kmsg.OffsetFetchResponseTopicPartition(p)
		}
		resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{Topic: t.Topic, Partitions: results})
	}
	return resp
}

// fetchOffsets responds once for each group. All groups share one barrier.
func (c *conn) fetchOffsets(
	groups []kmsg.OffsetFetchRequestGroup, requireStable bool,
) (all []kmsg.OffsetFetchResponseGroup) {
	coordinator, err := c.srv.opt.Groups.Coordinator(c.ctx, c.vhost)
	topics, answered, hasRead := offsetTopics{c: c}, map[string]bool{}, false
	for _, g := range groups {
		if answered[g.Group] {
			continue
		}
		answered[g.Group] = true
		var offsets map[uint64]group.Offset
		var unstable map[uint64]group.Staged
		if topics.err = cmp.Or(c.checkGroupAccess(g.Group), err); topics.err == nil {
			offsets, unstable = coordinator.PeekOffsets(g.Group)
			hasRead = true
		}
		if !requireStable {
			unstable = nil
		}
		if g.Topics == nil {
			g.Topics = topics.usedPartitions(offsets, unstable)
		}
		results := topics.lookUp(g.Topics, offsets, unstable)
		all = append(all, kmsg.OffsetFetchResponseGroup{Group: g.Group, Topics: results,
			ErrorCode: groupCode(topics.err)})
		if topics.err != nil {
			clear(topics.known) // a failed lookup must fail the next group too
		}
	}
	if hasRead {
		err = coordinator.Barrier().Wait(c.ctx)
	}
	for i := range all {
		if code := cmp.Or(all[i].ErrorCode, groupCode(err)); code != codeNone {
			refuseOffsets(&all[i], code)
		}
	}
	return all
}

// refuseOffsets repeats the code in each partition. Version 1 has no field for the error of the group, and some clients
// do not read that field.
func refuseOffsets(g *kmsg.OffsetFetchResponseGroup, code int16) {
	g.ErrorCode = code
	for _, t := range g.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			p.Offset, p.Metadata, p.ErrorCode = -1, new(""), code
		}
	}
}

// lookUp returns the offset -1 for a partition that has no offset or does not exist.
func (t *offsetTopics) lookUp(
	asked []kmsg.OffsetFetchRequestGroupTopic, offsets map[uint64]group.Offset, unstable map[uint64]group.Staged,
) (all []kmsg.OffsetFetchResponseGroupTopic) {
	type partition struct {
		topic  string
		number int32
	}
	answered := map[partition]bool{} // repeating a partition must not multiply its metadata
	for _, topic := range asked {
		results := kmsg.OffsetFetchResponseGroupTopic{Topic: topic.Topic}
		for _, n := range topic.Partitions {
			p := kmsg.OffsetFetchResponseGroupTopicPartition{Partition: n, Offset: -1, LeaderEpoch: -1,
				Metadata: new("")}
			id, code := t.streamID(topic.Topic, n)
			if _, staged := unstable[id]; staged && code == codeNone {
				code = codeUnstableOffsetCommit
			}
			if o, ok := offsets[id]; ok && code == codeNone {
				key := partition{topic.Topic, n}
				if answered[key] {
					continue
				}
				answered[key], p.Offset, p.Metadata = true, o.Offset, &o.Metadata
			} else if code != codeUnknownTopicOrPartition {
				p.ErrorCode = code
			}
			results.Partitions = append(results.Partitions, p)
		}
		all = append(all, results)
	}
	return all
}

// usedPartitions returns the partitions that have a committed or staged offset, and that the user may read.
func (t *offsetTopics) usedPartitions(
	offsets map[uint64]group.Offset, unstable map[uint64]group.Staged,
) (all []kmsg.OffsetFetchRequestGroupTopic) {
	names := map[string]bool{}
	for _, o := range offsets {
		names[o.Topic] = true
	}
	for _, s := range unstable {
		names[s.Topic] = true
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		topic := kmsg.OffsetFetchRequestGroupTopic{Topic: name}
		for i, st := range t.find(name).partitions {
			if st == nil || offsets[st.ID()].Topic != name && unstable[st.ID()].Topic != name {
				continue
			}
			if _, code := t.streamID(name, int32(i)); code == codeNone {
				topic.Partitions = append(topic.Partitions, int32(i))
			}
		}
		if len(topic.Partitions) > 0 {
			all = append(all, topic)
		}
	}
	return all
}
