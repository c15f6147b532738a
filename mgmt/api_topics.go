package mgmt

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker"
)

// A topic's response has the maxListedGroups groups with the highest lag, and the samples of the first
// maxChartedGroups.
const (
	maxListedGroups  = 1000
	maxChartedGroups = 5
)

// topicRow is a super stream or a stream, with the statistics of all nodes.
type topicRow struct {
	*broker.TopicView
	c            *request
	known        *topicPart
	groups       []*groupLag // highest lag first
	groupsKnown  bool        // no Kafka coordinator has failed to respond
	availability broker.Availability
	// A partition is missing if it has no stream, and unknown if its leader has not responded.
	missing, unknown int
	reported         int
	sum              streamFigures // of the reported partitions; the retention is that of the first
	mixedRetention   bool
	compacted        bool  // at least one partition has compaction on
	lag              int64 // negative if nothing reads the topic
}

var topicColumns = []column[*topicRow]{
	{"name", func(t *topicRow) any { return t.Name }},
	{"vhost", func(t *topicRow) any { return t.VHost }},
	{"super_stream", func(t *topicRow) any { return t.Super }},
	{"availability", func(t *topicRow) any { return string(t.availability) }},
	{"partition_count", func(t *topicRow) any { return len(t.Partitions) }},
	{"partitions_missing", func(t *topicRow) any { return t.missing }},
	{"partitions_unknown", func(t *topicRow) any { return t.unknown }},
	{"numbering_error", func(t *topicRow) any {
		if t.Misnumbered == nil {
			return nil
		}
		return t.Misnumbered.Error()
	}},
	{"messages", func(t *topicRow) any { return t.ifReported(t.sum.Messages) }},
	{"bytes", func(t *topicRow) any { return t.ifReported(t.sum.Bytes) }},
	{"archived_bytes", func(t *topicRow) any { return t.ifReported(t.sum.ArchivedBytes) }},
	{"publish_rate", func(t *topicRow) any { return t.ifReported(t.sum.In) }},
	{"deliver_rate", func(t *topicRow) any { return t.ifReported(t.sum.Out) }},
	{"consumers", func(t *topicRow) any { return t.ifReported(t.sum.Consumers) }},
	{"retention", func(t *topicRow) any {
		return t.ifReported(object{{"max_age_ms", offsetOrNull(t.sum.Retention.Millis)},
			{"max_bytes", offsetOrNull(t.sum.Retention.Bytes)}, {"mixed", t.mixedRetention},
			{"compacted", t.compacted}})
	}},
	{"group_count", func(t *topicRow) any { return knownOrNull(int64(len(t.groups)), t.groupsKnown) }},
	{"lag", func(t *topicRow) any { return offsetOrNull(t.lag) }},
}

var topicDetails = slices.Concat(topicColumns, []column[*topicRow]{
	{"partitions", func(t *topicRow) any { return t.partitionObjects() }},
	{"groups", func(t *topicRow) any { return t.groupObjects() }},
})

func (t *topicRow) ifReported(v any) any {
	if t.reported == 0 {
		return nil
	}
	return v
}

// topicRows completes this node's part with those of the other nodes.
func (c *request) topicRows(topics []broker.TopicView, own *topicPart) []*topicRow {
	parts := gatherParts(c, own)
	known, groups := mergeTopicParts(parts), map[topicKey][]*groupLag{}
	slices.SortFunc(known.Groups, func(x, y *groupLag) int {
		return cmp.Or(cmp.Compare(y.Lag, x.Lag), cmp.Compare(x.Key.Name, y.Key.Name),
			cmp.Compare(x.Key.Protocol, y.Key.Protocol))
	})
	for _, g := range known.Groups {
		groups[g.Key.Topic] = append(groups[g.Key.Topic], g)
	}
	rows := make([]*topicRow, len(topics))
	for i, t := range pointers(topics) {
		rows[i] = &topicRow{TopicView: t, c: c, known: known, groups: groups[keyOfTopic(t)],
			groupsKnown: parts[c.kafkaCoordinator(t.VHost)] != nil}
		rows[i].summarize()
	}
	return rows
}

