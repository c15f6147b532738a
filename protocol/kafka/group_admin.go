package kafka

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// distinct returns names without repetitions, so that a small request cannot cause a huge response.
func distinct(names []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(names, func(name string) bool {
		repeated := seen[name]
		seen[name] = true
		return repeated
	})
}

func (c *conn) describeGroups(r *kmsg.DescribeGroupsRequest) *kmsg.DescribeGroupsResponse {
	resp := kmsg.NewPtrDescribeGroupsResponse()
	for _, name := range distinct(r.Groups) {
		var d group.Description
		coordinator, err := c.coordinator(name)
		if err == nil {
			d, err = coordinator.Describe(name)
		}
		g := kmsg.NewDescribeGroupsResponseGroup()
		g.ErrorCode, g.Group, g.State, g.ProtocolType = groupCode(err), name, string(d.State), d.ProtocolType
		if r.IncludeAuthorizedOperations {
			if g.AuthorizedOperations = 0; err == nil {
				g.AuthorizedOperations = groupOperations
			}
		}
		for _, m := range d.Members {
			// Kafka prints a Java InetAddress, and tools strip the slash.
			member := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: nullIfEmpty(m.InstanceID),
				ClientID: m.ClientID, ClientHost: "/" + m.Host}
			if d.State == group.Stable { // as in Kafka, because they are about to change otherwise
				g.Protocol, member.ProtocolMetadata, member.MemberAssignment = d.Protocol, m.Metadata, m.Assignment
			}
			g.Members = append(g.Members, member)
		}
		resp.Groups = append(resp.Groups, g)
	}
	return resp
}

// mayCoordinate reports whether the virtual host has a group stream that no other node is known to lead.
func (c *conn) mayCoordinate() bool {
	st := c.srv.opt.Broker.StateQueues.GroupStream(c.vhost)
	if st == nil {
		return false
	}
	placement := st.Nodes()
	return !placement.HasLeader || placement.Leader == c.srv.opt.Broker.Nodes.LocalID()
}

// classicGroup is the type of every group. Kafka's other types are those of KIP-848 and of share groups.
const classicGroup = "classic"

// filterOf returns a function that reports whether a filter of ListGroups selects a name, whatever its case.
func filterOf(names []string) func(string) bool {
	selected := map[string]bool{}
	for _, name := range names {
		selected[strings.ToLower(name)] = true
	}
	return func(name string) bool { return len(names) == 0 || selected[strings.ToLower(name)] }
}

// listGroups lists the groups that this node coordinates. Clients ask every node.
func (c *conn) listGroups(r *kmsg.ListGroupsRequest) *kmsg.ListGroupsResponse {
	resp := kmsg.NewPtrListGroupsResponse()
	if !c.mayCoordinate() || !filterOf(r.TypesFilter)(classicGroup) {
		return resp
	}
	var all []group.Description
	coordinator, err := c.srv.opt.Groups.Coordinator(c.ctx, c.vhost)
	if err == nil {
		all, err = coordinator.List()
	}
	if err != nil { // an empty list would say that there are no groups
		resp.ErrorCode = codeCoordinatorLoadInProgress
	}
	hasState := filterOf(r.StatesFilter)
	for _, d := range all {
		if hasState(string(d.State)) && c.checkGroupAccess(d.Name) == nil {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: d.Name, ProtocolType: d.ProtocolType,
				GroupState: string(d.State), GroupType: classicGroup})
		}
	}
	return resp
}

func (c *conn) deleteGroups(r *kmsg.DeleteGroupsRequest) *kmsg.DeleteGroupsResponse {
	resp := kmsg.NewPtrDeleteGroupsResponse()
	for _, name := range distinct(r.Groups) {
		coordinator, err := c.coordinator(name)
		if err == nil {
			err = coordinator.Delete(c.ctx, name)
		}
		if err == nil {
			c.session.Audit(broker.OffsetsDeleted, "", broker.Uncounted, "group", name)
		}
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: groupCode(err)})
	}
	return resp
}
