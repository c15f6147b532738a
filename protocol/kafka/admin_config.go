package kafka

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/stream"
)

// This file translates between the configuration of a topic and the arguments of its streams.

func configAPIs() []api {
	return []api{
		newAPI(2, 4, (*conn).createTopics),
		newAPI(0, 1, (*conn).createPartitions),
		newAPI(1, 3, (*conn).describeConfigs),
		newAPI(0, 1, (*conn).deleteRecords),
	}
}

// The configuration keys that have an effect.
const (
	cleanupPolicy  = "cleanup.policy"
	retentionMs    = "retention.ms"
	retentionBytes = "retention.bytes"
	segmentMs      = "segment.ms"
	segmentBytes   = "segment.bytes"
	maxBatchBytes  = "max.message.bytes"
)

// Limits on the configuration of one topic.
const (
	maxConfigKeys  = 64
	maxConfigKey   = 255     // bytes
	maxConfigBytes = 8 << 10 // all keys and values
)

const (
	unlimited = -1
	// maxAgeSeconds is the longest period that a stream argument can express: 200 years.
	maxAgeSeconds = 200 * 365 * 24 * 3600
	// Retention removes only complete segments. Without an age limit, a quiet topic would keep its records
	// until it has filled a segment. So a segment ends after retention.ms, or after this period if that is
	// shorter.
	defaultSegmentMs = 24 * 3600 * 1000
)

// topicConfig is the validated configuration of a new topic.
type topicConfig struct {
	given           message.Table    // all keys that have a value, as strings
	limits          map[string]int64 // the numeric keys, unless they are unlimited
	compact, delete bool             // the items of cleanup.policy
	inert           []string         // the keys that are only stored
}

func parseTopicConfig(entries []kmsg.CreateTopicsRequestTopicConfig) (topicConfig, error) {
	t, size := topicConfig{limits: map[string]int64{}}, 0
	for _, e := range entries {
		if e.Value == nil { // selects the default
			continue
		}
		size += len(e.Name) + len(*e.Value)
		_, repeated := t.given.Get(e.Name)
		switch {
		case len(t.given) == maxConfigKeys || size > maxConfigBytes:
			return t, errorf(codeInvalidConfig, "the configuration of a topic may have at most %d keys and %d bytes",
				maxConfigKeys, maxConfigBytes)
		case e.Name == "" || len(e.Name) > maxConfigKey || repeated || !utf8.ValidString(e.Name) ||
			!utf8.ValidString(*e.Value):
			return t, errorf(codeInvalidConfig, "invalid configuration key %.60q: a key must have 1 to %d bytes and "+
				"be listed once, and keys and values must be UTF-8", e.Name, maxConfigKey)
		}
		if err := t.set(e.Name, *e.Value); err != nil {
			return t, err
		}
		// The request's strings may keep the whole request in memory.
		t.given = append(t.given, message.Field{Name: strings.Clone(e.Name), Value: strings.Clone(*e.Value)})
	}
	return t, nil
}

func (t *topicConfig) set(key, value string) error {
	switch key {
	case cleanupPolicy:
		for item := range strings.SplitSeq(value, ",") {
			switch strings.TrimSpace(item) {
			case "compact":
				t.compact = true
			case "delete":
				t.delete = true
			default:
				return errorf(codeInvalidConfig, "invalid %s %.60q: expected delete, compact or both", key, value)
			}
		}
		return nil
	case retentionMs, retentionBytes:
		return t.setLimit(key, value, unlimited, math.MaxInt64)
	case segmentMs:
		return t.setLimit(key, value, 1, math.MaxInt64)
	case segmentBytes:
		return t.setLimit(key, value, 1, math.MaxInt32)
	case maxBatchBytes:
		return t.setLimit(key, value, 0, math.MaxInt32)
	}
	if fixed, ok := fixedTopicConfig[key]; !ok || value != fixed {
		t.inert = append(t.inert, key)
	}
	return nil
}

func (t *topicConfig) setLimit(key, value string, least, most int64) error {
	n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
	if err != nil || n < least || n > most {
		return errorf(codeInvalidConfig, "invalid %s %.60q: expected an integer from %d to %d", key, value, least, most)
	}
	if n != unlimited {
		t.limits[key] = n
	}
	return nil
}

