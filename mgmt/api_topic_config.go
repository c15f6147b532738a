package mgmt

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// getTopicConfig responds with the Kafka configuration keys that were set for a topic.
func (c *request) getTopicConfig() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	if err := c.checkTopicKind(); err != nil {
		return err
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	t, err := s.TopicSettings(c.vars["name"])
	if err != nil {
		return fromAMQPError(err)
	}
	config := object{}
	for _, key := range slices.Sorted(maps.Keys(t.Config)) {
		config = append(config, field{key, t.Config[key]})
	}
	response := object{{"config", config}, {"legacy", false}, {"awaits_compaction", false}}
	if c.query.Get("count") == "true" { // it waits for the other nodes
		if n, unknown, _ := c.countTopic(); unknown == "" {
			response = append(response, field{"messages", n})
		}
	}
	return c.respond(response)
}

// putTopicConfig changes the keys in the request, and keeps the others.
func (c *request) putTopicConfig() error {
	b, err := c.readObjectInVHost("config")
	if err != nil {
		return err
	}
	if err := c.checkTopicKind(); err != nil {
		return err
	}
	var values jsonBody
	if json.Unmarshal(b["config"], &values) != nil || len(values) == 0 {
		return badField("config", "must be an object; each value is a string or a number, or null for the default")
	}
	var change topicconfig.Change
	for _, key := range slices.Sorted(maps.Keys(values)) {
		var value *string
		if string(values[key]) != "null" {
			text, err := topicconfig.Normalize(key, values.getText(key))
			if err != nil {
				return badRequest(err.Error())
			}
			if value = &text; strings.TrimSpace(text) == "" {
				return badField("config."+shorten(key), "must not be empty; null restores the default")
			}
		}
		change.Edits = append(change.Edits, topicconfig.SetOrDelete(key, value))
	}
	if err := c.checkSeen(c.countTopic); err != nil {
		return err
	}
	err = c.changeTopology(func(s *broker.Session, reply func(error)) {
		reply(s.ConfigureTopic(c.vars["name"], change, false))
	})
	if errors.Is(err, topicconfig.ErrInvalid) {
		return badRequest(err.Error())
	}
	return c.respondChange(err)
}