// summarize adds up the partitions. The topic's lag is that of its slowest group, or the sum of the lags of each
// partition's slowest consumer if that is higher.
func (t *topicRow) summarize() {
	t.availability, t.lag = broker.Available, -1
	for _, p := range t.Partitions {
		if p.IsMissing() {
			t.missing, t.availability = t.missing+1, broker.Down
			continue
		}
		if a := p.Ref.Health().Availability; a != broker.Available && t.availability != broker.Down {
			t.availability = a
		}
		f := t.known.Streams[p.ID]
		if f == nil {
			t.unknown++
			continue
		}
		s := &t.sum
		if t.reported++; t.reported == 1 {
			s.Retention = f.Retention
		}
		t.mixedRetention = t.mixedRetention || f.Retention != s.Retention
		t.compacted = t.compacted || f.Retention.Compacted
		s.Messages, s.Bytes, s.ArchivedBytes = s.Messages+f.Messages, s.Bytes+f.Bytes, s.ArchivedBytes+f.ArchivedBytes
		s.In, s.Out, s.Consumers = s.In+f.In, s.Out+f.Out, s.Consumers+f.Consumers
		if f.Consumers > 0 {
			t.lag = max(t.lag, 0) + int64(t.known.ReaderLags[p.ID])
		}
	}
	for _, g := range t.groups {
		g.Incomplete = g.Incomplete || t.unknown > 0 && g.Key.Protocol != groupOfKafka
		if g.Partitions > 0 && (g.Lag > 0 || !g.Incomplete) {
			t.lag = max(t.lag, int64(g.Lag))
		}
	}
}

func (t *topicRow) partitionObjects() []object {
	all := []object{}
	var q broker.QueueView
	for n, p := range t.Partitions {
		if p.IsMissing() {
			all = append(all, object{{"partition", n}, {"availability", "missing"}})
			continue
		}
		p.Ref.View(&q)
		health := p.Ref.Health()
		members, online := t.c.broker().Nodes.MembersOf(&q.Queue)
		o := object{{"partition", n}, {"availability", string(health.Availability)}, {"name", p.Stream},
			{"binding_keys", p.BindingKeys}, {"leader", orNull(health.Leader)}, {"members", members}, {"online", online}}
		if f := t.known.Streams[p.ID]; f != nil {
			lag, hasGroups := t.known.GroupLags[p.ID]
			o = append(o, object{{"start_offset", f.Start}, {"end_offset", f.End}, {"messages", f.Messages},
				{"bytes", f.Bytes}, {"publish_rate", f.In}, {"deliver_rate", f.Out}, {"consumers", f.Consumers},
				{"lag", knownOrNull(int64(max(lag, t.known.ReaderLags[p.ID])), hasGroups || f.Consumers > 0)}}...)
		}
		all = append(all, o)
	}
	return all
}

func (t *topicRow) groupObjects() []object {
	all := []object{}
	for i, g := range t.groups[:min(len(t.groups), maxListedGroups)] {
		var samples []object
		if i < maxChartedGroups {
			samples = mergeLagSamples(g, t.known.History)
		}
		all = append(all, object{{"name", g.Key.Name}, {"protocol", g.Key.Protocol}, {"state", orNull(g.State)},
			{"member_count", knownOrNull(int64(g.Members), g.State != "")}, {"partition_count", g.Partitions},
			{"lag", knownOrNull(int64(g.Lag), g.Partitions > 0 && !g.Incomplete)}, {"samples", samples}})
	}
	return all
}

func (c *request) topics() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	topics := c.broker().Views.Topics(c.listScope())
	own := c.localTopicPart(topics, false)
	if c.wantsPart() {
		writePeerResponse(c.w, own)
		return nil
	}
	return respondPage(c, topicColumns, c.topicRows(topics, own))
}

// findTopic returns the topic in the path. As for Kafka clients, a super stream hides a stream of the same name,
// unless the query selects one of them.
func (c *request) findTopic() (broker.TopicView, error) {
	kinds, valid := map[string][]bool{"": {true, false}, "true": {true}, "false": {false}}[c.query.Get("super_stream")]
	if !valid {
		return broker.TopicView{}, badField("super_stream", "must be true or false")
	}
	for _, super := range kinds {
		if t, exists := c.broker().Views.Topic(c.vhost(), c.vars["name"], super); exists {
			return t, nil
		}
	}
	return broker.TopicView{}, notFound()
}

// checkTopicKind refuses a query that selects another topic than a session finds by the name alone.
func (c *request) checkTopicKind() error {
	if !c.query.Has("super_stream") {
		return nil
	}
	t, err := c.findTopic()
	if _, hides := c.broker().Views.Topic(c.vhost(), c.vars["name"], true); err == nil && hides && !t.Super {
		return badRequest(fmt.Sprintf("stream '%s' is not a Kafka topic, because a super stream has the same name; "+
			"configure the stream with a policy", t.Name))
	}
	return err
}

func (c *request) getTopic() error {
	t, err := c.findTopic()
	if err != nil {
		return err
	}
	topics := []broker.TopicView{t}
	own := c.localTopicPart(topics, true)
	if c.wantsPart() {
		writePeerResponse(c.w, own)
		return nil
	}
	return respondRow(c, topicDetails, c.topicRows(topics, own)[0])
}

