package mgmt

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

func (c *request) superStreamOf(s *broker.SuperStreamView) api.SuperStream {
	b, row := c.broker(), api.SuperStream{Name: s.Name, VHost: s.VHost}
	for _, p := range s.Partitions {
		if q, exists := b.Views.Queue(s.VHost, p.Stream); exists {
			members, online := b.Nodes.MembersOf(&q.Queue)
			row.Partitions = append(row.Partitions, api.SuperStreamPartition{Name: p.Stream, BindingKey: p.BindingKey,
				Replicas: api.Replicas{Leader: nonZero(b.Nodes.LeaderOf(&q.Queue)), Members: members,
					Online: online},
				Availability: string(b.Replicas.HealthOf(&q.Queue).Availability)})
		}
	}
	return row
}

func (c *request) superStreams() (all paged[api.SuperStream], _ error) {
	inScope := c.listScope()
	for _, v := range c.broker().VHosts.List() {
		if inScope(v.Name) {
			all = append(all, mapped(c.broker().Views.SuperStreams(v.Name), c.superStreamOf)...)
		}
	}
	return all, c.checkVHost()
}

func (c *request) getSuperStream() (*oneRow[api.SuperStream], error) {
	s, exists := c.broker().Views.SuperStream(c.vhost(), c.vars["name"])
	if !exists {
		return nil, notFound()
	}
	return &oneRow[api.SuperStream]{c.superStreamOf(&s)}, nil
}

// putSuperStream creates a super stream. As in RabbitMQ, it responds with 204, and refuses a name
// that is in use.
func (c *request) putSuperStream() error {
	b, err := c.readObjectInVHost()
	if err != nil {
		return err
	}
	keys, err := bindingKeys(b)
	if err != nil {
		return err
	}
	args, err := c.readArguments(b)
	if err != nil {
		return err
	}
	if args, err = partitionArguments(args); err != nil {
		return err
	}
	name := c.vars["name"]
	if len(name) > maxNameBytes { // checked here, because each partition repeats the name
		return badField("name", "must not be longer than 255 bytes")
	}
	partitions := make([]string, len(keys))
	for i, key := range keys {
		partitions[i] = name + "-" + key
	}
	err = c.changeTopology(func(s *broker.Session, reply func(error)) {
		reply(s.CreateSuperStream(name, partitions, keys, args))
	})
	if errors.Is(err, broker.ErrSuperStreamExists) {
		return badRequest(err.Error())
	}
	return c.respondChange(err)
}

// bindingKeys returns the keys of a new super stream, which the body gives as a number of
// partitions or as a comma-separated string.
func bindingKeys(b jsonBody) (keys []string, err error) {
	_, numbered := b["partitions"]
	raw, keyed := b["binding-keys"]
	switch {
	case numbered && keyed:
		return nil, badRequest("Specify partitions or binding keys, not both")
	case !numbered && !keyed:
		return nil, badRequest("Must specify partitions or binding keys")
	case numbered:
		n, err := b.getInt("partitions")
		if err != nil || n < 1 || n > broker.MaxPartitions {
			return nil, badField("partitions", fmt.Sprintf("must be a number from 1 to %d", broker.MaxPartitions))
		}
		for i := range int(n) {
			keys = append(keys, strconv.Itoa(i))
		}
		return keys, nil
	}
	invalid := badField("binding-keys", fmt.Sprintf("must be 1 to %d keys, separated by commas", broker.MaxPartitions))
	var text string
	if json.Unmarshal(raw, &text) != nil {
		return nil, invalid
	}
	for key := range strings.SplitSeq(text, ",") {
		if key = strings.TrimSpace(key); key == "" {
			continue
		}
		if keys = append(keys, key); len(keys) > broker.MaxPartitions {
			return nil, invalid
		}
	}
	if len(keys) == 0 {
		return nil, invalid
	}
	return keys, nil
}

// numericPartitionArguments may be given as strings, as in the stream protocol.
var numericPartitionArguments = []string{"x-max-length-bytes", "x-stream-max-segment-size-bytes",
	"x-initial-cluster-size", "x-stream-filter-size-bytes"}

// partitionArguments converts the arguments of a super stream to queue arguments. RabbitMQ expects
// the names without the prefix "x-", and ignores all others. Leveret accepts both forms, so that a
// retention limit is never dropped silently.
func partitionArguments(given message.Table) (args message.Table, err error) {
	seen := map[string]bool{}
	for _, f := range given {
		if !strings.HasPrefix(f.Name, "x-") {
			f.Name = "x-" + f.Name
		}
		if seen[f.Name] || len(f.Name) > maxNameBytes {
			return nil, badField("arguments", fmt.Sprintf("has a duplicate or overlong name: %.60s", f.Name))
		}
		f.Value = queue.NormalizeArgument(f.Name, f.Value)
		if text, ok := f.Value.(string); ok && slices.Contains(numericPartitionArguments, f.Name) {
			if f.Value, err = strconv.ParseInt(text, 10, 64); err != nil {
				return nil, badField("arguments", "must have a number for "+f.Name)
			}
		}
		seen[f.Name], args = true, append(args, f)
	}
	return args, normalizeQueueArguments(args, nil)
}

func (c *request) deleteSuperStream() error {
	if err := c.checkSeen(c.countSuperStream); err != nil {
		return err
	}
	return c.respondChange(c.changeTopology(func(s *broker.Session, reply func(error)) {
		reply(s.DeleteSuperStream(c.vars["name"]))
	}))
}
