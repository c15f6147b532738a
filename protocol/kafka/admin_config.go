package kafka

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// This file describes the configuration of topics and nodes.

func configAPIs() []api {
	return []api{
		newAPI(0, 7, (*conn).createTopics),
		newAPI(0, 3, (*conn).createPartitions),
		newAPI(0, 4, (*conn).describeConfigs),
		newAPI(0, 2, (*conn).deleteRecords),
		newAPI(0, 2, (*conn).alterConfigs),
		newAPI(0, 1, (*conn).incrementalAlterConfigs),
	}
}

// configEntry is a configuration key with its value, and where that comes from.
type configEntry struct {
	name, text string
	kind       topicconfig.Type
	source     kmsg.ConfigSource
}

func decimal[N int | int64 | uint64](n N) string { return strconv.FormatInt(int64(n), 10) }

// describeConfigs lists a repeated resource once, so that a request cannot multiply its response.
func (c *conn) describeConfigs(r *kmsg.DescribeConfigsRequest) *kmsg.DescribeConfigsResponse {
	resp, seen := kmsg.NewPtrDescribeConfigsResponse(), map[configResource]bool{}
	for _, asked := range r.Resources {
		key := configResource{asked.ResourceType, asked.ResourceName}
		if seen[key] {
			continue
		}
		seen[key] = true
		values, err := c.configOf(key.kind, key.name)
		result := kmsg.DescribeConfigsResponseResource{ResourceType: key.kind, ResourceName: key.name,
			ErrorCode: codeOf(err), ErrorMessage: messageOf(err)}
		for _, v := range values {
			if len(asked.ConfigNames) > 0 && !slices.Contains(asked.ConfigNames, v.name) {
				continue
			}
			entry := kmsg.DescribeConfigsResponseResourceConfig{Name: v.name, Value: &v.text, Source: v.source,
				ReadOnly: key.kind == kmsg.ConfigResourceTypeBroker, ConfigType: kmsg.ConfigType(v.kind),
				IsDefault: v.source == kmsg.ConfigSourceDefaultConfig}
			if r.IncludeSynonyms {
				entry.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{
					{Name: v.name, Value: &v.text, Source: v.source}}
			}
			result.Configs = append(result.Configs, entry)
		}
		resp.Resources = append(resp.Resources, result)
	}
	return resp
}

func (c *conn) configOf(kind kmsg.ConfigResourceType, name string) ([]configEntry, error) {
	switch own := decimal(c.srv.opt.Broker.Nodes.LocalID()); {
	case kind == kmsg.ConfigResourceTypeTopic:
		if _, err := c.findTopic(name, anyAccess); err != nil {
			return nil, err
		}
		t, err := c.session.TopicSettings(name)
		if err != nil {
			return nil, err
		}
		return c.describeTopicConfig(t), nil
	case kind != kmsg.ConfigResourceTypeBroker:
		return nil, errorf(codeInvalidRequest, "only topics and brokers have a configuration")
	case name == "": // asks for the defaults that were set for all brokers at run time
		return nil, nil
	case name != own:
		return nil, errorf(codeInvalidRequest, "this is broker %s; ask each broker for its own configuration", own)
	}
	return c.describeBrokerConfig(), nil
}

// describeTopicConfig returns all keys of a topic. Tools write back the keys that are not defaults, so the value
// of a policy appears only as the default of a key that is not set.
func (c *conn) describeTopicConfig(t broker.TopicSettings) []configEntry {
	limits, overrides := t.Settings.StreamLimits(), overriddenKeys(t, &t.Declared)
	defaults := overriddenKeys(t, &t.Settings)
	entries := make([]configEntry, len(topicconfig.Keys))
	for i, k := range topicconfig.Keys {
		e := configEntry{k.Name, k.Default, k.Type, kmsg.ConfigSourceDefaultConfig}
		switch given, isSet := t.Config[k.Name]; {
		case isSet || overrides[k.Name] != "":
			e.text, e.source = cmp.Or(overrides[k.Name], given), kmsg.ConfigSourceDynamicTopicConfig
		case defaults[k.Name] != "":
			e.text = defaults[k.Name]
		case k.Name == topicconfig.TimestampAfter && t.Settings.Topic != nil:
			e.text = decimal(t.Settings.Topic.MaxLead)
		case k.Name == topicconfig.MaxBatchBytes:
			e.text = c.maxMessageBytes()
		case k.Name == topicconfig.MinInSync:
			e.text = decimal(topicconfig.Majority(t.Replicas))
		case k.Name == topicconfig.SegmentBytes:
			e.text = decimal(limits.SegmentBytes)
		case k.Name == topicconfig.SegmentMs && limits.SegmentAge > 0:
			e.text = decimal(limits.SegmentAge.Milliseconds())
		}
		entries[i] = e
	}
	return entries
}

