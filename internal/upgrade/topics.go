package upgrade

import (
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// Up to data format 7, the configuration of a Kafka topic was an argument of its exchange. Only the limits on age and
// size applied, and all but max.message.bytes were arguments of the partitions too. A change under format 8 gave such a
// topic's partitions the configuration, but could leave cleanup.policy=compact without effect. Each partition now gets
// a configuration that says what it has done so far. The exchange keeps its argument, which nothing else reads.

func migratePartition(p *pass, q *meta.Queue) {
	for _, bd := range p.state.BindingsTo(meta.Name{VHost: q.VHost, Name: q.Name}, false) {
		if find(p, bd) != nil {
			migrateBoundPartition(p, bd)
		}
	}
}

// migrateBoundPartition also runs for each new binding, because a binding is what makes a stream a partition.
func migrateBoundPartition(p *pass, bd *meta.Binding) {
	x := find(p, &meta.Exchange{VHost: bd.VHost, Name: bd.Source})
	if x == nil || bd.ToExchange || !hasTopicConfig(x) {
		return
	}
	old := find(p, &meta.Queue{VHost: bd.VHost, Name: bd.Dest})
	if old == nil {
		return
	}
	if args, removed := PartitionArguments(x, old); args != nil {
		q := *old
		q.Arguments = args
		p.put(&q, "upgraded the configuration of a Kafka partition; set the removed keys again if you need them",
			"vhost", q.VHost, "topic", x.Name, "stream", q.Name, "removed", strings.Join(removed, ","))
	}
}

func hasTopicConfig(x *meta.Exchange) bool {
	marked, _ := x.Arguments.Get("x-super-stream")
	return (marked == true || marked == "true") && topicconfig.Read(x.Arguments) != nil
}

// PartitionArguments returns the new arguments of a queue that is bound to x, and the configuration keys that it loses.
// args is nil if the queue needs no change.
func PartitionArguments(x *meta.Exchange, q *meta.Queue) (args message.Table, removed []string) {
	if kind, _ := q.Arguments.Get("x-queue-type"); kind != "stream" || !hasTopicConfig(x) {
		return nil, nil
	}
	source, config := q.Arguments, topicconfig.Read(q.Arguments)
	compacts, _ := q.Arguments.Get("x-" + queue.CompactionKey)
	isInherited := config == nil
	if isInherited {
		source, config = x.Arguments, topicconfig.Read(x.Arguments)
	} else if !config.Compacts() || compacts == true {
		return nil, nil
	}
	stored, _ := source.Get(topicconfig.Argument)
	entries := message.Table{}
	for _, f := range stored.(message.Table) { // as topicconfig.Read has found
		_, isValid := config[f.Name]
		if isInherited && (!isValid || strings.HasPrefix(f.Name, "message.timestamp.")) ||
			!isInEffect(config, f.Name, q.Arguments) {
			removed = append(removed, f.Name)
		} else {
			entries = append(entries, f)
		}
	}
	args = without(q.Arguments, message.Array{topicconfig.Argument})
	age := ageArgument(args, "x-max-age")
	if isInherited && age > 0 && config.Number(topicconfig.RetentionMs) >= 0 &&
		!slices.Contains(removed, topicconfig.RetentionMs) {
		entries = append(entries, message.Field{Name: topicconfig.ByArrival, Value: "true"})
		// The default of segment.ms was stored, and now follows from retention.ms.
		if config[topicconfig.SegmentMs] == "" &&
			ageArgument(args, "x-"+segmentAgeKey) == min(age, topicconfig.MaxDefaultSegmentAge) {
			args = without(args, message.Array{"x-" + segmentAgeKey})
		}
	}
	return append(args, message.Field{Name: topicconfig.Argument, Value: entries}), removed
}

// isInEffect is false for a key that deletes records, unless the partition does so already. Otherwise the next change
// of any key would start that.
func isInEffect(config topicconfig.Config, key string, args message.Table) bool {
	switch key {
	case topicconfig.CleanupPolicy:
		return !config.Compacts()
	case topicconfig.RetentionMs:
		return config.Number(key) < 0 || topicconfig.Age(config.Number(key)) == ageArgument(args, "x-max-age")
	case topicconfig.RetentionBytes:
		limit, _ := args.Get("x-max-length-bytes")
		return config.Number(key) < 0 || limit == config.Number(key)
	}
	return true
}

// ageArgument returns the value of an argument such as x-max-age, or 0.
func ageArgument(args message.Table, name string) time.Duration {
	v, _ := args.Get(name)
	text, _ := v.(string)
	age, _ := units.ParseAge(text)
	return age
}