// fixedTopicConfig describes how every topic behaves.
var fixedTopicConfig = map[string]string{"compression.type": "producer", "message.timestamp.type": "CreateTime",
	"unclean.leader.election.enable": "false"}

// seconds rounds a period up to what a stream argument can express.
func seconds(ms int64) int64 { return (min(max(ms, 1), maxAgeSeconds*1000) + 999) / 1000 }

// arguments returns the queue arguments of the partitions.
func (t *topicConfig) arguments() (args message.Table) {
	limits := maps.Clone(t.limits)
	if t.compact && !t.delete { // the latest record of every key must stay, so everything stays
		delete(limits, retentionMs)
		delete(limits, retentionBytes)
	}
	if ms, ok := limits[retentionMs]; ok {
		limits[segmentMs] = cmp.Or(limits[segmentMs], min(ms, defaultSegmentMs))
	}
	for _, a := range [][2]string{{retentionMs, "x-max-age"}, {retentionBytes, "x-max-length-bytes"},
		{segmentMs, "x-stream-max-segment-age"}, {segmentBytes, "x-stream-max-segment-size-bytes"}} {
		switch n, ok := limits[a[0]]; {
		case !ok:
		case strings.HasSuffix(a[0], ".ms"):
			args = append(args, message.Field{Name: a[1], Value: strconv.FormatInt(seconds(n), 10) + "s"})
		default:
			args = append(args, message.Field{Name: a[1], Value: n})
		}
	}
	return args
}

// notice tells the user which parts of the configuration have no effect. It is empty if there are none.
func (t *topicConfig) notice() string {
	var parts []string
	switch {
	case t.compact && t.delete:
		parts = append(parts, "Leveret does not compact topics, so only retention removes records")
	case t.compact:
		parts = append(parts, "Leveret does not compact topics, so the topic keeps every record and grows without limit")
	}
	if len(t.inert) > 0 {
		names := strconv.Quote(strings.Join(t.inert, ", "))
		parts = append(parts, "these configuration keys are stored but have no effect: "+names)
	}
	return strings.Join(parts, "; ")
}

// configValue is the value of a configuration key, and where it comes from.
type configValue struct {
	text   string
	source kmsg.ConfigSource
}

func defaultValue(text string) configValue { return configValue{text, kmsg.ConfigSourceDefaultConfig} }

func decimal[N int | int64 | uint64](n N) string { return strconv.FormatInt(int64(n), 10) }

// describeConfigs lists a repeated resource once, so that a request cannot multiply its response.
func (c *conn) describeConfigs(r *kmsg.DescribeConfigsRequest) *kmsg.DescribeConfigsResponse {
	type resource struct {
		kind kmsg.ConfigResourceType
		name string
	}
	resp, seen := kmsg.NewPtrDescribeConfigsResponse(), map[resource]bool{}
	for _, asked := range r.Resources {
		key := resource{asked.ResourceType, asked.ResourceName}
		if seen[key] {
			continue
		}
		seen[key] = true
		values, err := c.configOf(key.kind, key.name)
		result := kmsg.DescribeConfigsResponseResource{ResourceType: key.kind, ResourceName: key.name,
			ErrorCode: codeOf(err), ErrorMessage: messageOf(err)}
		for _, name := range slices.Sorted(maps.Keys(values)) {
			if len(asked.ConfigNames) > 0 && !slices.Contains(asked.ConfigNames, name) {
				continue
			}
			v := values[name]
			// There is no AlterConfigs, but tools hide or refuse the keys of a topic that are marked read-only.
			entry := kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &v.text, Source: v.source,
				ReadOnly: key.kind == kmsg.ConfigResourceTypeBroker}
			if r.IncludeSynonyms {
				entry.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{
					{Name: name, Value: &v.text, Source: v.source}}
			}
			result.Configs = append(result.Configs, entry)
		}
		resp.Resources = append(resp.Resources, result)
	}
	return resp
}

