package mgmt

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// kafkaGroupRow is a consumer group that this node coordinates.
type kafkaGroupRow struct {
	*group.View
	node string
}

var kafkaGroupColumns = []column[kafkaGroupRow]{
	{"name", func(g kafkaGroupRow) any { return g.Name }},
	{"vhost", func(g kafkaGroupRow) any { return g.VHost }},
	{"node", func(g kafkaGroupRow) any { return g.node }},
	{"state", func(g kafkaGroupRow) any { return string(g.State) }},
	{"generation", func(g kafkaGroupRow) any { return int(g.Generation) }},
	{"protocol_type", func(g kafkaGroupRow) any { return g.ProtocolType }},
	{"protocol", func(g kafkaGroupRow) any { return g.Protocol }},
	{"member_count", func(g kafkaGroupRow) any { return len(g.Members) }},
	{"topics", func(g kafkaGroupRow) any { return g.topics() }},
	{"lag", func(g kafkaGroupRow) any { return knownOrNull(g.Lag()) }},
	{"expires_at", func(g kafkaGroupRow) any { return knownOrNull(g.Expires.UnixMilli(), !g.Expires.IsZero()) }},
}

var kafkaGroupDetails = append([]column[kafkaGroupRow]{
	{"members", func(g kafkaGroupRow) any { return g.members() }},
	{"partitions", func(g kafkaGroupRow) any { return g.partitions() }},
}, kafkaGroupColumns...)

func knownOrNull(n int64, known bool) any {
	if !known {
		return nil
	}
	return n
}

func offsetOrNull(offset int64) any { return knownOrNull(offset, offset >= 0) }

func (g kafkaGroupRow) topics() []string {
	all := []string{}
	for i, p := range g.Partitions {
		if i == 0 || g.Partitions[i-1].Topic != p.Topic {
			all = append(all, p.Topic)
		}
	}
	return all
}

func (g kafkaGroupRow) members() []object {
	all := []object{}
	for i := range g.Members {
		m, assignment := &g.Members[i], []object{}
		for _, t := range g.Assigned(m) {
			numbers := list{}
			for _, n := range t.Partitions {
				numbers = append(numbers, int(n))
			}
			assignment = append(assignment, object{{"topic", t.Topic}, {"partitions", numbers}})
		}
		all = append(all, object{{"member_id", m.ID}, {"instance_id", orNull(m.InstanceID)}, {"client_id", m.ClientID},
			{"host", m.Host}, {"leader", m.ID == g.Leader}, {"assignment", assignment}})
	}
	return all
}

func (g kafkaGroupRow) partitions() []object {
	all := []object{}
	for i := range g.Partitions {
		p := &g.Partitions[i]
		all = append(all, append(partitionFields(p), field{"member_id", orNull(p.MemberID)},
			field{"committed_offset", offsetOrNull(p.Committed)},
			field{"committed_at", knownOrNull(p.CommittedAt.UnixMilli(), p.Committed >= 0)},
			field{"lag", knownOrNull(p.Lag())}))
	}
	return all
}

func partitionFields(p *group.Progress) object {
	return object{{"topic", p.Topic}, {"partition", int(p.Partition)}, {"stream", p.Stream},
		{"start_offset", offsetOrNull(p.Start)}, {"end_offset", offsetOrNull(p.End)}}
}

// kafkaGroupViews returns the groups that this node coordinates.
func (s *Server) kafkaGroupViews(ctx context.Context, in func(vhost string) bool) []group.View {
	if s.opt.Groups == nil {
		return nil
	}
	return s.opt.Groups.Views(ctx, in)
}

func (c *request) kafkaGroups() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	// The list of one virtual host must not look empty only because its coordinator is missing.
	if _, one := c.vars["vhost"]; one && c.peer == nil && c.broker().StateQueues.GroupStream(c.vhost()) != nil {
		node := c.kafkaCoordinator(c.vhost())
		if node == "" || node != c.srv.nodeName() && c.clusterList != nil && !c.clusterList.hasPartFrom(node) {
			return fromGroupError(group.ErrUnavailable)
		}
	}
	views := c.srv.kafkaGroupViews(c.r.Context(), c.listScope())
	rows := make([]kafkaGroupRow, len(views))
	for i := range views {
		rows[i] = kafkaGroupRow{&views[i], c.srv.nodeName()}
	}
	if _, one := c.vars["vhost"]; one && c.query.Get("details") == "true" {
		return respondPage(c, kafkaGroupDetails, rows)
	}
	return respondPage(c, kafkaGroupColumns, rows)
}

