package group

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Member is a snapshot of a member.
type Member struct {
	MemberInfo
	Metadata   []byte // for the group's protocol
	Assignment []byte
}

// Description is a snapshot of a group.
type Description struct {
	Name         string
	State        State
	Generation   int32
	ProtocolType string // empty if the group has never had members
	Protocol     string
	Leader       string
	Members      []Member
	Expires      time.Time // from when the group may be deleted; zero unless it is Empty
}

func (g *group) describeMembers() []Member {
	all := make([]Member, 0, len(g.members))
	for _, m := range g.sortedMembers() {
		metadata, _ := m.metadata(g.protocol)
		all = append(all, Member{m.MemberInfo, metadata, m.assignment})
	}
	return all
}

func (g *group) describe() Description {
	d := Description{Name: g.name, State: g.state, Generation: g.generation, ProtocolType: g.protocolType,
		Protocol: g.protocol, Members: g.describeMembers()}
	if g.leader != nil {
		d.Leader = g.leader.ID
	}
	if g.state == Empty {
		d.Expires = g.expiry()
	}
	return d
}

// Describe returns a snapshot of a group. Its state is Dead if it does not exist.
func (c *Coordinator) Describe(name string) (Description, error) {
	d := Description{Name: name, State: Dead}
	err := c.withGroup(name, false, func(g *group) error {
		if g != nil {
			d = g.describe()
		}
		return nil
	})
	return d, err
}

// List returns snapshots of all groups, sorted by name.
func (c *Coordinator) List() ([]Description, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded() {
		return nil, ErrNotCoordinator
	}
	all := make([]Description, 0, len(c.groups))
	for _, g := range c.groups {
		all = append(all, g.describe())
	}
	slices.SortFunc(all, func(x, y Description) int { return strings.Compare(x.Name, y.Name) })
	return all, nil
}

// consumerProtocol is the protocol type of consumers. The metadata and assignments of other types, such as
// that of Kafka Connect, are opaque.
const consumerProtocol = "consumer"

// subscribedTopics returns the sorted topics in a member's metadata, or nil if they are unknown.
func subscribedTopics(protocolType string, metadata []byte) []string {
	var subscription kmsg.ConsumerMemberMetadata
	if protocolType != consumerProtocol || subscription.ReadFrom(metadata) != nil {
		return nil
	}
	slices.Sort(subscription.Topics)
	return append([]string{}, subscription.Topics...)
}

// subscriptions returns the topics of all members. complete is false while members of the previous coordinator may
// still return.
func (c *Coordinator) subscriptions() (topics map[string]bool, complete bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	topics, complete = map[string]bool{}, !c.hasEnded()
	for _, g := range c.groups {
		complete = complete && len(g.members) >= g.awaited
		own, _ := g.subscriptions()
		maps.Copy(topics, own)
	}
	return topics, complete
}

// TopicPartitions names partitions of a topic.
type TopicPartitions struct {
	Topic      string
	Partitions []int32
}

// Assigned returns the partitions of one of the group's members, or nil if they are unknown.
func (d *Description) Assigned(m *Member) (all []TopicPartitions) {
	var assignment kmsg.ConsumerMemberAssignment
	if d.ProtocolType != consumerProtocol || assignment.ReadFrom(m.Assignment) != nil {
		return nil
	}
	for _, t := range assignment.Topics {
		slices.Sort(t.Partitions)
		all = append(all, TopicPartitions{t.Topic, t.Partitions})
	}
	slices.SortFunc(all, func(x, y TopicPartitions) int { return strings.Compare(x.Topic, y.Topic) })
	return all
}

// incompleteTopic returns a subscribed topic of which fewer than count(topic) partitions are assigned.
func (d *Description) incompleteTopic(count func(topic string) int) (topic string, found bool) {
	assigned := map[string]int{}
	for i := range d.Members {
		for _, t := range d.Assigned(&d.Members[i]) {
			assigned[t.Topic] += len(t.Partitions)
		}
	}
	for _, m := range d.Members {
		for _, topic := range subscribedTopics(d.ProtocolType, m.Metadata) {
			if assigned[topic] < count(topic) {
				return topic, true
			}
		}
	}
	return "", false
}
