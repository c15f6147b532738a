package kafka

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
)

// alter sets the keys of entries of the form key=value in the topic "t", and deletes those without a value.
func alter(c *testClient, entries ...string) string {
	c.t.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: "t"}
	for _, entry := range entries {
		key, value, isSet := strings.Cut(entry, "=")
		e := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value}
		if !isSet {
			e.Op, e.Value = kmsg.IncrementalAlterConfigOpDelete, nil
		}
		resource.Configs = append(resource.Configs, e)
	}
	return codeNames[call[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{Version: 1,
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}).Resources[0].ErrorCode]
}

func TestAlterConfigs(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		describe := func() string {
			return requestConfig(c, kmsg.ConfigResourceTypeTopic, "t", "retention.ms", "segment.ms")
		}
		replace := func(kind kmsg.ConfigResourceType, validateOnly bool) int16 {
			return call[*kmsg.AlterConfigsResponse](c, &kmsg.AlterConfigsRequest{Version: 2, ValidateOnly: validateOnly,
				Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kind, ResourceName: "t",
					Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "segment.ms", Value: new("7")}}}},
			}).Resources[0].ErrorCode
		}
		testkit.Equal(t, "set", alter(c, "retention.ms=5000"), "NONE")
		f.setUser("partial", "^t-[01]$", ".*", ".*")
		testkit.Equal(t, "forbidden", alter(f.connectAs("partial"), "retention.ms=1"), "TOPIC_AUTHORIZATION_FAILED")
		testkit.Equal(t, "unknown key", alter(c, "retention.ms=1", "retention.hours=1"), "INVALID_CONFIG")
		testkit.Equal(t, "broker", replace(kmsg.ConfigResourceTypeBroker, false), codeInvalidRequest)
		testkit.Equal(t, "validate", replace(kmsg.ConfigResourceTypeTopic, true), codeNone)
		testkit.Equal(t, "unchanged", describe(), "NONE retention.ms=5000* segment.ms=5000")
		testkit.Equal(t, "replace", replace(kmsg.ConfigResourceTypeTopic, false), codeNone)
		testkit.Equal(t, "replaced", describe(), "NONE retention.ms=-1 segment.ms=7*")

		made := call[*kmsg.CreateTopicsResponse](c, &kmsg.CreateTopicsRequest{Version: 7,
			Topics: []kmsg.CreateTopicsRequestTopic{topicToCreate("new", 2)}}).Topics[0]
		testkit.Equal(t, "CreateTopics",
			fmt.Sprint(made.NumPartitions, made.ReplicationFactor, len(made.Configs), made.TopicID != [16]byte{}), "2 1 36 true")
	})
}

func TestNewTopicsRefuseFutureTimestamps(t *testing.T) {
	const key, hour = "message.timestamp.after.max.ms", 3_600_000
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, broker.Options{}, Options{})
		c, now := f.connect(), time.Now().UnixMilli()
		call[*kmsg.CreateTopicsResponse](c, &kmsg.CreateTopicsRequest{Version: 7,
			Topics: []kmsg.CreateTopicsRequestTopic{topicToCreate("t", 1)}})
		describe := func() string { return requestConfig(c, kmsg.ConfigResourceTypeTopic, "t", key) }
		c.expectProduce("t", 0, batchAt(now+hour, "a"), "0")
		for _, change := range []string{"retention.ms=5000", key} {
			testkit.Equal(t, "default", describe(), "NONE "+key+"=3600000")
			c.expectProduce("t", 0, batchAt(now+hour, "a", "b"), "INVALID_TIMESTAMP")
			alter(c, change)
		}
		alter(c, key+"=7200000")
		testkit.Equal(t, "set", describe(), "NONE "+key+"=7200000*")
		c.expectProduce("t", 0, batchAt(now+2*hour, "a"), "1")
		alter(c, key)
		c.expectProduce("t", 0, batchAt(now+2*hour, "a"), "INVALID_TIMESTAMP")
	})
}

func TestOpenConnectionsFollowTheConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, broker.Options{}, Options{})
		f.addTopic("t", 1)
		admin, c, now := f.connect(), f.connect(), time.Now().UnixMilli()
		c.expectProduce("t", 0, batchOf("a"), "0")
		alter(admin, "max.message.bytes=10")
		c.expectProduce("t", 0, batchOf("a"), "MESSAGE_TOO_LARGE")

		alter(admin, "max.message.bytes", "message.timestamp.difference.max.ms=10", "message.timestamp.after.max.ms=20")
		c.expectProduce("t", 0, batchAt(now-11, "a", "b"), "INVALID_TIMESTAMP")
		c.expectProduce("t", 0, batchAt(now+20, "a", "b"), "INVALID_TIMESTAMP")
		c.expectProduce("t", 0, batchAt(now+20, "a"), "1")
		c.expectProduce("t", 0, batchAt(records.NoTimestamp, "a"), "2")

		alter(admin, "message.timestamp.type=LogAppendTime")
		time.Sleep(time.Minute)
		result := call[*kmsg.ProduceResponse](c, produceRequest("t", 0, batchOf("a"))).Topics[0].Partitions[0]
		testkit.Equal(t, "append time", result.LogAppendTime, now+60_000)
		testkit.Equal(t, "search", c.offsetAt(now+60_000), 3)

		alter(admin, "cleanup.policy=compact")
		c.expectProduce("t", 0, batchOf("a"), "INVALID_RECORD")
		testkit.Equal(t, "DeleteRecords", call[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Version: 2,
			Topics: []kmsg.DeleteRecordsRequestTopic{
				{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{}}}},
		}).Topics[0].Partitions[0].ErrorCode, codePolicyViolation)
	})
}