// kafkaCoordinator returns the node that coordinates the groups of a virtual host. It is
// empty if the group stream has no leader, and this node if there is no group stream.
func (c *request) kafkaCoordinator(vhost string) string {
	if q, ok := c.broker().Views.QueueOrState(vhost, broker.GroupStreamName); ok {
		return c.broker().Nodes.LeaderOf(&q.Queue)
	}
	return c.srv.nodeName()
}

// forwardToCoordinator runs the request on the node that coordinates the group in the path. A reset may
// create the first group of a virtual host, and so its group stream.
func (r *route) forwardToCoordinator(c *request) error {
	if r.method == http.MethodPost {
		if err := c.prepareGroupReset(); err != nil {
			return err
		}
	}
	switch node := c.kafkaCoordinator(c.vhost()); node {
	case c.srv.nodeName():
		return r.handle(c)
	case "":
		return fromGroupError(group.ErrUnavailable)
	default:
		return c.forward(node)
	}
}

// fromGroupError converts an error of package group.
func fromGroupError(err error) error {
	_, isSelection := errors.AsType[group.SelectionError](err)
	_, isAMQP := errors.AsType[*message.Error](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, group.ErrNotFound):
		return notFound()
	case errors.Is(err, group.ErrNotEmpty):
		return &apiError{http.StatusConflict, "conflict", err.Error()}
	case isSelection, errors.Is(err, group.ErrGroupID), errors.Is(err, group.ErrLimit):
		return badRequest(err.Error())
	case isAMQP:
		return fromAMQPError(err)
	}
	return unavailable(err.Error())
}

// hasKafkaGroups reports whether the virtual host in the path has a group stream.
func (c *request) hasKafkaGroups() bool {
	return c.srv.opt.Groups != nil && c.broker().StateQueues.GroupStream(c.vhost()) != nil
}

func (c *request) getKafkaGroup() error {
	if !c.hasKafkaGroups() {
		return notFound()
	}
	v, err := c.srv.opt.Groups.View(c.r.Context(), c.vhost(), c.vars["group"])
	if err != nil {
		return fromGroupError(err)
	}
	return respondRow(c, kafkaGroupDetails, kafkaGroupRow{&v, c.srv.nodeName()})
}

// checkGroupAccess requires the permission that a Kafka client needs to change the group in the path.
func (c *request) checkGroupAccess() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	if len(c.vars["group"]) > group.MaxNameBytes {
		return fromGroupError(group.ErrGroupID)
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	return fromAMQPError(s.CheckQueueAccess(c.vars["group"], broker.Read))
}

func (c *request) deleteKafkaGroup() error {
	if err := c.checkGroupAccess(); err != nil {
		return err
	}
	if !c.hasKafkaGroups() {
		return notFound()
	}
	coordinator, err := c.srv.opt.Groups.Coordinator(c.r.Context(), c.vhost())
	if err == nil {
		err = coordinator.Delete(c.r.Context(), c.vars["group"])
	}
	if err != nil {
		return fromGroupError(err)
	}
	c.srv.opt.Logger.Info("deleted a Kafka consumer group", "vhost", c.vhost(), "group", c.vars["group"],
		"user", c.user.Name())
	return c.respondNoContent()
}

// prepareGroupReset checks the permission on the group in the path, and creates the group stream.
func (c *request) prepareGroupReset() error {
	if err := c.checkGroupAccess(); err != nil {
		return err
	}
	if c.srv.opt.Groups == nil {
		return notFound()
	}
	_, err := c.srv.opt.Groups.Locate(c.r.Context(), c.vhost())
	return fromGroupError(err)
}