// overriddenKeys returns the settings in s that do not follow from the topic's configuration.
func overriddenKeys(t broker.TopicSettings, s *queue.Settings) map[string]string {
	values := map[string]string{}
	number := func(key string, n int64) {
		if n != t.Config.Number(key) {
			values[key] = decimal(n)
		}
	}
	age := func(key string, d time.Duration) {
		if given := t.Config.Number(key); d > 0 && (given < 0 || topicconfig.Age(given) != d) {
			values[key] = decimal(d.Milliseconds())
		}
	}
	age(topicconfig.RetentionMs, s.MaxAge)
	age(topicconfig.SegmentMs, s.SegmentAge)
	if s.MaxLengthBytes != nil {
		number(topicconfig.RetentionBytes, *s.MaxLengthBytes)
	}
	if s.SegmentBytes != nil && *s.SegmentBytes > 0 {
		number(topicconfig.SegmentBytes, min(*s.SegmentBytes, math.MaxInt32))
	}
	if s.Compaction == nil {
		return values
	}
	if !t.Config.Compacts() {
		values[topicconfig.CleanupPolicy] = "compact,delete"
	}
	for key, ms := range map[string]int64{ // a policy applies only to the keys that are not set
		topicconfig.MinCompactionLag:   s.Compaction.MinLag.Milliseconds(),
		topicconfig.MaxCompactionLag:   cmp.Or(s.Compaction.MaxLag.Milliseconds(), math.MaxInt64),
		topicconfig.TombstoneRetention: s.Compaction.TombstoneRetention.Milliseconds(),
	} {
		if t.Config[key] == "" {
			number(key, ms)
		}
	}
	if percent := s.Compaction.DirtyPercent; t.Config[topicconfig.DirtyRatio] == "" && percent != 50 {
		values[topicconfig.DirtyRatio] = strconv.FormatFloat(float64(percent)/100, 'f', -1, 64)
	}
	return values
}

func (c *conn) maxMessageBytes() string {
	return decimal(min(int64(c.srv.opt.Broker.MaxMessageSize()), maxProduceRequest))
}

// describeBrokerConfig returns the keys of a Kafka broker from which tools learn the defaults of topics.
func (c *conn) describeBrokerConfig() []configEntry {
	const static, fixed = kmsg.ConfigSourceStaticBrokerConfig, kmsg.ConfigSourceDefaultConfig
	o, replicas := &c.srv.opt, min(c.clusterSize(), broker.DefaultStreamReplicas)
	return []configEntry{
		{"auto.create.topics.enable", strconv.FormatBool(o.AutoCreateTopics), topicconfig.Boolean, static},
		{"broker.id", decimal(o.Broker.Nodes.LocalID()), topicconfig.Int, static},
		{"compression.type", "producer", topicconfig.String, fixed},
		{"default.replication.factor", decimal(replicas), topicconfig.Int, static},
		{"delete.topic.enable", "true", topicconfig.Boolean, fixed},
		{"log.cleaner.enable", "true", topicconfig.Boolean, fixed},
		{"log.cleanup.policy", "delete", topicconfig.List, fixed},
		{"log.message.timestamp.type", "CreateTime", topicconfig.String, fixed},
		{"log.retention.bytes", "-1", topicconfig.Long, fixed},
		{"log.retention.ms", "-1", topicconfig.Long, fixed},
		{"log.segment.bytes", decimal(stream.DefaultLimits.SegmentBytes), topicconfig.Int, fixed},
		{"message.max.bytes", c.maxMessageBytes(), topicconfig.Int, static},
		{"min.insync.replicas", decimal(topicconfig.Majority(replicas)), topicconfig.Int, fixed},
		{"node.id", decimal(o.Broker.Nodes.LocalID()), topicconfig.Int, static},
		{"num.partitions", decimal(o.DefaultPartitions), topicconfig.Int, static},
		{"unclean.leader.election.enable", "false", topicconfig.Boolean, fixed},
	}
}
