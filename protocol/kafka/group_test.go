package kafka

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

func (c *testClient) locateGroup(name string) *kmsg.FindCoordinatorResponse {
	c.t.Helper()
	return call[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorKey: name})
}

// commitOffset commits for the group "g" without being a member, and returns the error code.
func (c *testClient) commitOffset(version int16, topic string, partition int32, offset int64, metadata string) int16 {
	c.t.Helper()
	return call[*kmsg.OffsetCommitResponse](c, &kmsg.OffsetCommitRequest{Version: version, Group: "g", Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{
			{Partition: partition, Offset: offset, Metadata: &metadata}}}}}).Topics[0].Partitions[0].ErrorCode
}

// committedOffsets returns the offsets of the group "g" as "topic/partition=offset,metadata,code ...". An
// empty topic asks for all.
func (c *testClient) committedOffsets(version int16, topic string, partitions ...int32) string {
	c.t.Helper()
	r := &kmsg.OffsetFetchRequest{Version: version, Group: "g"}
	if topic != "" {
		r.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: partitions}}
	}
	var all []string
	for _, t := range call[*kmsg.OffsetFetchResponse](c, r).Topics {
		for _, p := range t.Partitions {
			all = append(all, fmt.Sprintf("%s/%d=%d,%s,%d", t.Topic, p.Partition, p.Offset, *p.Metadata, p.ErrorCode))
		}
	}
	return strings.Join(all, " ")
}

// Each round uses the next version of every API, or its last.
func TestGroupMembershipInAllVersions(t *testing.T) {
	f := startFixture(t, Options{})
	c := f.connect()
	for v := range int16(10) {
		found := call[*kmsg.FindCoordinatorResponse](c,
			&kmsg.FindCoordinatorRequest{Version: min(v, 3), CoordinatorKey: "g"})
		testkit.Equal(t, "coordinator", fmt.Sprint(found.ErrorCode, " ", found.Host, ":", found.Port), "0 "+f.addr)
		join := &kmsg.JoinGroupRequest{Version: v, Group: "g", SessionTimeoutMillis: 600_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte("topics")}}}
		joined := call[*kmsg.JoinGroupResponse](c, join)
		if v >= 4 {
			testkit.Equal(t, "first join", joined.ErrorCode, codeMemberIDRequired)
			join.MemberID = joined.MemberID
			joined = call[*kmsg.JoinGroupResponse](c, join)
		}
		testkit.Equal(t, "join", joined.ErrorCode, codeNone)
		id := joined.MemberID
		testkit.Equal(t, "join result", fmt.Sprintf("%s %s %s", joined.LeaderID, *joined.Protocol, joined.Members[0].ProtocolMetadata),
			id+" range topics")
		synced := call[*kmsg.SyncGroupResponse](c, &kmsg.SyncGroupRequest{Version: min(v, 5), Group: "g", MemberID: id,
			Generation:      joined.Generation,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: id, MemberAssignment: []byte("mine")}}})
		testkit.Equal(t, "assignment", string(synced.MemberAssignment), "mine")
		if v >= 7 {
			testkit.Equal(t, "protocols", *joined.ProtocolType+" "+*synced.ProtocolType+" "+*synced.Protocol, "consumer consumer range")
			testkit.Equal(t, "sync with another protocol", call[*kmsg.SyncGroupResponse](c, &kmsg.SyncGroupRequest{Version: 5,
				Group: "g", MemberID: id, Generation: joined.Generation, Protocol: new("sticky")}).ErrorCode,
				codeInconsistentGroupProtocol)
		}
		beat := &kmsg.HeartbeatRequest{Version: min(v, 4), Group: "g", MemberID: id, Generation: joined.Generation}
		testkit.Equal(t, "heartbeat", call[*kmsg.HeartbeatResponse](c, beat).ErrorCode, codeNone)

		groups := call[*kmsg.DescribeGroupsResponse](c,
			&kmsg.DescribeGroupsRequest{Version: min(v, 5), Groups: []string{"g", "g", "other"}}).Groups
		m := groups[0].Members[0]
		testkit.Equal(t, "description", fmt.Sprintf("%s %s %s %s %s", groups[0].State, m.ClientID, m.ClientHost, m.MemberAssignment,
			groups[1].State), "Stable test /127.0.0.1 mine Dead")
		testkit.Equal(t, "listed", call[*kmsg.ListGroupsResponse](c,
			&kmsg.ListGroupsRequest{Version: min(v, 5)}).Groups[0].Group, "g")
		remove := func() int16 {
			return call[*kmsg.DeleteGroupsResponse](c,
				&kmsg.DeleteGroupsRequest{Version: min(v, 2), Groups: []string{"g"}}).Groups[0].ErrorCode
		}
		testkit.Equal(t, "delete with a member", remove(), codeNonEmptyGroup)
		testkit.Equal(t, "leave", call[*kmsg.LeaveGroupResponse](c, &kmsg.LeaveGroupRequest{Version: min(v, 5), Group: "g",
			MemberID: id, Members: []kmsg.LeaveGroupRequestMember{{MemberID: id}}}).ErrorCode, codeNone)
		testkit.Equal(t, "heartbeat after leaving", call[*kmsg.HeartbeatResponse](c, beat).ErrorCode, codeUnknownMemberID)
		testkit.Equal(t, "delete", remove(), codeNone)
		testkit.Equal(t, "second delete", remove(), codeGroupIDNotFound)
	}
}

