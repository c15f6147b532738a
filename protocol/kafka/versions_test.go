package kafka

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
)

// everyVersion yields an empty request of each advertised version of each API.
func everyVersion(yield func(kmsg.Request) bool) {
	table := apiTable()
	for key := range kmsg.Key(kmsg.MaxKey + 1) {
		a, ok := table[key]
		for version := a.min; ok && version <= a.max; version++ {
			r := key.Request()
			if r.SetVersion(version); !yield(r) {
				return
			}
		}
	}
}

// populate gives each array of r an element, and each structure an unknown tagged field. All strings become "t".
func populate(r kmsg.Request) { populateValue(reflect.ValueOf(r).Elem()) }

func populateValue(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("t")
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		populateValue(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		populateValue(v.Index(0))
	case reflect.Struct:
		if tags, ok := v.Addr().Interface().(*kmsg.Tags); ok {
			tags.Set(99, []byte("tag"))
			return
		}
		for i := range v.NumField() {
			populateValue(v.Field(i))
		}
	}
}

func TestEveryAdvertisedVersionGetsAResponse(t *testing.T) {
	for r := range everyVersion {
		t.Run(fmt.Sprint(kmsg.NameForKey(r.Key()), r.GetVersion()), func(t *testing.T) {
			inBubble(t, func(t *testing.T, f *fixture) {
				populate(r)
				if produce, ok := r.(*kmsg.ProduceRequest); ok {
					produce.Acks, produce.Topics[0].Partitions[0].Records = -1, batchOf("a")
				}
				if resp, ok := call[kmsg.Response](f.connect(), r).(*kmsg.ProduceResponse); ok && resp.Version >= 3 {
					testkit.Equal(t, "Produce", produceResult(resp), "0")
					testkit.Equal(t, "leader hint", resp.Topics[0].Partitions[0].CurrentLeader.LeaderID, -1)
				}
			})
		})
	}
}

func TestTaggedFieldsStayWithinTheDecodeBudget(t *testing.T) {
	var tags kmsg.Tags
	tags.Set(99, nil)
	r := &kmsg.MetadataRequest{Version: 9, // its elements are the smallest possible
		Topics: slices.Repeat([]kmsg.MetadataRequestTopic{{UnknownTags: tags}}, 20_000)}
	h, _, body, err := parseHeader(encodeRequest(r, 1)[4:])
	testkit.Check(t, err)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	decoded, err := decode(h, body)
	runtime.ReadMemStats(&after)
	testkit.Check(t, err)
	if factor := int(after.TotalAlloc-before.TotalAlloc) / len(body); factor > peakExpansion {
		t.Errorf("the request has expanded %d times", factor)
	}
	testkit.Equal(t, "retained fields", decoded.(*kmsg.MetadataRequest).Topics[0].UnknownTags.Len(), 0)
}

func (c *testClient) describeOne(asked kmsg.MetadataRequestTopic) kmsg.MetadataResponseTopic {
	c.t.Helper()
	r := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{asked}}
	return call[*kmsg.MetadataResponse](c, r).Topics[0]
}

func (c *testClient) idOf(topic string) [16]byte {
	c.t.Helper()
	return c.describeOne(kmsg.MetadataRequestTopic{Topic: &topic}).TopicID
}

func TestTopicIDNamesOneIncarnation(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.setUser("stranger", "", "", "")
		c, stranger, fetch := f.connect(), f.connectAs("stranger"), fetchRequest("", 0)
		id := c.idOf("t")
		byID := kmsg.MetadataRequestTopic{TopicID: id}
		remove := func(c *testClient) kmsg.DeleteTopicsResponseTopic {
			r := &kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}}
			return call[*kmsg.DeleteTopicsResponse](c, r).Topics[0]
		}
		fetch.Version = 17
		c.expectFetch(fetch, "UNKNOWN_TOPIC_ID;")
		fetch.Topics[0].TopicID = id
		c.expectProduce("t", 0, batchOf("a"), "0")
		c.expectFetch(fetch, "0a;")
		testkit.Equal(t, "name", *c.describeOne(byID).Topic, "t")

		stranger.expectFetch(fetch, "TOPIC_AUTHORIZATION_FAILED;")
		refused := remove(stranger)
		testkit.Equal(t, "DeleteTopics", refused.ErrorCode, codeTopicAuthorizationFailed)
		testkit.Equal(t, "revealed names", [3]*string{stranger.describeOne(byID).Topic, refused.Topic, refused.ErrorMessage},
			[3]*string{})

		testkit.Equal(t, "deleted topic", *remove(c).Topic, "t")
		f.addTopic("t", 1)
		f.connect().expectProduce("t", 0, batchOf("b"), "0")
		c.expectFetch(fetch, "UNKNOWN_TOPIC_ID;")
		testkit.Equal(t, "Metadata", c.describeOne(byID).ErrorCode, codeUnknownTopicID)
		testkit.Equal(t, "DeleteTopics", remove(c).ErrorCode, codeUnknownTopicID)
		fetch.Topics[0].TopicID = c.idOf("t")
		c.expectFetch(fetch, "0b;")

		f.declareQueueOfType("single", "stream")
		testkit.Equal(t, "name", *c.describeOne(kmsg.MetadataRequestTopic{TopicID: c.idOf("single")}).Topic, "single")
	})
}