func (c *request) resetKafkaGroup() error {
	r, err := c.readGroupReset()
	if err == nil {
		err = c.prepareGroupReset()
	}
	if err != nil {
		return err
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	r.CheckAccess = func(stream string) error { return s.CheckQueueAccess(stream, broker.Read) }
	moves, err := c.srv.opt.Groups.Reset(c.r.Context(), r)
	if err != nil {
		return fromGroupError(err)
	}
	if !r.DryRun {
		c.srv.opt.Logger.Info("reset the offsets of a Kafka consumer group", "vhost", r.VHost, "group", r.Group,
			"to", r.To, "partitions", len(moves), "user", c.user.Name())
	}
	rows := list{}
	for i := range moves {
		m := &moves[i]
		rows = append(rows, append(partitionFields(&m.Progress), field{"old_offset", offsetOrNull(m.Committed)},
			field{"new_offset", m.To}, field{"skipped", m.Skipped()},
			field{"adjusted", r.To == group.ToOffset && m.To != r.Offset}))
	}
	return c.respond(object{{"dry_run", r.DryRun}, {"partitions", rows}})
}

// readGroupReset parses the body of a reset.
func (c *request) readGroupReset() (*group.Reset, error) {
	b, err := c.readObjectInVHost()
	if err != nil {
		return nil, err
	}
	r, to := &group.Reset{VHost: c.vhost(), Group: c.vars["group"]}, ""
	if err := b.getStrings(map[string]*string{"to": &to, "topic": &r.Topic}); err != nil {
		return nil, err
	}
	if r.DryRun, err = b.getBool("dry_run"); err != nil {
		return nil, err
	}
	switch r.To = group.Target(to); r.To {
	case group.ToEarliest, group.ToLatest:
	case group.ToOffset:
		if r.Offset, err = b.getInt(to); err != nil || r.Offset < 0 {
			return nil, badField(to, "must be a number that is not negative")
		}
	case group.ToTime:
		ms, err := parsePastTime(to, api.Time(b.getText(to)), c.broker().Now())
		if err != nil {
			return nil, err
		}
		r.Time = time.UnixMilli(ms)
	default:
		return nil, badField("to", "must be earliest, latest, offset or time")
	}
	for name, raw := range b {
		switch {
		case name == "partitions":
			if json.Unmarshal(raw, &r.Partitions) != nil || len(r.Partitions) == 0 || r.Topic == "" {
				return nil, badField(name, "must be a list of partition numbers, and needs a topic")
			}
		case name == to && (r.To == group.ToOffset || r.To == group.ToTime):
		case name != "to" && name != "topic" && name != "dry_run":
			return nil, badField(name, "is not a field of a reset to "+to)
		}
	}
	return r, nil
}

func groupResetSchema() object {
	return withoutRequired(objectSchema("to:string offset:integer time:time topic:string dry_run:boolean",
		field{"partitions", arraySchema(typeSchema("integer"))}))
}

// kafkaGroupSchemas returns the OpenAPI schemas of a list of groups, of one group and of a reset's result.
func kafkaGroupSchemas() (all, detailed, one, moves object) {
	const summary = "name:string vhost:string node:string state:string generation:integer protocol_type:string " +
		"protocol:string member_count:integer lag:integer? expires_at:integer?"
	const partition = "topic:string partition:integer stream:string start_offset:integer? end_offset:integer? "
	topics := field{"topics", arraySchema(typeSchema("string"))}
	assignment := arraySchema(objectSchema("topic:string", field{"partitions", arraySchema(typeSchema("integer"))}))
	one = objectSchema(summary, topics,
		field{"members", arraySchema(objectSchema("member_id:string instance_id:string? client_id:string "+
			"host:string leader:boolean", field{"assignment", assignment}))},
		field{"partitions", arraySchema(objectSchema(partition +
			"member_id:string? committed_offset:integer? committed_at:integer? lag:integer?"))})
	return arraySchema(objectSchema(summary, topics)), arraySchema(withoutRequired(one)), one,
		objectSchema("dry_run:boolean",
			field{"partitions", arraySchema(objectSchema(partition +
				"old_offset:integer? new_offset:integer skipped:integer adjusted:boolean"))})
}
