package metrics

import (
	"strconv"

	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// The metrics of Kafka consumer groups are Leveret extensions. Only a group's coordinator reports them.

const (
	groupMembers, groupMembersHelp = "kafka_group_members", "Members of Kafka consumer groups"
	groupLag, groupLagHelp         = "kafka_group_lag", "Messages after the committed offsets of Kafka consumer groups"
)

func (x *scrape) loadKafkaGroups() []group.View {
	if x.src.KafkaGroups == nil {
		return nil
	}
	return x.src.KafkaGroups(x.includesVHost)
}

// aggregatedKafkaGroups writes the sums over all groups. A node that coordinates none has no samples.
func (x *scrape) aggregatedKafkaGroups() {
	views := x.kafkaGroupViews()
	var members, lag int64
	for i := range views {
		n, _ := views[i].Lag()
		members, lag = members+int64(len(views[i].Members)), lag+n
	}
	for _, m := range []struct {
		name, help string
		value      int64
	}{
		{"kafka_groups", "Kafka consumer groups that this node coordinates", int64(len(views))},
		{groupMembers, groupMembersHelp, members}, {groupLag, groupLagHelp, lag},
	} {
		if x.family(m.name, gauge, m.help); len(views) > 0 {
			x.sample(m.name, "", float64(m.value))
		}
	}
}

var kafkaPartitionMetrics = []struct {
	name, help string
	value      func(*group.Progress) (n int64, known bool)
}{
	{"kafka_group_partition_committed_offset", "Committed offset of a Kafka consumer group in a partition",
		func(p *group.Progress) (int64, bool) { return p.Committed, p.Committed >= 0 }},
	{"kafka_group_partition_lag", "Messages after the committed offset of a Kafka consumer group in a partition",
		(*group.Progress).Lag},
}

// eachKafkaGroup writes the metrics of each group and of its partitions. An unknown value has no sample.
func (x *scrape) eachKafkaGroup() {
	views := x.kafkaGroupViews()
	perGroup := func(name, help string, value func(*group.View) (n int64, known bool)) {
		x.family(name, gauge, help)
		for i := range views {
			if n, known := value(&views[i]); known {
				x.sample(name, label("vhost", views[i].VHost, "group", views[i].Name), float64(n))
			}
		}
	}
	perGroup(groupMembers, groupMembersHelp, func(v *group.View) (int64, bool) { return int64(len(v.Members)), true })
	perGroup("kafka_group_generation", "Generation of a Kafka consumer group, which each rebalance increases",
		func(v *group.View) (int64, bool) { return int64(v.Generation), true })
	perGroup(groupLag, groupLagHelp, (*group.View).Lag)
	for _, m := range kafkaPartitionMetrics {
		x.family(m.name, gauge, m.help)
		for i := range views {
			v := &views[i]
			for j := range v.Partitions {
				p := &v.Partitions[j]
				if n, known := m.value(p); known {
					x.sample(m.name, label("vhost", v.VHost, "group", v.Name, "topic", p.Topic,
						"partition", strconv.Itoa(int(p.Partition))), float64(n))
				}
			}
		}
	}
}