func TestSessionEpochDecidesWhetherAFetchIsFull(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, r := f.connect(), fetchRequest("t", 0)
		for epoch, want := range map[int32]int16{-1: codeNone, 0: codeNone, 1: codeFetchSessionIDNotFound} {
			r.SessionID, r.SessionEpoch = -1, epoch
			testkit.Equal(t, "Fetch", call[*kmsg.FetchResponse](c, r).ErrorCode, want)
		}
	})
}

func TestOversizedBatchSparesItsNeighbours(t *testing.T) {
	huge, half := batchOf(strings.Repeat("x", maxProduceRequest)), batchOf(strings.Repeat("h", maxProduceRequest/2))
	for _, version := range []int16{8, 11} {
		inBubble(t, func(t *testing.T, f *fixture) {
			f.addTopic("wide", 5)
			c, r := f.connect(), produceRequest("wide", 0, batchOf("a"))
			r.Version = version
			for i, batch := range [][]byte{huge, half, half, batchOf("b")} {
				r.Topics[0].Partitions = append(r.Topics[0].Partitions,
					kmsg.ProduceRequestTopicPartition{Partition: int32(1 + i), Records: batch})
			}
			next := produceRequest("wide", 1, batchOf("c"))
			data := append(encodeRequest(r, 1), encodeRequest(next, 2)...)
			f.broker.Budgets.SetWatermark(1 << 20)
			c.write(data[:len(huge)])
			testkit.Equal(t, "the discarded batch takes memory", f.broker.Budgets.PartialBodies.Exhausted(), false)
			c.write(data[len(huge):])
			var codes []string
			for _, p := range receive[*kmsg.ProduceResponse](c, r).Topics[0].Partitions {
				codes = append(codes, codeNames[p.ErrorCode])
			}
			testkit.Equal(t, "results", fmt.Sprint(codes), "[NONE MESSAGE_TOO_LARGE NONE NOT_LEADER_OR_FOLLOWER NONE]")
			testkit.Equal(t, "next request", produceResult(receive[*kmsg.ProduceResponse](c, next)), "0")
			f.connect().expectFetch(fetchRequest("wide", 0, 0, 1, 0, 0), "0a;0c;;;0b;")
			testkit.Equal(t, "the request keeps memory", f.broker.Budgets.PartialBodies.Exhausted(), false)

			c.write(data[:len(huge)+len(half)])
			testkit.Equal(t, "a kept batch takes memory", f.broker.Budgets.PartialBodies.Exhausted(), true)
			c.nc.Close()
			synctest.Wait()
			testkit.Equal(t, "a closed connection keeps memory", f.broker.Budgets.PartialBodies.Exhausted(), false)
		})
	}
}

func TestClusterAdministration(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.addTopic("secret", 1)
		f.setUser("app", "", "^t-", "")
		c := f.connectAs("app")
		c.expectProduce("t", 1, batchOf(strings.Repeat("x", 5000)), "0")
		sizes := func(topics ...kmsg.DescribeLogDirsRequestTopic) (s string) {
			r := &kmsg.DescribeLogDirsRequest{Version: 4, Topics: topics}
			for _, topic := range call[*kmsg.DescribeLogDirsResponse](c, r).Dirs[0].Topics {
				for _, p := range topic.Partitions {
					s += fmt.Sprintf("%s-%d %d kB;", topic.Topic, p.Partition, p.Size/1000)
				}
			}
			return s
		}
		testkit.Equal(t, "all sizes", sizes(), "t-0 0 kB;t-1 5 kB;t-2 0 kB;")
		testkit.Equal(t, "named sizes", sizes(kmsg.DescribeLogDirsRequestTopic{Topic: "t", Partitions: []int32{-1, 1, 1, 3}},
			kmsg.DescribeLogDirsRequestTopic{Topic: "secret", Partitions: []int32{0}}), "t-1 5 kB;")

		cluster := call[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{})
		testkit.Equal(t, "cluster", [2]any{cluster.ClusterID, len(cluster.Brokers)}, [2]any{*metadataOf(c).ClusterID, 1})
		elected := call[*kmsg.ElectLeadersResponse](c, &kmsg.ElectLeadersRequest{
			Topics: []kmsg.ElectLeadersRequestTopic{{Topic: "t", Partitions: []int32{0, 3}}}}).Topics[0].Partitions
		testkit.Equal(t, "elections", [2]int16{elected[0].ErrorCode, elected[1].ErrorCode},
			[2]int16{codeElectionNotNeeded, codeUnknownTopicOrPartition})
		testkit.Equal(t, "ACLs", call[*kmsg.DescribeACLsResponse](c, &kmsg.DescribeACLsRequest{}).ErrorCode,
			codeSecurityDisabled)
		group := call[*kmsg.ConsumerGroupHeartbeatResponse](c, &kmsg.ConsumerGroupHeartbeatRequest{Version: 1})
		share := call[*kmsg.ShareGroupHeartbeatResponse](c, &kmsg.ShareGroupHeartbeatRequest{})
		testkit.Equal(t, "other group protocols", [2]int16{group.ErrorCode, share.ErrorCode},
			[2]int16{codeUnsupportedVersion, codeUnsupportedVersion})
	})
}
