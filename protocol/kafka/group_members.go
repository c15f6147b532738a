package kafka

import (
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

func groupAPIs() []api {
	return []api{
		newAPI(0, 5, (*conn).describeGroups),
		newAPI(0, 5, (*conn).listGroups),
		newAPI(0, 2, (*conn).deleteGroups),
		newAPI(0, 6, (*conn).findCoordinator),
		newAPI(0, 9, (*conn).joinGroup),
		newAPI(0, 5, (*conn).syncGroup),
		newAPI(0, 4, (*conn).heartbeat),
		newAPI(0, 5, (*conn).leaveGroup),
		newAPI(2, 9, (*conn).offsetCommit),
		newAPI(1, 9, (*conn).offsetFetch),
		newAPI(0, 0, (*conn).offsetDelete),
	}
}

// groupCode returns the Kafka error code for an error about a group.
func groupCode(err error) int16 {
	if err == nil {
		return codeNone
	}
	if e, ok := errors.AsType[*group.Error](err); ok {
		return e.Code
	}
	if e, ok := errors.AsType[*codedError](err); ok {
		return e.code
	}
	return codeCoordinatorNotAvailable // the client looks for the coordinator again
}

// checkGroupAccess requires the read permission on the name of a group.
func (c *conn) checkGroupAccess(name string) error {
	if !group.IsValidID(name) {
		return group.ErrGroupID
	}
	if err := c.ctx.Err(); err != nil { // an authorization backend can be slow for each of many names
		return err
	}
	if c.session.CheckQueueAccess(name, broker.Read) != nil {
		return errorf(codeGroupAuthorizationFailed, "access to group '%s' in vhost '%s' refused for user '%s': "+
			"the user needs the read permission on the group's name", name, c.vhost, c.login.user)
	}
	return nil
}

// coordinator returns the coordinator of a group if it is on this node, and the user may use the group.
func (c *conn) coordinator(name string) (*group.Coordinator, error) {
	if err := c.checkGroupAccess(name); err != nil {
		return nil, err
	}
	return c.srv.opt.Groups.Coordinator(c.ctx, c.vhost)
}

// Kinds of coordinators.
const (
	groupCoordinator       = 0
	transactionCoordinator = 1
	shareCoordinator       = 2
)

// maxExplainedKeys limits the error messages of a response, each of which is far longer than its key.
const maxExplainedKeys = 100

func (c *conn) findCoordinator(r *kmsg.FindCoordinatorRequest) *kmsg.FindCoordinatorResponse {
	keys := distinct(r.CoordinatorKeys)
	if r.Version < 4 {
		keys = []string{r.CoordinatorKey}
	}
	var all []kmsg.FindCoordinatorResponseCoordinator
	locate := sync.OnceValues(c.locateCoordinator)
	for i, key := range keys {
		var n node
		err := c.checkCoordinatorKey(r.CoordinatorType, key)
		if err == nil {
			n, err = locate()
		}
		one := kmsg.FindCoordinatorResponseCoordinator{Key: key, ErrorCode: groupCode(err), NodeID: -1, Port: -1}
		if err == nil {
			one.NodeID, one.Host, one.Port = n.id, n.Host, int32(n.Port)
		} else if i < maxExplainedKeys {
			if one.ErrorMessage = messageOf(err); !errors.Is(err, group.ErrUnavailable) {
				c.warnOnce("coordinator request refused", "err", err) // many clients show only the code
			}
		}
		all = append(all, one)
	}
	if r.Version < 4 {
		return &kmsg.FindCoordinatorResponse{ErrorCode: all[0].ErrorCode, ErrorMessage: all[0].ErrorMessage,
			NodeID: all[0].NodeID, Host: all[0].Host, Port: all[0].Port}
	}
	return &kmsg.FindCoordinatorResponse{Coordinators: all}
}

func (c *conn) checkCoordinatorKey(kind int8, key string) error {
	switch kind {
	case groupCoordinator:
		return c.checkGroupAccess(key)
	case transactionCoordinator:
		return c.checkTransactionAccess(key)
	case shareCoordinator:
		return errorf(codeCoordinatorNotAvailable, "share groups are not supported; use a consumer group or a queue")
	}
	return errorf(codeInvalidRequest, "unsupported coordinator type %d", kind)
}

func (c *conn) locateCoordinator() (n node, err error) {
	st, err := c.srv.opt.Groups.Locate(c.ctx, c.vhost)
	if err == nil {
		n, err = c.leaderNode(st)
		if p := st.Nodes(); err != nil && (!p.HasLeader || !c.srv.opt.Broker.Nodes.IsReachable(p.Leader)) {
			err = group.ErrUnavailable // a failover is due, and the configuration is not at fault
		} else if err != nil {
			err = errorf(codeCoordinatorNotAvailable, "the node that coordinates the groups of vhost '%s' has no "+
				"Kafka listener of this kind; enable the plugin leveret_kafka on all nodes", c.vhost)
		}
	}
	return n, err
}

func stringOf(nullable *string) string {
	if nullable == nil {
		return ""
	}
	return *nullable
}

func nullIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

func (c *conn) joinGroup(r *kmsg.JoinGroupRequest) *kmsg.JoinGroupResponse {
	request := group.JoinRequest{Group: r.Group, RequireMemberID: r.Version >= 4, ProtocolType: r.ProtocolType,
		MemberInfo: group.MemberInfo{ID: r.MemberID, InstanceID: stringOf(r.InstanceID), ClientID: c.clientID,
			Host: c.clientHost()},
		CanSkipAssignment: r.Version >= 9,
		SessionTimeout:    time.Duration(r.SessionTimeoutMillis) * time.Millisecond,
		RebalanceTimeout:  time.Duration(r.RebalanceTimeoutMillis) * time.Millisecond}
	for _, p := range r.Protocols {
		request.Protocols = append(request.Protocols, group.Protocol{Name: p.Name, Metadata: p.Metadata})
	}
	var joined group.JoinResult
	coordinator, err := c.coordinator(r.Group)
	if err == nil {
		joined, err = coordinator.Join(c.ctx, &request)
	}
	resp := &kmsg.JoinGroupResponse{ErrorCode: groupCode(err), Generation: joined.Generation,
		Protocol: &joined.Protocol, LeaderID: joined.Leader, MemberID: joined.MemberID,
		ProtocolType: &r.ProtocolType, SkipAssignment: joined.SkipAssignment}
	if err != nil {
		resp.Generation, resp.ProtocolType, resp.Protocol = -1, nil, nil
	}
	if err != nil && resp.MemberID == "" {
		resp.MemberID = r.MemberID
	}
	for _, m := range joined.Members {
		resp.Members = append(resp.Members, kmsg.JoinGroupResponseMember{MemberID: m.ID,
			InstanceID: nullIfEmpty(m.InstanceID), ProtocolMetadata: m.Metadata})
	}
	return resp
}

func identity(name, member string, instance *string, generation int32) group.Identity {
	return group.Identity{Group: name, MemberID: member, InstanceID: stringOf(instance), Generation: generation}
}

func (c *conn) syncGroup(r *kmsg.SyncGroupRequest) *kmsg.SyncGroupResponse {
	var own group.SyncResult
	coordinator, err := c.coordinator(r.Group)
	if err == nil {
		assignments := map[string][]byte{}
		for _, a := range r.GroupAssignment {
			assignments[a.MemberID] = a.MemberAssignment
		}
		own, err = coordinator.Sync(c.ctx, group.SyncRequest{
			Identity: identity(r.Group, r.MemberID, r.InstanceID, r.Generation), Assignments: assignments,
			ProtocolType: stringOf(r.ProtocolType), Protocol: stringOf(r.Protocol)})
	}
	return &kmsg.SyncGroupResponse{ErrorCode: groupCode(err), MemberAssignment: own.Assignment,
		ProtocolType: nullIfEmpty(own.ProtocolType), Protocol: nullIfEmpty(own.Protocol)}
}

func (c *conn) heartbeat(r *kmsg.HeartbeatRequest) *kmsg.HeartbeatResponse {
	coordinator, err := c.coordinator(r.Group)
	if err == nil {
		err = coordinator.Heartbeat(c.ctx, identity(r.Group, r.MemberID, r.InstanceID, r.Generation))
	}
	return &kmsg.HeartbeatResponse{ErrorCode: groupCode(err)}
}

func (c *conn) leaveGroup(r *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	coordinator, err := c.coordinator(r.Group)
	if err == nil && r.Version < 3 {
		err = coordinator.Leave(group.Identity{Group: r.Group, MemberID: r.MemberID})
	} else if err == nil && len(r.Members) > group.MaxMembers {
		err = errorf(codeInvalidRequest, "a group has at most %d members", group.MaxMembers)
	}
	resp := &kmsg.LeaveGroupResponse{ErrorCode: groupCode(err)}
	for i := 0; err == nil && i < len(r.Members); i++ {
		m := &r.Members[i]
		code := groupCode(coordinator.Leave(identity(r.Group, m.MemberID, m.InstanceID, 0)))
		resp.Members = append(resp.Members,
			kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID, ErrorCode: code})
	}
	if coordinator != nil {
		if err := coordinator.Barrier().Wait(c.ctx); err != nil {
			return &kmsg.LeaveGroupResponse{ErrorCode: groupCode(err)}
		}
	}
	return resp
}
