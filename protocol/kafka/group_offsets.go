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
			results[i].Partition, results[i].ErrorCode = p.Partition, topics.add(t.Topic, p.Partition, p.Offset, p.Metadata)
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

// offsetFetch responds with the offset -1 for a partition that has no offset or does not exist.
func (c *conn) offsetFetch(r *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchResponse {
	var offsets map[uint64]group.Offset
	var unstable map[uint64]int
	coordinator, err := c.coordinator(r.Group)
	if err == nil {
		offsets, unstable, err = coordinator.StableOffsets(c.ctx, r.Group)
	}
	topics, resp, asked := offsetTopics{c: c, err: err}, kmsg.NewPtrOffsetFetchResponse(), r.Topics
	if asked == nil && r.Version >= 2 {
		asked = topics.committedPartitions(offsets)
	}
	type partition struct {
		topic  string
		number int32
	}
	answered := map[partition]bool{} // repeating a partition must not multiply its metadata
	for _, t := range asked {
		results := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, n := range t.Partitions {
			p := kmsg.OffsetFetchResponseTopicPartition{Partition: n, Offset: -1, LeaderEpoch: -1, Metadata: new("")}
			id, code := topics.streamID(t.Topic, n)
			if r.RequireStable && code == codeNone && unstable[id] > 0 {
				code = codeUnstableOffsetCommit
			}
			if o, ok := offsets[id]; ok && code == codeNone {
				key := partition{t.Topic, n}
				if answered[key] {
					continue
				}
				answered[key], p.Offset, p.Metadata = true, o.Offset, &o.Metadata
			} else if code != codeUnknownTopicOrPartition {
				p.ErrorCode = code
			}
			results.Partitions = append(results.Partitions, p)
		}
		resp.Topics = append(resp.Topics, results)
	}
	if topics.err != nil {
		// Version 1 has no field for the error of the group, and some clients do not read that field.
		resp.ErrorCode = groupCode(topics.err)
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				t.Partitions[i].Offset, t.Partitions[i].ErrorCode = -1, resp.ErrorCode
			}
		}
	}
	return resp
}

// committedPartitions returns the partitions that have one of the offsets, and that the user may read.
func (t *offsetTopics) committedPartitions(offsets map[uint64]group.Offset) (all []kmsg.OffsetFetchRequestTopic) {
	names := map[string]bool{}
	for _, o := range offsets {
		names[o.Topic] = true
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		topic := kmsg.OffsetFetchRequestTopic{Topic: name}
		for i, st := range t.find(name).partitions {
			if st == nil || offsets[st.ID()].Topic != name {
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