// growTopic raises the number of a super stream's partitions.
func (c *request) growTopic() error {
	b, err := c.readObjectInVHost()
	if err != nil {
		return err
	}
	if err := c.checkTopicKind(); err != nil {
		return err
	}
	total, err := b.getInt("partitions")
	if err != nil || total < 1 || total > broker.MaxPartitions {
		return badField("partitions", fmt.Sprintf("must be a number from 1 to %d", broker.MaxPartitions))
	}
	err = c.changeTopology(func(s *broker.Session, reply func(error)) {
		reply(s.GrowTopic(c.vars["name"], int(total), false))
	})
	if errors.Is(err, broker.ErrTopicSize) || errors.Is(err, broker.ErrTopicFixedSize) ||
		errors.Is(err, broker.ErrSuperStreamExists) {
		return badRequest(err.Error())
	}
	return c.respondChange(err)
}

// kafkaGroupLag responds with the lag samples of a Kafka group in each topic. Earlier coordinators have the older
// samples.
func (c *request) kafkaGroupLag() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	own := &topicPart{History: c.srv.lags.matching(func(k groupKey) bool {
		return k.Protocol == groupOfKafka && k.Topic.VHost == c.vhost() && k.Name == c.vars["group"]
	})}
	if c.wantsPart() {
		writePeerResponse(c.w, own)
		return nil
	}
	all, rows := mergeTopicParts(gatherParts(c, own)).History, []object{}
	slices.SortFunc(all, func(x, y lagSeries) int { return cmp.Compare(x.Key.Topic.Name, y.Key.Topic.Name) })
	for i, s := range all {
		if i == 0 || all[i-1].Key.Topic.Name != s.Key.Topic.Name {
			rows = append(rows, object{{"topic", s.Key.Topic.Name}, {"samples", mergeLagSamples(&groupLag{Key: s.Key}, all)}})
		}
	}
	return c.respond(rows)
}

// withTopicSpecs adds the OpenAPI descriptions of the endpoints for topics.
func withTopicSpecs(specs map[string]operationSpec) map[string]operationSpec {
	const summary = "name:string vhost:string super_stream:boolean availability:string partition_count:integer " +
		"partitions_missing:integer partitions_unknown:integer messages:integer? bytes:integer? archived_bytes:integer? " +
		"numbering_error:string? " +
		"publish_rate:number? deliver_rate:number? consumers:integer? retention:object? group_count:integer? lag:integer?"
	samples := field{"samples", arraySchema(objectSchema("timestamp:integer sample:integer"))}
	specs["GET streams"] = operationSpec{response: arraySchema(objectSchema(summary))}
	specs["GET streams/{vhost}"] = specs["GET streams"]
	specs["GET streams/{vhost}/{name}"] = operationSpec{query: "super_stream:boolean",
		response: objectSchema(summary,
			field{"partitions", arraySchema(withoutRequired(objectSchema("partition:integer availability:string " +
				"name:string binding_keys:array leader:string? members:array online:array start_offset:integer " +
				"end_offset:integer messages:integer bytes:integer publish_rate:number deliver_rate:number " +
				"consumers:integer lag:integer?")))},
			field{"groups", arraySchema(objectSchema("name:string protocol:string state:string? member_count:integer? "+
				"partition_count:integer lag:integer?", samples))})}
	specs["GET streams/{vhost}/{name}/messages"] = operationSpec{wildcard: true,
		query: "super_stream:boolean before:string* until:time partition:integer limit:integer truncate:integer text:string",
		response: objectSchema("next:string? scanned:integer unavailable:array refused:array",
			field{"items", browsedItemsSchema("partition:integer stream:string stored_at:integer")})}
	specs["PUT streams/{vhost}/{name}/partitions"] = operationSpec{status: "204", query: "super_stream:boolean",
		request: objectSchema("partitions:integer")}
	config := objectSchema("config:object legacy:boolean awaits_compaction:boolean messages:integer")
	setMember(config, "required", list{"config", "legacy", "awaits_compaction"})
	specs["GET streams/{vhost}/{name}/config"] = operationSpec{query: "super_stream:boolean count:boolean", response: config}
	specs["PUT streams/{vhost}/{name}/config"] = operationSpec{status: "204", query: "super_stream:boolean",
		request: objectSchema("config:object")}
	specs["GET kafka/groups/{vhost}/{group}/lag"] = operationSpec{
		response: arraySchema(objectSchema("topic:string", samples))}
	return specs
}