func (c *conn) configOf(kind kmsg.ConfigResourceType, name string) (map[string]configValue, error) {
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

// describeTopicConfig returns the stored keys of a topic, and the limits that are in effect. A stored
// limit is shown as it was given unless a policy overrides it, so that tools find what they have set.
func (c *conn) describeTopicConfig(t broker.TopicSettings) map[string]configValue {
	values := map[string]configValue{cleanupPolicy: defaultValue("delete"), retentionMs: defaultValue("-1"),
		retentionBytes: defaultValue("-1"), segmentMs: defaultValue(decimal(int64(math.MaxInt64))),
		segmentBytes:  defaultValue(decimal(stream.DefaultLimits.SegmentBytes)),
		maxBatchBytes: defaultValue(c.maxMessageBytes())}
	for key, text := range fixedTopicConfig {
		values[key] = defaultValue(text)
	}
	for key, text := range t.Config {
		values[key] = configValue{text, kmsg.ConfigSourceDynamicTopicConfig}
	}
	given := func(key string) (int64, bool) {
		n, err := strconv.ParseInt(strings.TrimSpace(t.Config[key]), 10, 64)
		return n, err == nil && n != unlimited
	}
	for key, limit := range map[string]*int64{retentionBytes: t.Settings.MaxLengthBytes,
		segmentBytes: t.Settings.SegmentBytes} {
		if n, ok := given(key); limit != nil && (!ok || n != *limit) {
			values[key] = configValue{decimal(*limit), kmsg.ConfigSourceDynamicTopicConfig}
		}
	}
	for key, limit := range map[string]time.Duration{retentionMs: t.Settings.MaxAge, segmentMs: t.Settings.SegmentAge} {
		switch ms, ok := given(key); {
		case limit == 0 || ok && seconds(ms) == seconds(limit.Milliseconds()):
		case key == segmentMs && t.Config[retentionMs] != "" && !ok: // it follows from retention.ms
			values[key] = defaultValue(decimal(limit.Milliseconds()))
		default:
			values[key] = configValue{decimal(limit.Milliseconds()), kmsg.ConfigSourceDynamicTopicConfig}
		}
	}
	return values
}

// checkBatchSize applies max.message.bytes of a topic that lookUpStream has found. As in Kafka, it limits the
// size of a batch as it was sent. It does not block.
func (c *conn) checkBatchSize(topic string, size int) error {
	t := c.partitions.topics[topic]
	if !t.hasBatchLimit {
		t.batchLimit, t.hasBatchLimit = maxProduceRequest, true
		settings, _ := c.session.TopicSettings(topic) // if the topic was just deleted, its leader refuses the batch
		if n, err := strconv.Atoi(strings.TrimSpace(settings.Config[maxBatchBytes])); err == nil && n >= 0 {
			t.batchLimit = n
		}
		c.partitions.topics[topic] = t
	}
	if size > t.batchLimit {
		return errorf(codeMessageTooLarge, "a record batch has %d bytes, and the topic's %s is %d; send smaller batches",
			size, maxBatchBytes, t.batchLimit)
	}
	return nil
}

func (c *conn) maxMessageBytes() string {
	return decimal(min(int64(c.srv.opt.Broker.MaxMessageSize()), maxProduceRequest))
}

// describeBrokerConfig returns the keys of a Kafka broker from which tools learn the defaults of topics.
func (c *conn) describeBrokerConfig() map[string]configValue {
	o := &c.srv.opt
	static := func(text string) configValue { return configValue{text, kmsg.ConfigSourceStaticBrokerConfig} }
	return map[string]configValue{
		"broker.id":                  static(decimal(o.Broker.Nodes.LocalID())),
		"node.id":                    static(decimal(o.Broker.Nodes.LocalID())),
		"auto.create.topics.enable":  static(strconv.FormatBool(o.AutoCreateTopics)),
		"num.partitions":             static(decimal(o.DefaultPartitions)),
		"default.replication.factor": static(decimal(min(c.clusterSize(), broker.DefaultStreamReplicas))),
		"message.max.bytes":          static(c.maxMessageBytes()),
		"delete.topic.enable":        defaultValue("true"),
		"log.cleaner.enable":         defaultValue("false"),
		"log.cleanup.policy":         defaultValue("delete"),
		"log.message.timestamp.type": defaultValue("CreateTime"),
		"log.retention.bytes":        defaultValue("-1"),
		"log.retention.ms":           defaultValue("-1"),
		"log.segment.bytes":          defaultValue(decimal(stream.DefaultLimits.SegmentBytes)),
	}
}