func TestGroupOffsets(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("t", 2)
	c := f.connect()
	testkit.Equal(t, "before FindCoordinator", c.committedOffsets(1, "t", 0), "t/0=-1,,16")
	testkit.Equal(t, "FindCoordinator", c.locateGroup("g").ErrorCode, codeNone)
	testkit.Equal(t, "unknown group", c.committedOffsets(5, "t", 0), "t/0=-1,,0")
	for v := int16(2); v <= 9; v++ {
		testkit.Equal(t, "commit", c.commitOffset(v, "t", 1, int64(v), "m"), codeNone)
		testkit.Equal(t, "fetch", c.committedOffsets(min(v-1, 7), "t", 1, 1, 2), fmt.Sprintf("t/1=%d,m,0 t/2=-1,,0", v))
	}
	testkit.Equal(t, "missing partition", c.commitOffset(7, "t", -1, 1, ""), codeUnknownTopicOrPartition)
	testkit.Equal(t, "missing topic", c.commitOffset(7, "none", 0, 1, ""), codeUnknownTopicOrPartition)
	testkit.Equal(t, "long metadata", c.commitOffset(7, "t", 0, 1, strings.Repeat("m", 4097)), codeOffsetMetadataTooLarge)
	testkit.Equal(t, "all offsets", c.committedOffsets(2, ""), "t/1=9,m,0")

	testkit.Check(t, f.admin.DeleteSuperStream("t"))
	f.addTopic("t", 2)
	testkit.Equal(t, "recreated topic", c.committedOffsets(5, "t", 1), "t/1=-1,,0")
	testkit.Equal(t, "all offsets of a recreated topic", c.committedOffsets(5, ""), "")
	f.server.opt.Groups.Sweep(t.Context())
	coordinator, err := f.server.opt.Groups.Coordinator(t.Context(), "/")
	testkit.Check(t, err)
	stored, err := coordinator.Offsets(t.Context(), "g")
	testkit.Check(t, err)
	testkit.Equal(t, "offsets after a sweep", len(stored), 0)
}

func TestGroupPermissions(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("t", 2)
	f.setUser("reader", "", "", "^(g|t-0)$")
	f.setUser("stranger", ".*", ".*", "^t-")
	admin, reader, stranger := f.connect(), f.connectAs("reader"), f.connectAs("stranger")
	testkit.Equal(t, "first use without the configure permission", reader.locateGroup("g").ErrorCode, codeNone)
	testkit.Equal(t, "commit", reader.commitOffset(7, "t", 0, 5, ""), codeNone)
	testkit.Equal(t, "commit of a forbidden partition", reader.commitOffset(7, "t", 1, 5, ""), codeTopicAuthorizationFailed)
	testkit.Equal(t, "commit", admin.commitOffset(7, "t", 1, 6, ""), codeNone)
	testkit.Equal(t, "forbidden partition", reader.committedOffsets(5, "t", 1), "t/1=-1,,29")
	testkit.Equal(t, "all offsets", reader.committedOffsets(5, ""), "t/0=5,,0")

	g := []string{"g"}
	for api, code := range map[string]int16{
		"FindCoordinator": stranger.locateGroup("g").ErrorCode,
		"OffsetCommit":    stranger.commitOffset(7, "t", 0, 1, ""),
		"OffsetFetch":     call[*kmsg.OffsetFetchResponse](stranger, &kmsg.OffsetFetchRequest{Version: 5, Group: "g"}).ErrorCode,
		"OffsetDelete":    call[*kmsg.OffsetDeleteResponse](stranger, &kmsg.OffsetDeleteRequest{Group: "g"}).ErrorCode,
		"JoinGroup":       call[*kmsg.JoinGroupResponse](stranger, &kmsg.JoinGroupRequest{Group: "g"}).ErrorCode,
		"SyncGroup":       call[*kmsg.SyncGroupResponse](stranger, &kmsg.SyncGroupRequest{Group: "g"}).ErrorCode,
		"Heartbeat":       call[*kmsg.HeartbeatResponse](stranger, &kmsg.HeartbeatRequest{Group: "g"}).ErrorCode,
		"LeaveGroup":      call[*kmsg.LeaveGroupResponse](stranger, &kmsg.LeaveGroupRequest{Group: "g"}).ErrorCode,
		"DescribeGroups":  call[*kmsg.DescribeGroupsResponse](stranger, &kmsg.DescribeGroupsRequest{Groups: g}).Groups[0].ErrorCode,
		"DeleteGroups":    call[*kmsg.DeleteGroupsResponse](stranger, &kmsg.DeleteGroupsRequest{Groups: g}).Groups[0].ErrorCode,
	} {
		testkit.Equal(t, api, code, codeGroupAuthorizationFailed)
	}
	testkit.Equal(t, "listed groups", len(call[*kmsg.ListGroupsResponse](stranger, &kmsg.ListGroupsRequest{}).Groups), 0)
	testkit.Equal(t, "group ID that is not UTF-8", admin.locateGroup("g\xff").ErrorCode, codeInvalidGroupID)
	testkit.Equal(t, "empty group ID", admin.locateGroup("").ErrorCode, codeInvalidGroupID)
	testkit.Equal(t, "empty transactional ID", call[*kmsg.FindCoordinatorResponse](admin, &kmsg.FindCoordinatorRequest{Version: 1,
		CoordinatorType: transactionCoordinator}).ErrorCode, codeInvalidRequest)
}

func TestBatchedGroupRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.setUser("reader", "", "", "^(g|h|t-.)$")
		c, names := f.connectAs("reader"), []string{"secret", "g", "g", "h"}
		got := ""
		for _, one := range call[*kmsg.FindCoordinatorResponse](c,
			&kmsg.FindCoordinatorRequest{Version: 6, CoordinatorKeys: names}).Coordinators {
			got += fmt.Sprintf("%s %d %t;", one.Key, one.ErrorCode, one.NodeID >= 0)
		}
		testkit.Equal(t, "coordinators", got, "secret 30 false;g 0 true;h 0 true;")

		testkit.Equal(t, "commit", c.commitOffset(9, "t", 0, 5, ""), codeNone)
		coordinator, err := f.server.opt.Groups.Coordinator(t.Context(), "/")
		testkit.Check(t, err)
		topic, _ := f.admin.Topic("t")
		_, err = coordinator.Stage(group.Identity{Group: "g", Generation: -1}, 1,
			[]group.Offset{{Stream: topic.Partitions[1].ID(), Topic: "t", Partition: 1, Offset: 7}})
		testkit.Check(t, err)
		fetch := func(stable bool, topics []kmsg.OffsetFetchRequestGroupTopic) (got string) {
			r := &kmsg.OffsetFetchRequest{Version: 9, RequireStable: stable}
			for _, name := range names {
				r.Groups = append(r.Groups, kmsg.OffsetFetchRequestGroup{Group: name, Topics: topics})
			}
			for _, g := range call[*kmsg.OffsetFetchResponse](c, r).Groups {
				got += fmt.Sprintf("%s %d;", g.Group, g.ErrorCode)
				for _, topic := range g.Topics {
					for _, p := range topic.Partitions {
						got += fmt.Sprintf("%d=%d,%d;", p.Partition, p.Offset, p.ErrorCode)
					}
				}
			}
			return got
		}
		testkit.Equal(t, "no offsets", fetch(true, []kmsg.OffsetFetchRequestGroupTopic{}), "secret 30;g 0;h 0;")
		testkit.Equal(t, "all offsets", fetch(false, nil), "secret 30;g 0;0=5,0;h 0;")
		testkit.Equal(t, "all stable offsets", fetch(true, nil), "secret 30;g 0;0=5,0;1=-1,88;h 0;")

		got = ""
		for _, p := range call[*kmsg.OffsetDeleteResponse](c, &kmsg.OffsetDeleteRequest{Group: "g",
			Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{
				{Partition: 9}, {Partition: 0}, {Partition: 1}}}}}).Topics[0].Partitions {
			got += codeNames[p.ErrorCode] + ";"
		}
		testkit.Equal(t, "deletion", got, "UNKNOWN_TOPIC_OR_PARTITION;NONE;GROUP_SUBSCRIBED_TO_TOPIC;")
		coordinator.Resolve(1, true)
		testkit.Equal(t, "remaining offsets", fetch(true, nil), "secret 30;g 0;1=7,0;h 0;")

		for filter, want := range map[[2]string]string{{"EMPTY", "Classic"}: "g Empty classic", {"Stable", "classic"}: "",
			{"Empty", "consumer"}: ""} {
			got = ""
			for _, g := range call[*kmsg.ListGroupsResponse](c,
				&kmsg.ListGroupsRequest{Version: 5, StatesFilter: filter[:1], TypesFilter: filter[1:]}).Groups {
				got += g.Group + " " + g.GroupState + " " + g.GroupType
			}
			testkit.Equal(t, fmt.Sprint(filter), got, want)
		}
	})
}
